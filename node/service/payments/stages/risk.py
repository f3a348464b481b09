"""Stage 4, risk: the model's score, then the payer's answer if there is one, then the operator's rules. A payment is
let through, held, refused, or its payer is asked a question."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt
from msgspec import Struct
from msgspec.structs import replace

from node.ledger import doubts, sight
from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.overlay import AMOUNT, FIELDS, PAYER, Payments
from node.ledger.statuses import FraudDecision, PaymentStatus, Question
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.service.fraud.client import FraudClient, Scores
from node.service.fraud.policy import decision_without_score
from node.service.fraud.rules import RULE_REASON_FIRST, FraudRules, Listed, Rule
from node.service.fraud.thresholds import Thresholds
from node.service.payments import challenges
from node.service.payments.challenge_policy import Asking
from node.service.payments.order import OK, Order
from node.service.payments.view import LedgerView
from node.service.rpc.metrics import NodeMetrics

_ALLOW, _CHALLENGE = FraudDecision.ALLOW, FraudDecision.CHALLENGE
_OF_RULES = [int(Column.CREATED_NS), int(Column.PIN_SET_NS), int(Column.TIER)]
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
Mask = npt.NDArray[np.bool_]


class Scored(Struct, frozen=True):
    scores: Scores | None  # None = the sidecar gave none
    sights: Int64s

    def only(self, kept: Int64s) -> Scored:
        return Scored(self.scores and self.scores.only(kept), self.sights[kept])


class Passed(Struct, frozen=True):
    """The Risk of many payments that go through."""

    decision: FraudDecision
    scores_ppm: Int64s
    sights: Int64s
    model_version: int = 0
    thresholds_version: int = 0

    def risk(self, at: int) -> Risk:
        versions = self.model_version, self.thresholds_version
        return Risk(self.decision, self.scores_ppm.item(at), *versions, self.sights.item(at))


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

    async def score(
        self, payments: Payments, answers: bytes, before: Payments, rounds: int, now_ns: int,
        meanwhile: Callable[[], None],
    ) -> Scored | None:  # fmt: skip
        """None = nothing is scored. `before`: those on their way to the log, in so many `rounds`; `meanwhile`: work for
        the time in which the sidecar is busy."""
        if self.fraud is None or not len(payments):
            return None
        store = self.view.store
        rows, sights = sight.look(store.columns, store.applied_position, before, rounds, payments, answers, now_ns)
        started_at = time.perf_counter()
        scores = await self.fraud.score(rows, meanwhile)
        self.metrics.stage_score.observe(time.perf_counter() - started_at)
        return Scored(scores, sights)

    def stopped_by_lists(self, now_ns: int) -> set[int]:
        """Returns the accounts whose payments the rules' lists refuse or hold. Rows of a batch are not scored and
        cannot be held, so they are refused if their payer or payee is among these."""
        rules, stopped = self.rules(), set[int]()
        for account, entries in self.view.parties.listed(rules.lists if self.fraud is not None else ()).items():
            _, rule = rules.decide(
                _ALLOW, amount_minor=0, created_ns=0, pin_set_ns=0, listed=(*entries,), now_ns=now_ns
            )
            if rule in (Rule.REFUSE_LIST, Rule.HOLD_LIST):
                stopped.add(account)
        return stopped

    def let_pass(self, scored: Scored | None, payments: Payments, now_ns: int) -> tuple[Passed, Mask]:
        """Of payments that answer no question: those to which neither the model nor a rule has anything to say."""
        if scored is None or scored.scores is None:
            is_off = np.full(len(payments), scored is None)
            nothing = np.zeros(np.count_nonzero(is_off), np.int64)
            return Passed(FraudDecision.NOT_SCORED, nothing, nothing), is_off
        scores, rules, payers = scored.scores, self.rules(), payments[:, PAYER].copy()
        doubt = np.empty(len(payments), np.uint8)
        doubts.standings(self.view.store.columns, payers, now_ns, doubt)
        passes = (scores.decisions == int(_ALLOW)) & ((doubt | scores.challenges | scores.reasons[:, 0]) == 0)
        if listed := self.view.parties.listed(rules.lists):
            passes &= [payer not in listed and payee not in listed for payer, payee in payments[:, :AMOUNT].tolist()]
        if payments[:, AMOUNT].max() >= rules.least_minor:
            created_ns, pin_set_ns, tiers = self.view.store.columns[payers][:, _OF_RULES].T
            passes &= ~rules.may_concern(payments[:, AMOUNT], created_ns, pin_set_ns, (tiers >> SIM_SHIFT) * NS, now_ns)
        if count := int(np.count_nonzero(passes)):
            self.metrics.fraud_decisions.labels("allow").inc(count)
        versions = scores.model_version, scores.thresholds_version
        return Passed(_ALLOW, _ppm(scores)[passes], scored.sights[passes], *versions), passes

    def assess(self, orders: Sequence[Order], scored: Scored | None, payments: Payments, now_ns: int) -> list[Risk]:
        """`payments`: the orders as rows."""
        if scored is None:
            risks = [self._answered(order, NOT_SCORED) for order in orders]
        else:
            scores = scored.scores
            asks = scores.challenges.tobytes() if scores is not None else bytes(len(orders))
            risks = self._by_model(orders, scores, scored.sights.tolist())
            risks = self._adjusted(orders, payments, risks, asks, now_ns)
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
        scores_ppm = _ppm(scores)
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
        decision = challenges.decided(signing.answer, risk.decision, self.thresholds())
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
            question = risk.question or challenges.choose(self.view, order, risk.reasons)
            return replace(risk, status=PaymentStatus.PAYMENT_CHALLENGED, question=question)
        if risk.decision in _HOLDS and order.terms.may_be_held:
            return replace(risk, status=PaymentStatus.HELD_FOR_REVIEW)
        if risk.decision in _HOLDS or risk.decision in _REFUSALS:
            return replace(risk, status=PaymentStatus.REFUSED_BY_FRAUD_CHECK)
        return risk


def _ppm(scores: Scores) -> Int64s:
    return np.rint(scores.probabilities.astype(np.float64) * 1_000_000).astype(np.int64)


def _for_rule(risk: Risk, rule: Rule) -> Risk:
    return replace(risk, reasons=(RULE_REASON_FIRST + rule, *risk.reasons[:2]))


def _decided(risk: Risk, decision: FraudDecision, asking: Asking) -> Risk:
    return replace(risk, decision=decision, question=asking.proof.question if decision is _CHALLENGE else Question.NONE)
