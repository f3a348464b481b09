"""Stage 4, risk: the model's score, then the payer's answer if there is one, then the operator's rules. A payment is
let through, held, refused, or its payer is asked a question."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
from msgspec import Struct
from msgspec.structs import replace

from node.ledger import doubts, sight
from node.ledger.columns import Column
from node.ledger.overlay import FIELDS, PAYER, Payments
from node.ledger.statuses import FraudDecision, PaymentStatus, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.service.fraud.client import FraudClient, Scores
from node.service.fraud.policy import decision_without_score
from node.service.fraud.rules import RULE_REASON_FIRST, FraudRules, Listed, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.metrics import NodeMetrics
from node.service.payments import questions
from node.service.payments.asking import Asking
from node.service.payments.order import OK, Order
from node.service.payments.view import LedgerView

_ALLOW, _CHALLENGE = FraudDecision.ALLOW, FraudDecision.CHALLENGE
_HOLDS = (FraudDecision.HOLD, FraudDecision.HOLD_UNSCORED, FraudDecision.HOLD_ANSWERED)
_REFUSALS = (FraudDecision.REFUSE, FraudDecision.REFUSE_ANSWERED)
_DECISIONS = {int(decision): decision for decision in FraudDecision}
_WOULD = {
    _CHALLENGE: sight.Watched.ASK,
    FraudDecision.HOLD: sight.Watched.HOLD,
    FraudDecision.REFUSE: sight.Watched.REFUSE,
}
_WATCHED = {
    FraudDecision.CHALLENGE: FraudDecision.ALLOW,
    FraudDecision.HOLD: FraudDecision.ALLOW,
    FraudDecision.REFUSE: FraudDecision.ALLOW,
    FraudDecision.HOLD_UNSCORED: FraudDecision.ALLOW_UNSCORED,
}
"""What becomes of a decision where the model watches and stops nothing."""


class Risk(Struct, frozen=True, gc=False):
    decision: FraudDecision = FraudDecision.NOT_SCORED
    score_ppm: int = 0
    model_version: int = 0
    thresholds_version: int = 0
    sight: int = 0  # see node/ledger/sight.py
    reasons: tuple[int, ...] = ()
    question: Question = Question.NONE  # to be asked
    status: PaymentStatus = OK  # or held, challenged, refused


NOT_SCORED = Risk()


def as_payments(orders: Sequence[Order]) -> Payments:
    """int64 (n, FIELDS) in the order of node/ledger/overlay."""
    rows = [
        (order.payer_account, order.payee_account, order.amount_minor, order.terms.scored_as, order.terms.code)
        for order in orders
    ]
    return np.array(rows, dtype=np.int64).reshape(-1, FIELDS)


@dataclass(frozen=True, slots=True)
class RiskCheck:
    view: LedgerView
    fraud: FraudClient | None  # None = switched off by configuration; answers to earlier questions still count
    metrics: NodeMetrics
    unscored_allow_max_minor: int
    rules: Callable[[], FraudRules]
    thresholds: Callable[[], Thresholds]

    async def assess(
        self, orders: Sequence[Order], before: Payments, rounds: int, payments: Payments, now_ns: int,
        meanwhile: Callable[[], None],
    ) -> list[Risk]:  # fmt: skip
        """`payments`: the orders as rows; `before`: those on their way to the log, in so many `rounds`; `meanwhile`:
        work for the time in which the sidecar is busy."""
        if self.fraud is None or not orders:
            risks = [self._answered(order, NOT_SCORED) for order in orders]
        else:
            store, answers = self.view.store, bytes([order.signing.answer for order in orders])
            rows, sights = sight.look(store.columns, store.applied_position, before, rounds, payments, answers, now_ns)
            started_at = time.perf_counter()
            scores = await self.fraud.score(rows, meanwhile)
            self.metrics.stage_score.observe(time.perf_counter() - started_at)
            asks = scores.challenges.tobytes() if scores is not None else bytes(len(orders))
            risks = self._adjusted(orders, payments, self._by_model(orders, scores, sights.tolist()), asks, now_ns)
        for decision, count in Counter([risk.decision for risk in risks]).items():
            if decision is not FraudDecision.NOT_SCORED:
                self.metrics.fraud_decisions.labels(decision.name.lower()).inc(count)
        pairs = zip(orders, risks, strict=True)
        return [risk if risk.decision is _ALLOW else self._with_status(order, risk) for order, risk in pairs]

    def _by_model(self, orders: Sequence[Order], scores: Scores | None, sights: list[int]) -> list[Risk]:
        if scores is None:
            return [
                Risk(decision_without_score(order.amount_minor, self.unscored_allow_max_minor), sight=seen)
                for order, seen in zip(orders, sights, strict=True)
            ]
        scores_ppm = np.rint(scores.probabilities.astype(np.float64) * 1_000_000).astype(np.int64)
        risks = [
            Risk(_DECISIONS[decision], score_ppm, scores.model_version, scores.thresholds_version, seen)
            for decision, score_ppm, seen in zip(scores.decisions.tolist(), scores_ppm.tolist(), sights, strict=True)
        ]
        for at in np.flatnonzero(scores.reasons[:, 0]).tolist():  # few payments have any
            risks[at] = replace(risks[at], reasons=tuple(scores.reasons[at].tolist()))
        return risks

    def _adjusted(
        self, orders: Sequence[Order], payments: Payments, risks: Sequence[Risk], asks: bytes, now_ns: int
    ) -> list[Risk]:
        """`asks`: whether the model would rather ask than decide."""
        rules, standings = self.rules(), np.empty(len(orders), np.uint8)
        listed, least_minor = self.view.parties.listed(rules.lists), rules.least_minor
        doubts.standings(self.view.store.columns, payments[:, PAYER].copy(), now_ns, standings)
        adjusted = []
        for order, risk, ask, standing in zip(orders, risks, asks, standings.tobytes(), strict=True):
            if ask or standing or risk.decision is not _ALLOW or order.signing.answer:
                risk = self._answered(order, self._questioned(order, risk, now_ns, would_ask=bool(ask)))
            if listed or order.amount_minor >= least_minor:
                risk = self._by_rules(order, risk, rules, listed, now_ns)
            adjusted.append(risk)
        return adjusted

    def _questioned(self, order: Order, risk: Risk, now_ns: int, *, would_ask: bool) -> Risk:
        thresholds = self.thresholds()
        asking = Asking(self.view, order, thresholds, now_ns)
        decision = asking.instead_of(risk.decision) if would_ask else risk.decision
        if thresholds.is_watching and not order.terms.is_only_watched and decision in _WOULD:
            self.metrics.fraud_watched.labels(decision.name.lower()).inc()
            risk = replace(risk, sight=risk.sight | _WOULD[decision] << sight.WATCHED_SHIFT)
        if thresholds.is_watching or order.terms.is_only_watched:
            decision = _WATCHED.get(decision, decision)
        doubted = asking.in_doubt(decision)
        if doubted is not decision and not (order.signing.answer and doubted is _CHALLENGE):
            risk = _for_rule(risk, Rule.UNPROVEN)
        return _decided(risk, doubted, asking)

    def _answered(self, order: Order, risk: Risk) -> Risk:
        signing = order.signing
        if not signing.answer:
            return risk
        self.metrics.fraud_answers.labels(signing.question.name.lower(), signing.answer.name.lower()).inc()
        decision = questions.decided(signing.answer, risk.decision, self.thresholds())
        return replace(risk, decision=decision, question=Question.NONE)

    def _by_rules(
        self, order: Order, risk: Risk, rules: FraudRules, listed: dict[int, list[Listed]], now_ns: int
    ) -> Risk:
        row = self.view.store.columns[order.payer_account]
        decision, rule = rules.decide(
            risk.decision, amount_minor=order.amount_minor, created_ns=int(row[Column.CREATED_NS]),
            pin_set_ns=int(row[Column.PIN_SET_NS]), now_ns=now_ns,
            sim_swapped_ns=(int(row[Column.TIER]) >> SIM_SHIFT) * NS,
            listed=(*listed.get(order.payer_account, ()), *listed.get(order.payee_account, ())),
        )  # fmt: skip
        if rule is None:
            return risk
        asking = Asking(self.view, order, self.thresholds(), now_ns)
        if rule is Rule.PIN_COOL_DOWN and not 0 < rules.cap_minor <= order.amount_minor:
            decision = asking.in_cool_down(risk.decision, rules, is_scored=bool(risk.model_version))
        return _decided(_for_rule(risk, rule), decision, asking)

    def _with_status(self, order: Order, risk: Risk) -> Risk:
        if risk.decision is FraudDecision.CHALLENGE and order.signing.is_authorised:  # nobody is there to answer
            risk = replace(risk, decision=FraudDecision.HOLD)
        if risk.decision is FraudDecision.CHALLENGE:
            question = risk.question or questions.choose(self.view, order, risk.reasons)
            return replace(risk, status=PaymentStatus.PAYMENT_CHALLENGED, question=question)
        if risk.decision in _HOLDS and order.terms.may_be_held:
            return replace(risk, status=PaymentStatus.HELD_FOR_REVIEW)
        if risk.decision in _HOLDS or risk.decision in _REFUSALS:
            return replace(risk, status=PaymentStatus.REFUSED_BY_FRAUD_CHECK)
        return risk


def _for_rule(risk: Risk, rule: Rule) -> Risk:
    return replace(risk, reasons=(RULE_REASON_FIRST + rule, *risk.reasons[:2]))


def _decided(risk: Risk, decision: FraudDecision, asking: Asking) -> Risk:
    return replace(risk, decision=decision, question=asking.proof.question if decision is _CHALLENGE else Question.NONE)
