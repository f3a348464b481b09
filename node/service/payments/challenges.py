"""Step-up challenges: whether a payer is challenged, which question is asked, and what the answer decides.

A challenge is a record under the payment's ID without transfers, so nothing must be undone if nobody answers. The
answered payment has an ID derived from the first (records.answered_id), so the ledger accepts only one answer. The PIN
is not asked again, because the log shows that it was right minutes ago. A block since then still stops the payment.

A proof is a challenge for digits that the owner knows and that a thief with the phone and the PIN cannot look up.
"""

from __future__ import annotations

import json
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import fraud_stops, relations
from node.ledger.columns import AccountKind, Column
from node.ledger.features import FIRST_PIN_NS, HOUR_NS
from node.ledger.fraud_stops import ChallengeState
from node.ledger.records import answered_id
from node.ledger.ruleset import RELATIONS
from node.ledger.statuses import Answer, FraudDecision, PaymentKind, Question, TransferCode
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.payments.challenges import ANSWER_S, DIGITS, evaluate_answer, is_well_formed, question_for
from node.payments.plan import derived_id
from node.service.accounts.customer_records import CUSTOMER, last_reset_ns
from node.service.fraud.rules import FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.limits import PROOF_NUMBERS_MAX, RECENT_WALK_MAX
from node.service.payments.fraud_reports import LABEL
from node.service.payments.history import reference_text
from node.service.payments.order import Order
from node.service.payments.payer_history import PARTNER_KINDS, is_own_phone
from node.service.payments.recent_payees import HistoryCache, RecentPayees
from node.service.payments.view import LedgerView
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import StoredPayment, StoredTransfer

OLD_NS = relations.YOUNG_H * HOUR_NS
SPARES_ANYBODY_H = 1  # For this long, a right proof also spares the payer mild challenges about other payees.
_ALLOW, _CHALLENGE, _HOLD = FraudDecision.ALLOW, FraudDecision.CHALLENGE, FraudDecision.HOLD
_MILD = (_ALLOW, FraudDecision.ALLOW_UNSCORED, _CHALLENGE)
_ALLOWED_BY_RIGHT_ANSWER = (FraudDecision.NOT_SCORED, *_MILD)


def choose(view: LedgerView, order: Order, reasons: tuple[int, ...]) -> Question:
    return question_for(reasons, receiver=_receiver(view, order))


def is_late(view: LedgerView, stored: StoredPayment) -> bool:
    return view.time_ns() > stored.timestamp_ns + ANSWER_S * NS


def earlier_answer(view: LedgerView, stored: StoredPayment) -> Answer:
    """Return the stored answer for a retry, or NONE once the time to answer is over, so that the PIN is needed."""
    return Answer.NONE if is_late(view, stored) else Answer(int(stored.record["answer"]))


def with_answer(view: LedgerView, order: Order, challenged: StoredPayment, text: str) -> Order:
    """Return the order with the graded answer. Raises InvalidRequestError if the answer is malformed."""
    question = Question(int(challenged.record["question"]))
    if not is_well_formed(question, text):
        yes_or_no = question in (Question.STRANGER, Question.MONEY_BACK)
        form = "1 for yes or 2 for no" if yes_or_no else f"the last {DIGITS} digits of the number"
        raise InvalidRequestError(f"answer: must be {form}, or 9 to ask for a review")
    if question is Question.RECENT_DIGITS:
        endings = payee_endings(view, order, view.time_ns())
        answer = evaluate_answer(question, text, numbers=endings.secret, shown=endings.shown)
    else:
        numbers = id_endings(view, order) if question is Question.ID_DIGITS else [_receiver(view, order)]
        answer = evaluate_answer(question, text, numbers=numbers)
    return replace(order, question_max=question, signing=replace(order.signing, question=question, answer=answer))


