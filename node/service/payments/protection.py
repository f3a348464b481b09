"""Applies customer protection to a payment: gathers the facts for node/protection.py, and enforces its answer.

Every payment of a customer holds that customer's account lock until it is applied. The applied history therefore
contains all earlier payments, and concurrent payments cannot each use the same allowance.
"""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property
from itertools import islice

from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from node import protection
from node.ledger import features as f
from node.ledger import layout, relations
from node.ledger.columns import AccountKind
from node.ledger.statuses import COUNTED_CODES, Answer, FraudDecision, PaymentKind, PaymentStatus, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER
from node.payments.kinds import MERCHANTS, KindTerms, terms_of
from node.protection import DAY_NS, NO_OBSTACLES, Exit, Facts, Obstacles, Protection
from node.service.accounts.pin_origin import last_reset_ns
from node.service.fraud.rules import RULE_REASON_FIRST, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.limits import RECENT_WALK_MAX
from node.service.payments import destinations, id_checks, scam_warnings
from node.service.payments.challenges import ChallengePolicy
from node.service.payments.fraud_labels import is_labelled_fraud
from node.service.payments.history import id_of, reference_text
from node.service.payments.order import OK, Order, Promise
from node.service.payments.outside import outside_party
from node.service.payments.own_limits import OWN_LIMIT
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

EXCEEDED = PaymentStatus.COOLING_OFF_LIMIT_EXCEEDED
OVER_OWN_LIMIT = PaymentStatus.OWN_LIMIT_EXCEEDED
_GONE = (layout.VOIDED, layout.EXPIRED)
_D = FraudDecision
_MILD = (_D.NOT_SCORED, _D.ALLOW, _D.ALLOW_UNSCORED, _D.ALLOW_ANSWERED, _D.CHALLENGE)


def apply(
    view: LedgerView, payment: StagedPayment, settings: Protection, thresholds: Thresholds, now_ns: int
) -> PaymentStatus:
    """Set the payment's obstacles, and return its refusal or OK. The fraud check's decision is never made milder."""
    order, risk = payment.order, payment.risk
    is_customer = view.parties.kind_of(order.payer_account) == AccountKind.CUSTOMER
    if not is_customer or not _takes_money_out(order.terms) or risk.decision in (_D.REFUSE, _D.REFUSE_ANSWERED):
        return OK
    probability = risk.score_ppm / 1e6 if risk.model_version and not thresholds.is_watching else None
    payer = Payer(view, settings, order.payer_account, now_ns)
    if protection.obstacles(settings, payer.worst_facts(order, payment.reporters, probability)) == NO_OBSTACLES:
        return OK
    facts = payer.facts(order, payment.reporters, probability)
    found = payment.obstacles = protection.obstacles(settings, facts)
    if found.refuses:
        return refused(payment, OVER_OWN_LIMIT if protection.exceeds_own_limit(settings, facts) else EXCEEDED)
    policy = ChallengePolicy(view, order, thresholds, now_ns)
    if found.challenges and risk.decision in _MILD and not policy.is_spared:
        if order.signing.is_authorised or not policy.can_prove_after_reset(is_vouched=probability is not None):
            return refused(payment, EXCEEDED)
        if order.signing.answer is not Answer.RIGHT:
            reasons = (RULE_REASON_FIRST + Rule.COOLING_OFF, *risk.reasons[:2])
            payment.risk = replace(risk, decision=_D.CHALLENGE, question=policy.proof.question, reasons=reasons)
    payment.wait_s = found.waits_ns // NS
    if found.warns:
        scam_warnings.warn(payment, policy.proof_to_renew(), cites_reports=found.cites_reports)
    is_allowed = payment.risk.decision in _MILD and payment.risk.decision is not _D.CHALLENGE
    return id_checks.require(view, payment, now_ns) if found.checks_id and is_allowed else OK


def refused(payment: StagedPayment, status: PaymentStatus) -> PaymentStatus:
    """Drop the challenge of a payment that is refused anyway. The payer would never see it, so it must not open."""
    if payment.risk.decision is _D.CHALLENGE:
        payment.risk = replace(payment.risk, decision=_D.ALLOW, question=Question.NONE)
    return status


