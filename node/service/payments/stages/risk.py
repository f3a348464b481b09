"""Risk: allows, holds, refuses or challenges each payment that the fraud model scores.

The model's decision comes first. The step-up policy and the payer's answer adjust it, then the operator's rules, and
last customer protection. `allow_fast` is the fast path's version: it allows only what none of these would touch.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
from msgspec import Struct
from msgspec.structs import replace

from node.ledger import fraud_stops, overlay
from node.ledger.columns import AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.overlay import AMOUNT, FIELDS, KIND, PAYER, Payments
from node.ledger.statuses import FraudDecision, PaymentKind, PaymentStatus, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.protection import add_reporters, may_concern
from node.protection_settings import Protection
from node.service.fraud.client import FraudClient, Scores
from node.service.fraud.rules import RULE_REASON_FIRST, FraudRules, Rule
from node.service.fraud.thresholds import Thresholds, decision_without_score
from node.service.payments import challenges, payer_history, protection
from node.service.payments.challenges import ChallengePolicy
from node.service.payments.order import Order
from node.service.payments.own_limits import OwnLimits
from node.service.payments.rules import NO_ROWS, NOT_SCORED, Context, Risk, StagedPayment
from node.service.payments.view import LedgerView
from node.service.rpc.metrics import NodeMetrics

Mask = npt.NDArray[np.bool_]
_ALLOW, _ANSWERED, _CHALLENGE = FraudDecision.ALLOW, FraudDecision.ALLOW_ANSWERED, FraudDecision.CHALLENGE
_LEDGER = int(Column.LEDGER)
_OF_RULES = [_LEDGER, int(Column.CREATED_NS), int(Column.PIN_SET_NS), int(Column.TIER)]
_HOLDS = (FraudDecision.HOLD, FraudDecision.HOLD_UNSCORED, FraudDecision.HOLD_ANSWERED)
_REFUSALS = (FraudDecision.REFUSE, FraudDecision.REFUSE_ANSWERED)
_OBSTACLES = {
    "refuses": "refusal", "challenges": "challenge", "waits_ns": "wait", "checks_id": "id_check", "warns": "warning",
}  # fmt: skip
_DECISIONS = {int(decision): decision for decision in FraudDecision}
# In watch-only mode the model stops nothing. The record notes what it would have done, and the payment is allowed.
_WOULD = {
    _CHALLENGE: overlay.WatchOnlyDecision.ASK,
    FraudDecision.HOLD: overlay.WatchOnlyDecision.HOLD,
    FraudDecision.REFUSE: overlay.WatchOnlyDecision.REFUSE,
}
_WATCHED = dict.fromkeys(_WOULD, _ALLOW) | {FraudDecision.HOLD_UNSCORED: FraudDecision.ALLOW_UNSCORED}


class Scored(Struct, frozen=True):
    scores: Scores | None  # None if the sidecar did not answer.
    sights: Int64s
    ledgers: set[int]  # of the whole micro-batch

    def only(self, kept: Int64s) -> Scored:
        return Scored(self.scores and self.scores.only(kept), self.sights[kept], self.ledgers)


class FastRisks(Struct, frozen=True):
    """The Risk of each allowed fast-path payment, as arrays."""

    decision: FraudDecision = FraudDecision.NOT_SCORED
    scores_ppm: Int64s = NO_ROWS
    sights: Int64s = NO_ROWS
    model_version: int = 0
    thresholds_version: int = 0

    @classmethod
    def unscored(cls, count: int) -> FastRisks:
        zeros = np.zeros(count, np.int64)
        return cls(FraudDecision.NOT_SCORED, zeros, zeros)

    def of(self, row: int) -> Risk:
        versions = self.model_version, self.thresholds_version
        return Risk(self.decision, self.scores_ppm.item(row), *versions, self.sights.item(row))


def as_payments(orders: Sequence[Order]) -> Payments:
    """Return the orders as the rows that node/ledger/overlay.py defines."""
    rows = [
        (order.payer_account, order.payee_account, order.amount_minor, order.terms.scored_as, order.terms.code)
        for order in orders
    ]
    return np.array(rows, dtype=np.int64).reshape(-1, FIELDS)


@dataclass(frozen=True, slots=True)
class RiskCheck:
    view: LedgerView
    fraud: FraudClient | None  # None if scoring is switched off. Answers to earlier challenges still count then.
    metrics: NodeMetrics
    unscored_allow_max_minor: int
    rules: Callable[[], FraudRules]
    thresholds: Callable[[], Thresholds]

    async def score(
        self, rows: Payments, answers: bytes, reporters: dict[int, int], in_flight: Payments, batches: int,
        now_ns: int, meanwhile: Callable[[], None],
    ) -> Scored | None:  # fmt: skip
        """Call the sidecar, and run `meanwhile` while it works. Return None if there is nothing to score.

        `in_flight` holds the payments of `batches` earlier micro-batches, which are scored but not applied yet.
        """
        if self.fraud is None or not len(rows):
            return None
        store = self.view.store
        features, sights = overlay.features_and_context(
            store.columns, store.applied_position, in_flight, batches, rows, answers, now_ns
        )
        for at, count in reporters.items():
            add_reporters(features[at], rows.item(at, KIND), count)
        ledgers = store.columns[rows[:, PAYER], _LEDGER].tolist()
        started_at = time.perf_counter()
        scores = await self.fraud.score(features, meanwhile, ledgers)
        self.metrics.stage_score.observe(time.perf_counter() - started_at)
        return Scored(scores, sights, set(ledgers))

    def blocked_accounts(self, now_ns: int) -> set[int]:
        """Return the accounts on the refuse and hold lists. Both refuse a payment that is not scored."""
        rules, blocked = self.rules(), set[int]()
        for account, entries in self.view.parties.listed(rules.lists if self.fraud is not None else ()).items():
            _, rule = rules.decide(
                _ALLOW, amount_minor=0, created_ns=0, pin_set_ns=0, listed=(*entries,), now_ns=now_ns
            )
            if rule in (Rule.REFUSE_LIST, Rule.HOLD_LIST):
                blocked.add(account)
        return blocked

    def protected_payers(self, scored: Scored | None, rows: Payments, context: Context) -> set[int]:
        """Return the payers of a micro-batch whom customer protection may concern, apart from reported payees."""
        found = set[int]()
        if not context.protections or not len(rows):
            return found
        payers, scores = self.view.store.columns[rows[:, PAYER]], None if scored is None else scored.scores
        probabilities = None if scores is None or self.thresholds().is_watching else scores.ppm() / 1e6
        for ledger, settings in context.protections.items():
            mask = may_concern(settings, payers, rows[:, AMOUNT], probabilities, context.now_ns)
            if settings.own_limit_raise_h:
                mask |= self.view.cached(OwnLimits).may_exceed(rows[:, PAYER], payers, rows[:, AMOUNT], context.now_ns)
            if mask.any():
                mask &= (payers[:, _LEDGER] == ledger) & (payers[:, Column.KIND] == AccountKind.CUSTOMER)
                found.update(rows[mask, PAYER].tolist())
        return found

    def protect(self, payments: Sequence[StagedPayment], protected: Set[int], context: Context) -> None:
        """Apply customer protection. Unlike the other risk rules, it also runs while scoring is off."""
        for one in payments:
            may_apply = (one.order.payer_account in protected or one.reporters) and not one.refusal
            if may_apply and (settings := context.protections.get(one.order.ledger)) is not None:
                one.refusal = protection.apply(self.view, one, settings, self.thresholds(), context.now_ns)
                for field, label in _OBSTACLES.items():
                    self.metrics.protection_obstacles.labels(label).inc(bool(getattr(one.obstacles, field)))
            if one.risk.decision is _ANSWERED:
                protection.keep_earlier_stops(self.view, one, context.now_ns)

    def allow_fast(
        self,
        scored: Scored | None,
        rows: Payments,
        payee_names: Sequence[str],
        now_ns: int,
        protected: Set[int] = frozenset(),
    ) -> tuple[FastRisks, Mask]:
        """Return the risks and the mask of the fast-path payments that neither the model nor a risk rule concerns.

        The payee's name of an airtime purchase is the phone number that gets the airtime.
        """
        passes = np.full(len(rows), scored is None or scored.scores is not None)
        if protected:
            passes &= [payer not in protected for payer in rows[:, PAYER].tolist()]
        if scored is None or scored.scores is None:
            return FastRisks.unscored(int(np.count_nonzero(passes))), passes
        scores, rules, payers = scored.scores, self.rules(), rows[:, PAYER].copy()
        standings = np.empty(len(rows), np.uint8)
        fraud_stops.standings(self.view.store.columns, payers, now_ns, standings)
        passes &= (scores.decisions == int(_ALLOW)) & ((standings | scores.challenges | scores.reasons[:, 0]) == 0)
        if listed := self.view.parties.listed(rules.lists):
            passes &= [payer not in listed and payee not in listed for payer, payee in rows[:, :AMOUNT].tolist()]
        if rules.lists and (restricted := rules.restricted_numbers()):
            passes &= [name not in restricted for name in payee_names]
        for ledger in scored.ledgers:
            if rows[:, AMOUNT].max() >= (own := rules.of(ledger)).least_minor:
                ledgers, created_ns, pin_set_ns, tiers = self.view.store.columns[payers][:, _OF_RULES].T
                concerned = own.may_concern(rows[:, AMOUNT], created_ns, pin_set_ns, (tiers >> SIM_SHIFT) * NS, now_ns)
                passes[concerned & (ledgers == ledger)] = False
        if count := int(np.count_nonzero(passes)):
            self.metrics.fraud_decisions.labels("allow").inc(count)
        versions = scores.model_version, scores.thresholds_version
        return FastRisks(_ALLOW, scores.ppm()[passes], scored.sights[passes], *versions), passes

    def apply_scores(
        self, payments: Sequence[StagedPayment], scored: Scored | None, rows: Payments, now_ns: int
    ) -> BatchRiskRules | None:
        """Set each payment's risk to the model's decision. Return the rules that adjust it, unless scoring is off."""
        if scored is None:
            for one in payments:
                one.risk = self.answered(one.order, NOT_SCORED)
            return None
        scores, sights = scored.scores, scored.sights.tolist()
        if scores is None:
            rules, configured = self.rules(), self.unscored_allow_max_minor
            ledgers = {one.order.ledger for one in payments}
            max_minor = {ledger: rules.unscored_allow_max_minor(ledger, configured) for ledger in ledgers}
            for one, seen in zip(payments, sights, strict=True):
                decision = decision_without_score(one.order.amount_minor, max_minor[one.order.ledger])
                one.risk = Risk(decision, sight=seen)
        else:
            columns = scores.decisions.tolist(), scores.ppm().tolist(), sights, scores.challenges.tobytes()
            for one, number, score_ppm, seen, asks in zip(payments, *columns, strict=True):
                one.risk = Risk(_DECISIONS[number], score_ppm, scores.model_version, scores.thresholds_version, seen)
                one.model_asks = asks > 0
            for at in np.flatnonzero(scores.reasons[:, 0]).tolist():  # Few payments have reasons.
                payments[at].risk = replace(payments[at].risk, reasons=tuple(scores.reasons[at].tolist()))
        return BatchRiskRules(self, payments, rows[:, PAYER].copy(), scored.ledgers, now_ns)

    def answered(self, order: Order, risk: Risk) -> Risk:
        """Apply the payer's answer to a step-up challenge, if the order has one."""
        signing = order.signing
        if not signing.answer:
            return risk
        self.metrics.fraud_answers.labels(signing.question.name.lower(), signing.answer.name.lower()).inc()
        decision = challenges.decided(signing.answer, risk.decision, self.thresholds())
        return replace(risk, decision=decision, question=Question.NONE)

    def conclude(self, payments: Sequence[StagedPayment]) -> None:
        """Count the final decisions, and set each payment's status accordingly."""
        for decision, count in Counter([one.risk.decision for one in payments]).items():
            if decision is not FraudDecision.NOT_SCORED:
                self.metrics.fraud_decisions.labels(decision.name.lower()).inc(count)
        for one in payments:
            if one.risk.decision is not _ALLOW:
                one.risk = self._with_status(one.order, one.risk, borrows=one.funding is not None)

    def _with_status(self, order: Order, risk: Risk, *, borrows: bool) -> Risk:
        if risk.decision is _CHALLENGE and order.signing.is_authorised:  # Nobody is at a phone to answer.
            risk = replace(risk, decision=FraudDecision.HOLD)
        if risk.decision is _CHALLENGE:
            question = risk.question or challenges.choose(self.view, order, risk.reasons)
            return replace(risk, status=PaymentStatus.PAYMENT_CHALLENGED, question=question)
        # A payment that borrows is refused instead, or the customer would pay fees while an analyst decides.
        if risk.decision in _HOLDS and order.terms.may_be_held and not borrows:
            return replace(risk, status=PaymentStatus.HELD_FOR_REVIEW)
        if risk.decision in _HOLDS or risk.decision in _REFUSALS:
            return replace(risk, status=PaymentStatus.REFUSED_BY_FRAUD_CHECK)
        return risk


