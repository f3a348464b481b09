"""Applies customer protection to a payment: gathers the facts for node/protection.py, and enforces its answer.

Every payment of a customer holds that customer's account lock until it is applied. The applied history therefore
contains all earlier payments, and concurrent payments cannot each use the same allowance.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable
from functools import cached_property
from operator import attrgetter

from kibubu.payments.v1 import payments_pb2
from msgspec import field
from msgspec.structs import replace

from node import protection
from node.ledger import features as f
from node.ledger import fraud_stops, relations
from node.ledger.columns import AccountKind
from node.ledger.records import answered_id
from node.ledger.statuses import Answer, FraudDecision, PaymentKind, PaymentStatus, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER
from node.payments.challenges import question_for
from node.payments.kinds import MERCHANTS
from node.protection import DAY_NS, NO_OBSTACLES, Exit, Facts, Obstacles
from node.protection_settings import Protection
from node.service.accounts.customer_records import CUSTOMER, last_reset_ns
from node.service.fraud.rules import RULE_REASON_FIRST, WHILE_COOLING, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.payments import payer_history
from node.service.payments.challenges import ChallengePolicy
from node.service.payments.fraud_reports import is_labelled_fraud
from node.service.payments.order import OK, Order
from node.service.payments.own_limits import OWN_LIMIT
from node.service.payments.payer_history import PayerHistory, takes_money_out
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.records.transaction import Transaction
from node.storage.books.payments_made import PaymentMade

ID_CHECK_OPEN_NS = 15 * 60 * NS  # for the agent's check, and again for the withdrawal
WRONG_IDS_IN_A_DAY_MAX = 3  # for one customer, at all agents together
_SCAM, _REPORTED = RULE_REASON_FIRST + Rule.SCAM_WARNING, RULE_REASON_FIRST + Rule.REPORTED_PAYEE
_WARNINGS = {_SCAM: payments_pb2.FRAUD_WARNING_SCAM, _REPORTED: payments_pb2.FRAUD_WARNING_REPORTED}
EXCEEDED = PaymentStatus.COOLING_OFF_LIMIT_EXCEEDED
OVER_OWN_LIMIT = PaymentStatus.OWN_LIMIT_EXCEEDED
_AMOUNT = attrgetter("amount_minor")
_D = FraudDecision
_STOPS = (_D.HOLD, _D.HOLD_UNSCORED, _D.REFUSE)
_MILD = (_D.NOT_SCORED, _D.ALLOW, _D.ALLOW_UNSCORED, _D.ALLOW_ANSWERED, _D.CHALLENGE)


class IdCheck(JsonRecord, frozen=True):
    """A customer's latest identity check at a large or risky cash-out. It contains no ID number.

    The withdrawal is refused, which opens a check for its agent. The agent enters the number of the customer's identity
    document, and the customer withdraws again. A check reserves and pays nothing, and the second withdrawal meets every
    other rule anew.

    The ID number also resets a PIN. So an agent can try one only after the customer's PIN, and only a few times a day.
    """

    agent: int = 0
    until_ns: int = 0
    is_passed: bool = False
    wrong_ns: dict[str, int] = field(default_factory=dict)  # the times of wrong numbers, by attempt

    def is_open(self, agent: int, now_ns: int) -> bool:
        return self.agent == agent and now_ns < self.until_ns


ID_CHECK = RecordType("id-check", NUMBER_KEY, versioned_json(IdCheck), is_finished=never)  # by the customer's account


def require_id_check(view: LedgerView, payment: StagedPayment, now_ns: int) -> PaymentStatus:
    """Refuse a withdrawal and open its check, unless the customer has just passed one or has no recorded ID."""
    order, account = payment.order, payment.order.payer_account
    if order.terms.kind is not PaymentKind.CASH_OUT or CUSTOMER.read(view.store, account) is None:
        return OK
    version, check = ID_CHECK.version(view.store, account), ID_CHECK.read_or_empty(view.store, account)
    if check.is_passed and check.is_open(order.payee_account, now_ns):
        return OK
    opened = replace(check, agent=order.payee_account, until_ns=now_ns + ID_CHECK_OPEN_NS, is_passed=False)
    commands = [ID_CHECK.put(account, opened, replaces_version=version)]
    signing = replace(order.signing, refusal=PaymentStatus.ID_CHECK_NEEDED, with_refusal=lambda: commands)
    payment.order = replace(order, signing=signing)
    return signing.refusal


def compare_id_number(
    transaction: Transaction, account: int, agent: int, id_number: str, attempt: str
) -> PaymentStatus:
    """Judge the number that an agent entered. A repeated `attempt` counts once.

    Reveal the result only after the commit. A right number writes too, so that concurrent guesses fail alike.
    """
    check, now_ns = transaction.read_or_empty(ID_CHECK, account), transaction.now_ns
    if not check.is_open(agent, now_ns) or (customer := transaction.read(CUSTOMER, account)) is None:
        return PaymentStatus.ID_CHECK_NOT_ASKED
    wrong_ns = {one: time_ns for one, time_ns in check.wrong_ns.items() if time_ns > now_ns - DAY_NS}
    if attempt in wrong_ns:
        return PaymentStatus.ID_NUMBER_DIFFERS
    if len(wrong_ns) >= WRONG_IDS_IN_A_DAY_MAX:
        return PaymentStatus.ID_CHECK_LOCKED
    if not hmac.compare_digest(customer.identity.id_number, id_number):
        transaction.put(ID_CHECK, account, replace(check, wrong_ns=wrong_ns | {attempt: now_ns}))
        return PaymentStatus.ID_NUMBER_DIFFERS
    until_ns = check.until_ns if check.is_passed else now_ns + ID_CHECK_OPEN_NS
    transaction.put(ID_CHECK, account, replace(check, is_passed=True, until_ns=until_ns))
    return OK


def warn_of_scam(payment: StagedPayment, proof: Question, *, cites_reports: bool) -> None:
    """Challenge with a warning, unless the payment is stopped anyway or nobody can answer. A proof is still asked.

    A warning precedes a payment that looks like a scam, or whose recipient was reported. It is a step-up challenge with
    a reason code. A caller that does not know `Outcome.warning` still shows the question, which asks whether a stranger
    told the customer to pay.
    """
    order, risk = payment.order, payment.risk
    if order.signing.answer or order.signing.is_authorised or not order.terms.may_be_asked or risk.decision in _STOPS:
        return
    question = risk.question or proof
    if not question:
        question = Question.STRANGER if cites_reports else question_for(risk.reasons, receiver="")
    reasons = (_REPORTED if cites_reports else _SCAM, *risk.reasons[:2])
    payment.risk = replace(risk, decision=FraudDecision.CHALLENGE, question=question, reasons=reasons)


def keep_earlier_stops(view: LedgerView, payment: StagedPayment, now_ns: int) -> None:
    """Record an answered warning as ALLOW if the payer has other fraud stops, which ALLOW_ANSWERED would clear."""
    order = payment.order
    if order.signing.question in fraud_stops.PROOFS:
        return
    has_others = fraud_stops.stops(view.store.columns[order.payer_account], now_ns) > 1
    asked = view.history.payment(answered_id(order.payment_id)) if has_others else None
    if asked is not None and warning_in(int(asked.record[f"reason_{at}"]) for at in (1, 2, 3)):
        payment.risk = replace(payment.risk, decision=FraudDecision.ALLOW)


def warning_in(reasons: Iterable[int]) -> payments_pb2.FraudWarning.ValueType:
    return next((_WARNINGS[one] for one in reasons if one in _WARNINGS), payments_pb2.FRAUD_WARNING_UNSPECIFIED)


def apply(
    view: LedgerView, payment: StagedPayment, settings: Protection, thresholds: Thresholds, now_ns: int
) -> PaymentStatus:
    """Set the payment's obstacles, and return its refusal or OK. The fraud check's decision is never made milder."""
    order, risk = payment.order, payment.risk
    is_customer = view.parties.kind_of(order.payer_account) == AccountKind.CUSTOMER
    if not is_customer or not takes_money_out(order.terms) or risk.decision in (_D.REFUSE, _D.REFUSE_ANSWERED):
        return OK
    probability = risk.score_ppm / 1e6 if risk.model_version and not thresholds.is_watching else None
    payer = Payer(view, settings, order.payer_account, now_ns)
    payment.is_cooling = payer.is_cooling
    facts = payer.worst_facts(order, payment.reporters, probability)
    if probability is not None and RULE_REASON_FIRST + Rule.ALLOW_LIST not in risk.reasons:
        facts = facts._replace(model_version=risk.model_version)
    if (worst := protection.obstacles(settings, facts)) == NO_OBSTACLES:
        return OK
    if protection.is_exempt(settings, facts := payer.with_payee(facts, order)):
        return OK
    best = facts._replace(new_today_minor=0, new_since_swap_minor=0, new_since_reset_minor=0)
    if protection.obstacles(settings, best) != worst:
        facts = payer.with_sums(facts)
    found = payment.obstacles = protection.obstacles(settings, facts)
    if found.refuses:
        return refused(payment, OVER_OWN_LIMIT if protection.exceeds_own_limit(settings, facts) else EXCEEDED)
    policy = ChallengePolicy(view, order, thresholds, now_ns)
    if found.challenges and risk.decision in _MILD and not policy.is_spared:
        if order.signing.is_authorised or not policy.can_prove_after_reset(is_vouched=probability is not None):
            return refused(payment, EXCEEDED)
        if order.signing.answer is not Answer.RIGHT:
            reasons = (WHILE_COOLING, *risk.reasons[:2])
            payment.risk = replace(risk, decision=_D.CHALLENGE, question=policy.proof.question, reasons=reasons)
    payment.wait_s = found.waits_ns // NS
    if found.warns:
        warn_of_scam(payment, policy.proof_to_renew(), cites_reports=found.cites_reports)
    is_allowed = payment.risk.decision in _MILD and payment.risk.decision is not _D.CHALLENGE
    return require_id_check(view, payment, now_ns) if found.checks_id and is_allowed else OK


def refused(payment: StagedPayment, status: PaymentStatus) -> PaymentStatus:
    """Drop the challenge of a payment that is refused anyway. The payer would never see it, so it must not open."""
    if payment.risk.decision is _D.CHALLENGE:
        payment.risk = replace(payment.risk, decision=_D.ALLOW, question=Question.NONE)
    return status


def is_to_own_bank(view: LedgerView, order: Order, now_ns: int, reporters: int) -> bool:
    """Return whether the payee is the customer's own bank account, and is therefore exempt from the model too."""
    if not payer_history.is_own_bank(view, order, ()) or (settings := view.protection(order.ledger, now_ns)) is None:
        return False
    payer = Payer(view, settings, order.payer_account, now_ns)
    return protection.is_exempt(settings, payer.with_payee(payer.events._replace(reporters=reporters), order))


