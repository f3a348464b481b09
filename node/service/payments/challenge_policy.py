"""Whether a payer is asked, given what the model says and how the account's earlier questions ended."""

from __future__ import annotations

from functools import cached_property

from node.ledger import doubts, relations
from node.ledger.columns import AccountKind, Column
from node.ledger.doubts import Standing
from node.ledger.features import HOUR_NS
from node.ledger.statuses import Answer, FraudDecision, PaymentKind, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.service.fraud.rules import FraudRules
from node.service.fraud.thresholds import Thresholds
from node.service.payments.challenge_secrets import Proof, proof_for
from node.service.payments.order import Order
from node.service.payments.view import LedgerView

SPARES_ANYBODY_H = 1  # so long a proof also spares mild questions about other payees
_ALLOW, _CHALLENGE, _HOLD = FraudDecision.ALLOW, FraudDecision.CHALLENGE, FraudDecision.HOLD
_MILD = (_ALLOW, FraudDecision.ALLOW_UNSCORED, _CHALLENGE)


class Asking:
    """Of one payment. For one that comes with its answer, CHALLENGE means that the answer decides."""

    def __init__(self, view: LedgerView, order: Order, thresholds: Thresholds, now_ns: int) -> None:
        self._view, self._order, self._thresholds, self._now_ns = view, order, thresholds, now_ns
        self._row = view.store.columns[order.payer_account]
        self._standing = doubts.standing(self._row, now_ns)

    @cached_property
    def proof(self) -> Proof:
        order = self._order
        if not order.terms.may_be_asked:
            return Proof()
        proof = proof_for(self._view, order, self._now_ns)
        if order.signing.answer and order.signing.question != proof.question:
            return Proof(order.signing.question) if order.signing.question in doubts.PROOFS else Proof()
        return proof

    def instead_of(self, decision: FraudDecision) -> FraudDecision:
        """Where the model would rather ask than decide so. A question that anybody can answer replaces no hold."""
        if not self._order.terms.may_be_asked or not (decision is _ALLOW or self.proof.lifts_hold):
            return decision
        if self._order.signing.is_authorised and (decision is not _ALLOW or self._is_by_key()):
            return decision
        spares_h = self._thresholds.challenge_spares_h
        if not self._was_paid_as_much():
            spares_h = min(spares_h, SPARES_ANYBODY_H) if decision is _ALLOW else 0
        return _ALLOW if self._is_proven(spares_h) else _CHALLENGE

    def in_doubt(self, decision: FraudDecision) -> FraudDecision:
        """Neither a smaller amount, nor another guess, nor waiting gets round a proof. Where it cannot be asked for,
        it stops payments for some days only."""
        if self._standing < Standing.OPEN or decision not in _MILD or self._is_harmless() or self._is_by_key():
            return decision
        if self._standing == Standing.OVERDUE:
            is_there = self._thresholds.asks_anybody and not self._order.signing.is_authorised
            return _CHALLENGE if is_there and self.proof.lifts_hold else decision
        return _CHALLENGE if self._standing == Standing.OPEN and self.proof.question else _HOLD

    def in_cool_down(self, decision: FraudDecision, rules: FraudRules, *, is_scored: bool) -> FraudDecision:
        """After a new PIN, of a payment that would not be held otherwise. Where a model that decides has let it pass,
        an old acquaintance needs no question, and for others the ID is enough: many owners have no other proof."""
        if not self._thresholds.asks_in_cool_down(rules):
            return _HOLD
        is_vouched = is_scored and not self._thresholds.is_watching
        if is_vouched and self._is_to_old_acquaintance():
            return decision
        if not (self.proof.lifts_hold or (is_vouched and self.proof.question is Question.ID_DIGITS)):
            return _HOLD
        is_right = self._order.signing.answer is Answer.RIGHT
        return decision if is_right or self._is_proven(self._thresholds.challenge_spares_h) else _CHALLENGE

    def _is_proven(self, within_h: int) -> bool:
        """Lately, and with the PIN and the SIM of today."""
        since_ns = max(
            self._now_ns - within_h * HOUR_NS + NS,
            int(self._row[Column.PIN_SET_NS]),
            (int(self._row[Column.TIER]) >> SIM_SHIFT) * NS,
        )
        return bool(self._standing == Standing.PROVEN and doubts.changed_ns(self._row) > since_ns)

    def _is_to_old_acquaintance(self) -> bool:
        """A person who was first paid at least a week before the new PIN."""
        age_h = relations.age_h(relations.find(self._row, self._order.payee_account), self._now_ns)
        pin_age_h = (self._now_ns - int(self._row[Column.PIN_SET_NS])) // HOUR_NS
        return self._order.terms.kind is PaymentKind.SEND_MONEY and bool(age_h >= pin_age_h + relations.YOUNG_H)

    def _was_paid_as_much(self) -> bool:
        """At least half: a thief must not ride on the owner's answer to a mule that got ten shillings, to cash, or to
        an account behind which the reference says who gets the money."""
        terms = self._order.terms
        if terms.kind is PaymentKind.CASH_OUT or terms.reference_needed or terms.reference_is_payee:
            return False
        relation = relations.find(self._row, self._order.payee_account)
        return bool(2 * relations.largest_minor(relation) >= self._order.amount_minor)

    def _is_by_key(self) -> bool:
        """Questions are about who holds the PIN. A business's key has nothing to do with it, but a customer's mandate
        or code was allowed with it."""
        order = self._order
        return order.signing.is_authorised and self._view.parties.kind_of(order.payer_account) != AccountKind.CUSTOMER

    def _is_harmless(self) -> bool:
        """An agent's deposit, or airtime for the own phone, with which to call for help."""
        order = self._order
        is_own = order.reference.decode() == self._view.parties.handle_of(order.payer_account, "msisdn")
        return order.terms.is_only_watched or (order.terms.kind is PaymentKind.BUY_AIRTIME and is_own)