def without_second_guess(view: LedgerView, order: Order, now_ns: int) -> Order:
    """Treat digits as no answer if the account has already failed a proof. Call this under the account lock.

    If right and wrong digits ended differently in any way, a thief could try them all on unanswered challenges.
    """
    signing = order.signing
    is_guess = signing.question in fraud_stops.PROOFS and signing.answer in (Answer.RIGHT, Answer.WRONG)
    if is_guess and fraud_stops.standing(view.store.columns[order.payer_account], now_ns) == ChallengeState.FAILED:
        return replace(order, signing=replace(signing, answer=Answer.WAIT))
    return order


def _receiver(view: LedgerView, order: Order) -> str:
    if order.terms.reference_is_payee:
        return order.whole_reference or order.reference.decode()
    return view.parties.handle_of(order.payee_account, order.terms.payee_key)


def decided(answer: Answer, decision: FraudDecision, thresholds: Thresholds) -> FraudDecision:
    """Return the decision after an answer, given the decision that the payment would get now without one.

    A right answer never lifts a hold or a refusal, because these may rest on something learnt since the challenge.
    """
    if decision is FraudDecision.REFUSE:
        return decision
    if answer is Answer.RIGHT:
        return FraudDecision.ALLOW_ANSWERED if decision in _ALLOWED_BY_RIGHT_ANSWER else decision
    refuses = answer is not Answer.WAIT and thresholds.refuses(answer)
    return FraudDecision.REFUSE_ANSWERED if refuses else FraudDecision.HOLD_ANSWERED


def fraud_report(order: Order) -> raft_pb2.Command:
    """Return the command that labels the payment as fraud on the customer's word, unless it already has a label."""
    payment_id, question = answered_id(order.payment_id), order.signing.question
    rows = {"label": "fraud", "source": "customer_report", "comment": f"yes to the question {question.name.lower()}"}
    body = "".join(f"{name} = {json.dumps(text)}\n" for name, text in rows.items())
    return LABEL.put(payment_id, body, request_id=derived_id(payment_id, "answered yes"), replaces_version=0)


class Proof(NamedTuple):
    question: Question = Question.NONE
    lifts_hold: bool = False


def proof_for(view: LedgerView, order: Order, now_ns: int) -> Proof:
    """Choose the proof to ask this payer for.

    The ID number is preferred, because the phone's contacts and receipts do not contain it. The ID number also resets a
    PIN, so it proves little in the week after a reset.
    """
    created_ns = view.store.columns[order.payer_account, Column.CREATED_NS]
    was_reset = last_reset_ns(view.store, order.payer_account) > max(created_ns + FIRST_PIN_NS, now_ns - OLD_NS)
    has_id = order.question_max >= Question.ID_DIGITS and view.store.rules >= RELATIONS and id_endings(view, order)
    if has_id and not was_reset:
        return Proof(Question.ID_DIGITS, lifts_hold=True)
    if payee_endings(view, order, now_ns).secret:
        return Proof(Question.RECENT_DIGITS, lifts_hold=True)
    return Proof(Question.ID_DIGITS) if has_id else Proof()


def id_endings(view: LedgerView, order: Order) -> list[str]:
    customer = CUSTOMER.read(view.store, order.payer_account)
    digits = "".join(filter(str.isdecimal, customer.identity.id_number)) if customer is not None else ""
    return [digits[-DIGITS:]] if len(digits) >= DIGITS else []


class Endings(NamedTuple):
    secret: list[str]
    shown: set[str]  # Endings that a screen may have shown, or that were typed, within the last week.