def add_allowance(view: LedgerView, outcome: payments_pb2.Outcome, order: Order) -> None:
    """Add to a refusal what the payer can still pay, and when that grows."""
    if (allowance := allowance_of(view, order.ledger, order.payer_account, outcome.timestamp_ns)) is not None:
        outcome.payer_left_today_minor, outcome.allowance_until_ns = allowance.left_minor, allowance.until_ns


def add_own_limit(view: LedgerView, outcome: payments_pb2.Outcome, order: Order) -> None:
    """Add to a refusal the payer's own limit, and what is left of it."""
    if (settings := view.protection(order.ledger, outcome.timestamp_ns)) is not None:
        payer = Payer(view, settings, order.payer_account, outcome.timestamp_ns)
        facts = payer.with_sums(payer.events)
        outcome.payer_limit_minor = facts.own_limit_minor
        outcome.payer_left_today_minor = max(facts.own_limit_minor - facts.new_today_minor, 0)


def allowance_of(view: LedgerView, ledger: int, account: int, now_ns: int) -> Obstacles | None:
    """Return the smallest allowance of a customer who is cooling off."""
    settings = view.protection(ledger, now_ns)
    if settings is None or not (payer := Payer(view, settings, account, now_ns)).is_cooling:
        return None
    return min(protection.allowances(settings, payer.with_sums(payer.events)), key=lambda one: one.left_minor)