class BatchRiskRules:
    """The two risk rules of the rule table, with what they look up once for a micro-batch."""

    def __init__(
        self, check: RiskCheck, payments: Sequence[StagedPayment], payers: Int64s, ledgers: set[int], now_ns: int
    ) -> None:
        self._check, self._view, self._now_ns, self._rules = check, check.view, now_ns, check.rules()
        self._listed = check.view.parties.listed(self._rules.lists)
        self._least_minor = min([self._rules.of(ledger).least_minor for ledger in ledgers])
        self._restricted = self._rules.restricted_numbers()
        standings = np.empty(len(payments), np.uint8)
        fraud_stops.standings(check.view.store.columns, payers, now_ns, standings)
        for one, standing in zip(payments, standings.tobytes(), strict=True):
            one.has_challenge_history = standing > 0

    def step_up(self, payment: StagedPayment) -> None:
        order, risk = payment.order, payment.risk
        is_plain = risk.decision is _ALLOW and not order.signing.answer
        if is_plain and not payment.model_asks and not payment.has_challenge_history:
            return
        thresholds = self._check.thresholds()
        policy = ChallengePolicy(self._view, order, thresholds, self._now_ns)
        if self._is_to_known_destination(payment):
            decision, risk = _ALLOW, _for_rule(risk, Rule.KNOWN_DESTINATION)
        else:
            decision = policy.instead_of(risk.decision) if payment.model_asks else risk.decision
        if thresholds.is_watching and not order.terms.is_only_watched and decision in _WOULD:
            self._check.metrics.fraud_watched.labels(decision.name.lower()).inc()
            risk = replace(risk, sight=risk.sight | _WOULD[decision] << overlay.WATCHED_SHIFT)
        if thresholds.is_watching or order.terms.is_only_watched:
            decision = _WATCHED.get(decision, decision)
        doubted = policy.in_doubt(decision)
        if doubted is not decision and not (order.signing.answer and doubted is _CHALLENGE):
            risk = _for_rule(risk, Rule.UNPROVEN)
        payment.risk = self._check.answered(order, _decided(risk, doubted, policy))

    def _is_to_known_destination(self, payment: StagedPayment) -> bool:
        """Return whether the model would stop the payment only because it takes every destination for a new one.

        Airtime is spared only a challenge, because the models of earlier releases have learned to hold it without
        that assumption.
        """
        order = payment.order
        is_stopped = payment.risk.decision in _WOULD and order.terms.kind is not PaymentKind.BUY_AIRTIME
        return (payment.model_asks or is_stopped) and (
            payer_history.is_known_destination(self._view, order, self._now_ns)
            or protection.is_to_own_bank(self._view, order, self._now_ns, payment.reporters)
        )

    def apply_operator_rules(self, payment: StagedPayment, settings: Protection | None) -> None:
        order, listed = payment.order, self._listed
        is_to_number = self._restricted and order.terms.reference_is_payee
        of_destination = self._restricted.get(order.reference.decode(), ()) if is_to_number else ()
        if not listed and not of_destination and order.amount_minor < self._least_minor:
            return
        risk, rules, row = payment.risk, self._rules.of(order.ledger), self._view.store.columns[order.payer_account]
        pin_set_ns, swapped_ns = int(row[Column.PIN_SET_NS]), (int(row[Column.TIER]) >> SIM_SHIFT) * NS
        if settings is not None and settings.cooling_days and row[Column.KIND] == AccountKind.CUSTOMER:
            pin_set_ns = 0 if settings.reset_allowance_minor else pin_set_ns  # Cooling-off replaces the cool-downs.
            swapped_ns = 0 if settings.swap_allowance_minor else swapped_ns
        decision, rule = rules.decide(
            risk.decision, amount_minor=order.amount_minor, created_ns=int(row[Column.CREATED_NS]),
            pin_set_ns=pin_set_ns, sim_swapped_ns=swapped_ns, now_ns=self._now_ns,
            listed=(*listed.get(order.payer_account, ()), *listed.get(order.payee_account, ()), *of_destination),
        )  # fmt: skip
        if rule is None:
            return
        policy = ChallengePolicy(self._view, order, self._check.thresholds(), self._now_ns)
        if rule is Rule.PIN_COOL_DOWN and not 0 < rules.cap_minor <= order.amount_minor:
            decision = policy.in_cool_down(risk.decision, self._rules, is_scored=bool(risk.model_version))
        payment.risk = _decided(_for_rule(risk, rule), decision, policy)


def _for_rule(risk: Risk, rule: Rule) -> Risk:
    return replace(risk, reasons=(RULE_REASON_FIRST + rule, *risk.reasons[:2]))


def _decided(risk: Risk, decision: FraudDecision, policy: ChallengePolicy) -> Risk:
    return replace(risk, decision=decision, question=policy.proof.question if decision is _CHALLENGE else Question.NONE)