def payee_endings(view: LedgerView, order: Order, now_ns: int) -> Endings:
    """Return the last digits of the phone numbers that the payer has paid, divided into secret and shown ones.

    A number counts as shown for a week. Otherwise a thief could read the recent payees and then push them off the list.
    """
    account, parties, old_ns = order.payer_account, view.parties, now_ns - OLD_NS
    least_minor = relations.usual_minor(view.store.columns[account], relations.OUT_WORD) // 2
    old, shown = [], [parties.handle_of(one, "msisdn") for one in (account, order.payee_account)]
    shown += [_receiver(view, order)] if order.terms.reference_is_payee else []
    if view.store.columns[account, Column.CREATED_NS] > old_ns:
        return Endings([], set())
    for transfer in islice(view.history.transfers(account), RECENT_WALK_MAX):
        if int(transfer.record["debit_account"]) == account and (number := _number_paid(view, transfer)):
            if transfer.timestamp_ns > old_ns or not _is_shown_by_name(view, transfer):
                shown.append(number)
            elif int(transfer.record["amount_minor"]) >= least_minor and _has_moved(view, transfer):
                old.append(number[-DIGITS:])
    for as_of_ns in (old_ns, 0) if old else ():
        habits = RecentPayees(view, account, as_of_ns, HistoryCache()).habits(PaymentKind.SEND_MONEY)
        shown += [one.payee for one in habits.payees]
    endings = {number[-DIGITS:] for number in shown}
    return Endings([one for one in dict.fromkeys(old) if one not in endings][:PROOF_NUMBERS_MAX], endings)


def _number_paid(view: LedgerView, transfer: StoredTransfer) -> str:
    code, payee = int(transfer.record["code"]), int(transfer.record["credit_account"])
    if code == TransferCode.VOUCHER or view.parties.kind_of(payee) in PARTNER_KINDS:
        stored = view.history.payment_of(transfer)
        return reference_text(stored) if stored is not None else ""
    return view.parties.handle_of(payee, "msisdn") if code == TransferCode.PRINCIPAL else ""


def _is_shown_by_name(view: LedgerView, transfer: StoredTransfer) -> bool:
    """The mini statement shows the number instead if the name is missing or a phone may lack its letters."""
    payee = int(transfer.record["credit_account"])
    name = view.parties.name_of(payee)
    return view.parties.kind_of(payee) == AccountKind.CUSTOMER and name.isascii() and name[:1].isalpha()


def _has_moved(view: LedgerView, transfer: StoredTransfer) -> bool:
    stored = view.history.payment_of(transfer)
    return stored is not None and view.history.moved(stored)