def is_to_own_bank(view: LedgerView, order: Order, now_ns: int, reporters: int) -> bool:
    """Return whether the payee is the customer's own bank account, and is therefore exempt from the model too."""
    if not destinations.is_own_bank(view, order, ()) or (settings := view.protection(order.ledger, now_ns)) is None:
        return False
    return protection.is_exempt(settings, Payer(view, settings, order.payer_account, now_ns).facts(order, reporters))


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
            new_since_reset_minor=week_minor,
        )  # fmt: skip

    def facts(self, order: Order, reporters: int = 0, probability: float | None = None) -> Facts:
        """Return a new payment's facts. The sums are exact unless the payee is exempt, when they do not matter."""
        facts = self._with_payee(self.worst_facts(order, reporters, probability), order, is_made=False)
        return facts if protection.is_exempt(self._settings, facts) else self.with_sums(facts)

    def with_sums(self, facts: Facts) -> Facts:
        now_ns, settings = self._now_ns, self._settings
        swap_minor, reset_minor = (
            self._new_minor(event_ns, f.SUM_7D) if now_ns < protection.cooling_ends_ns(settings, event_ns) else 0
            for event_ns in (facts.swapped_ns, facts.reset_ns)
        )
        return facts._replace(
            new_today_minor=self._new_minor(now_ns - DAY_NS, f.SUM_1D), new_since_swap_minor=swap_minor,
            new_since_reset_minor=reset_minor,
        )  # fmt: skip

    def _new_minor(self, since_ns: int, bound: int) -> int:
        """Sum the payments since then that are not exempt. If they are too many to read, the row's sum bounds them."""
        by_payee, read_from_ns = self._history
        if since_ns <= read_from_ns:
            return self._most_minor(bound)
        total_minor, past = 0, self._view.past
        for made in by_payee.values():
            recent = [order for order, one in made if one.timestamp_ns >= since_ns and past.end(one) not in _GONE]
            if recent:
                largest = max(recent, key=lambda one: one.amount_minor)
                if not protection.is_exempt(self._settings, self._with_payee(self.events, largest, is_made=True)):
                    total_minor += sum(one.amount_minor for one in recent)
        return total_minor

    def _most_minor(self, which: int) -> int:
        return int(protection.UNFADED_MAX * self._row.item(f.OUT + which))

    def _with_payee(self, facts: Facts, order: Order, *, is_made: bool) -> Facts:
        view, now_ns, way = self._view, self._now_ns, self._exit(order)
        if way in (Exit.PARTNER, Exit.AIRTIME):
            earlier, further = self._earlier(order), replace(order, amount_minor=0) if is_made else order
            return facts._replace(
                is_established=destinations.is_known(view, further, now_ns, earlier),
                is_own_bank=destinations.is_own_bank(view, order, earlier),
            )
        # For vouchers and remittances, one account stands for all recipients.
        if way is Exit.CASH or order.terms.reference_is_payee:
            return facts
        is_old = not relations.is_new(relations.find(self._row, order.payee_account), order.amount_minor, now_ns)
        return facts._replace(is_established=is_old and (not self.is_cooling or self._was_paid_long_ago(order)))

    def _was_paid_long_ago(self, order: Order) -> bool:
        """Confirm a relation from the history.

        A thief could raise the row's relation in steps of eight times, or pay another account at the victim's paybill.
        """
        old_ns, earlier = self._now_ns - relations.YOUNG_H * f.HOUR_NS, self._earlier(order)
        return any(
            one.timestamp_ns <= old_ns
            and order.amount_minor <= int(one.record["amount_minor"]) << relations.OUTGROWN_OCTAVES
            and destinations.was_delivered(self._view, one)
            for one in earlier
        ) and not any(is_labelled_fraud(self._view.store, one) for one in earlier)

    def _earlier(self, order: Order) -> list[StoredPayment]:
        return [stored for _, stored in self._history[0].get(self._payee(order), ())]

    def _payee(self, order: Order) -> tuple[object, ...]:
        if order.terms.reference_is_payee:
            return order.terms.kind, *destinations.identity(order.promise.outside, order.reference.decode())
        is_bill = self._view.parties.kind_of(order.payee_account) == AccountKind.PAYBILL
        return order.payee_account, order.reference if is_bill else b""

    def _exit(self, order: Order) -> Exit:
        if order.terms.kind is PaymentKind.BUY_AIRTIME:
            return Exit.AIRTIME
        if order.terms.has_outside_party:
            return Exit.PARTNER
        kind = self._view.parties.kind_of(order.payee_account)
        return Exit.CASH if kind == AccountKind.AGENT else Exit.BUSINESS if kind in MERCHANTS else Exit.PERSON

    @cached_property
    def _history(self) -> tuple[dict[tuple[object, ...], list[tuple[Order, StoredPayment]]], int]:
        """The recent payments by payee, and the time of the oldest transfer that was read, or 0 if all were."""
        view, account, by_payee = self._view, self._account, defaultdict(list)
        transfers = [*islice(view.past.transfers(account), RECENT_WALK_MAX)]
        for leg in transfers:
            is_counted = int(leg.record["debit_account"]) == account and int(leg.record["code"]) in COUNTED_CODES
            if not is_counted or (stored := view.past.payment_of(leg)) is None:
                continue
            record = stored.record
            if _takes_money_out(terms := terms_of(int(record["kind"]), int(record["signer"]))):
                order = Order(
                    id_of(stored), terms, int(record["ledger"]), 0, account, account, int(record["payee_account"]),
                    amount_minor=int(record["amount_minor"]), reference=reference_text(stored).encode(),
                    promise=Promise(outside=outside_party(view.store, stored)),
                )  # fmt: skip
                by_payee[self._payee(order)].append((order, stored))
        return by_payee, transfers[-1].timestamp_ns if len(transfers) == RECENT_WALK_MAX else 0


def _takes_money_out(terms: KindTerms) -> bool:
    """The other kinds move a customer's money between own accounts, or return it to its payer or lender."""
    return bool(terms.scored_as) and not terms.moves_to_payer