class Payer:
    """The facts about one customer at one moment. The history is read at most once, and only if it is needed."""

    def __init__(self, view: LedgerView, settings: Protection, account: int, now_ns: int) -> None:
        self._view, self._settings, self._account, self._now_ns = view, settings, account, now_ns
        self._row = row = view.store.columns[account]
        reset_ns = last_reset_ns(view.store, account)  # A change with the old PIN must not renew the allowance.
        self.events = Facts(
            now_ns, 0, Exit.PERSON, swapped_ns=(row.item(TIER) >> SIM_SHIFT) * NS,
            reset_ns=reset_ns if reset_ns > row.item(f.CREATED) + f.FIRST_PIN_NS else 0,
        )  # fmt: skip
        if settings.own_limit_raise_h:
            limit = OWN_LIMIT.read_or_empty(view.store, account).at(now_ns)
            self.events = self.events._replace(own_limit_minor=limit.limit_minor)
        self.is_cooling = bool(protection.allowances(settings, self.events))

    def worst_facts(self, order: Order, reporters: int, probability: float | None) -> Facts:
        """Return facts that need no history, and that meet at least the obstacles of the true ones."""
        week_minor = self._most_minor(f.SUM_7D)
        return self.events._replace(
            amount_minor=order.amount_minor, exit=self._exit(order), reporters=reporters, probability=probability,
            new_today_minor=self._most_minor(f.SUM_1D), new_since_swap_minor=week_minor,
            new_since_reset_minor=week_minor, is_voucher=order.terms.kind is PaymentKind.SEND_TO_UNREGISTERED,
        )  # fmt: skip

    def with_sums(self, facts: Facts) -> Facts:
        now_ns, settings = self._now_ns, self._settings
        carried_from_ns = now_ns - settings.cooling_days * DAY_NS
        swap_minor, reset_minor = (
            self._new_minor(event_ns, carried_from_ns, f.SUM_7D) if event_ns > carried_from_ns else 0
            for event_ns in (facts.swapped_ns, facts.reset_ns)
        )
        return facts._replace(
            new_today_minor=self._new_minor(now_ns - DAY_NS, now_ns, f.SUM_1D), new_since_swap_minor=swap_minor,
            new_since_reset_minor=reset_minor,
        )  # fmt: skip

    def _new_minor(self, since_ns: int, carried_from_ns: int, bound: int) -> int:
        """Sum the payments since then that are not exempt. If they are too many to read, the row's sum bounds them.

        Those of an earlier cooling-off count from `carried_from_ns`, so that a thief gains nothing by starting another.
        """
        history, total_minor = self._history, 0
        if min(since_ns, carried_from_ns) <= history.unseen_until_ns:
            return self._most_minor(bound)
        for route, made in history.by_route.items():
            recent = [
                one
                for one in made
                if one.timestamp_ns >= since_ns
                or (one.reason_2 == WHILE_COOLING and one.timestamp_ns > carried_from_ns)
                if history.stands(one)
            ]
            if recent:
                total_minor += sum(one.amount_minor for one in recent) - self._exempt_minor(route, recent)
        return total_minor

    def _exempt_minor(self, route: int, made: list[PaymentMade]) -> int:
        history = self._history
        if route > 0 and relations.is_new(relations.find(self._row, route), 0, self._now_ns):
            return 0
        if route > 0 and not (self.is_cooling and history.is_shared(route)):
            largest = history.order(max(made, key=_AMOUNT))
            return sum(map(_AMOUNT, made)) if self._was_exempt(largest) else 0
        ids = {one.payment_id for one in made}
        payees = ([one for one, _ in read if one.payment_id in ids] for read in history.read(route).by_payee.values())
        return sum(sum(map(_AMOUNT, own)) for own in payees if own and self._was_exempt(max(own, key=_AMOUNT)))

    def _was_exempt(self, order: Order) -> bool:
        return protection.is_exempt(self._settings, self.with_payee(self.events, order, is_made=True))

    def _most_minor(self, which: int) -> int:
        return int(protection.UNFADED_MAX * self._row.item(f.OUT + which))

    def with_payee(self, facts: Facts, order: Order, *, is_made: bool = False) -> Facts:
        view, now_ns, way = self._view, self._now_ns, self._exit(order)
        if way in (Exit.PARTNER, Exit.AIRTIME):
            earlier, unread_minor = self._history.earlier(order)
            further = replace(order, amount_minor=unread_minor + (0 if is_made else order.amount_minor))
            return facts._replace(
                is_established=payer_history.is_known_destination(view, further, now_ns, earlier),
                is_own_bank=payer_history.is_own_bank(view, order, earlier),
            )
        # For vouchers and remittances, one account stands for all recipients.
        if way is Exit.CASH or order.terms.reference_is_payee:
            return facts
        is_reported_bill = facts.reporters and view.parties.kind_of(order.payee_account) == AccountKind.PAYBILL
        is_doubted = bool(self.is_cooling or is_reported_bill)
        return facts._replace(
            is_established=self._was_paid_long_ago(order, order.amount_minor, is_doubted=is_doubted),
            is_acquaintance=way is Exit.PERSON and self._was_paid_long_ago(order, 0, is_doubted=is_doubted),
        )

    def _was_paid_long_ago(self, order: Order, amount_minor: int, *, is_doubted: bool) -> bool:
        """Return whether the payee is not new at this amount. If the row `is_doubted`, the history must confirm it.

        A thief could raise the row's relation in steps of eight times, or pay another account at the victim's paybill.
        """
        if relations.is_new(relations.find(self._row, order.payee_account), amount_minor, self._now_ns):
            return False
        if not is_doubted:
            return True
        old_ns, earlier = self._now_ns - relations.YOUNG_H * f.HOUR_NS, self._history.earlier(order)[0]
        return any(
            one.timestamp_ns <= old_ns
            and amount_minor <= int(one.record["amount_minor"]) << relations.OUTGROWN_OCTAVES
            and payer_history.was_delivered(self._view, one)
            for one in earlier
        ) and not any(is_labelled_fraud(self._view.store, one) for one in earlier)

    def _exit(self, order: Order) -> Exit:
        if order.terms.kind is PaymentKind.BUY_AIRTIME:
            return Exit.AIRTIME
        if order.terms.has_outside_party:
            return Exit.PARTNER
        kind = self._view.parties.kind_of(order.payee_account)
        return Exit.CASH if kind == AccountKind.AGENT else Exit.BUSINESS if kind in MERCHANTS else Exit.PERSON

    @cached_property
    def _history(self) -> PayerHistory:
        return PayerHistory(self._view, self._account, self._now_ns)