class ChallengePolicy:
    """Decides whether one payment is challenged, from the model's decision and the account's earlier challenges.

    For a payment that already has an answer, CHALLENGE means that the answer decides.
    """

    def __init__(self, view: LedgerView, order: Order, thresholds: Thresholds, now_ns: int) -> None:
        self._view, self._order, self._thresholds, self._now_ns = view, order, thresholds, now_ns
        self._row = view.store.columns[order.payer_account]
        self._standing = fraud_stops.standing(self._row, now_ns)

    @cached_property
    def proof(self) -> Proof:
        order = self._order
        if not order.terms.may_be_asked:
            return Proof()
        proof = proof_for(self._view, order, self._now_ns)
        if order.signing.answer and order.signing.question != proof.question:
            return Proof(order.signing.question) if order.signing.question in fraud_stops.PROOFS else Proof()
        return proof

    def instead_of(self, decision: FraudDecision) -> FraudDecision:
        """Return the decision when the model prefers a challenge to `decision`. Only a strong proof replaces a hold."""
        if not self._order.terms.may_be_asked or not (decision is _ALLOW or self.proof.lifts_hold):
            return decision
        if self._order.signing.is_authorised and (decision is not _ALLOW or self._is_by_key()):
            return decision
        spares_h = self._thresholds.challenge_spares_h
        if not self._was_paid_as_much():
            spares_h = min(spares_h, SPARES_ANYBODY_H) if decision is _ALLOW else 0
        if self._is_proven(spares_h):
            return _ALLOW
        return _HOLD if self._evades_proof() else _CHALLENGE

    def proof_to_renew(self) -> Question:
        """Return the proof to ask with a warning. Any challenge ends an earlier proof, which this payment may need."""
        return self.proof.question if self._standing == ChallengeState.PROVEN else Question.NONE

    def _evades_proof(self) -> bool:
        """Return whether only a warning was answered, although the payer could give a proof.

        A thief could otherwise collect warnings while the account looks quiet, and answer them all afterwards.
        Without customer protection there are no warnings.
        """
        view, order, now_ns = self._view, self._order, self._now_ns
        if not order.signing.answer or order.signing.question in fraud_stops.PROOFS:
            return False
        return view.protection(order.ledger, now_ns) is not None and bool(proof_for(view, order, now_ns).question)

    def in_doubt(self, decision: FraudDecision) -> FraudDecision:
        """Return the decision for an account with an unanswered or failed proof.

        A smaller amount, another guess or waiting does not avoid the proof. If no proof can be asked for, payments are
        held for a few days only.
        """
        if self._standing < ChallengeState.OPEN or decision not in _MILD or self._is_harmless() or self._is_by_key():
            return decision
        if self._standing == ChallengeState.OVERDUE:
            is_there = self._thresholds.asks_anybody and not self._order.signing.is_authorised
            return _CHALLENGE if is_there and self.proof.lifts_hold else decision
        return _CHALLENGE if self._standing == ChallengeState.OPEN and self.proof.question else _HOLD

    def in_cool_down(self, decision: FraudDecision, rules: FraudRules, *, is_scored: bool) -> FraudDecision:
        """Return the decision, soon after a PIN change, for a payment that would not be held otherwise.

        If an enforcing model has allowed the payment, a long-known payee needs no challenge. For other payees the ID
        number is then enough, because many owners have no other proof.
        """
        if not self._thresholds.asks_in_cool_down(rules):
            return _HOLD
        is_vouched = is_scored and not self._thresholds.is_watching
        if is_vouched and self._is_to_old_acquaintance():
            return decision
        if not self.can_prove_after_reset(is_vouched=is_vouched):
            return _HOLD
        is_right = self._order.signing.answer is Answer.RIGHT
        return decision if is_right or self.is_spared else _CHALLENGE

    def can_prove_after_reset(self, *, is_vouched: bool) -> bool:
        return self.proof.lifts_hold or (is_vouched and self.proof.question is Question.ID_DIGITS)

    @property
    def is_spared(self) -> bool:
        return self._is_proven(self._thresholds.challenge_spares_h)

    def _is_proven(self, within_h: int) -> bool:
        """Return whether the owner gave a right proof within these hours, after any PIN change or SIM swap."""
        since_ns = max(
            self._now_ns - within_h * HOUR_NS + NS,
            int(self._row[Column.PIN_SET_NS]),
            (int(self._row[Column.TIER]) >> SIM_SHIFT) * NS,
        )
        return bool(self._standing == ChallengeState.PROVEN and fraud_stops.changed_ns(self._row) > since_ns)

    def _is_to_old_acquaintance(self) -> bool:
        """Return whether this is a send to somebody who was first paid at least a week before the PIN change."""
        age_h = relations.age_h(relations.find(self._row, self._order.payee_account), self._now_ns)
        pin_age_h = (self._now_ns - int(self._row[Column.PIN_SET_NS])) // HOUR_NS
        return self._order.terms.kind is PaymentKind.SEND_MONEY and bool(age_h >= pin_age_h + relations.YOUNG_H)

    def _was_paid_as_much(self) -> bool:
        """Return whether the payee has received at least half this amount in one earlier payment.

        Otherwise a thief could use the owner's recent proof to pay an accomplice who once got ten shillings.
        Withdrawals never count, nor do payments whose reference says who gets the money.
        """
        terms = self._order.terms
        if terms.kind is PaymentKind.CASH_OUT or terms.reference_needed or terms.reference_is_payee:
            return False
        relation = relations.find(self._row, self._order.payee_account)
        return bool(2 * relations.largest_minor(relation) >= self._order.amount_minor)

    def _is_by_key(self) -> bool:
        """Return whether a business pays with its API key, which a challenge about the PIN's holder cannot concern.

        A customer's mandate or payment code does not count, because it was approved with the PIN.
        """
        order = self._order
        return order.signing.is_authorised and self._view.parties.kind_of(order.payer_account) != AccountKind.CUSTOMER

    def _is_harmless(self) -> bool:
        """Return whether this is an agent's deposit, or airtime for the payer's own phone to call for help with."""
        return self._order.terms.is_only_watched or is_own_phone(self._view, self._order)
