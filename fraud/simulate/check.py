"""Applies a node's fraud check inside the simulation, and models how people answer its challenges.

The model, the costs and the ledger's record of earlier stops use the product's own code. The steps run in the same
order as in node/service/payments/stages/risk.py.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto

import numpy as np
import numpy.typing as npt

from fraud.model import Model
from fraud.simulate import population as p
from fraud.simulate.incident import Actor, Result
from fraud.simulate.ledger import PreFilter
from fraud.simulate.population import DAY_NS, HOUR_NS, SECOND_NS, Ints, Population
from fraud.simulate.replay import SimulatedHistory
from node.ledger import features as f
from node.ledger import fraud_stops, relations
from node.ledger.columns import AccountKind
from node.ledger.fraud_costs import Costs
from node.ledger.fraud_stops import ChallengeState
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, TransferCode
from node.ledger.usage import SIM_SHIFT, TIER

FRESH_NS = 7 * DAY_NS  # how long a PIN reset or a payee counts as recent
SHOWN_PAYEES = 3
SPARES_H, SPARES_ANYBODY_H = 24, 1
_ALLOW, _CHALLENGE, _HOLD = FraudDecision.ALLOW, FraudDecision.CHALLENGE, FraudDecision.HOLD
ROUNDING = 0.99  # the pre-filter sums in another order, so it needs a safety margin

Row = npt.NDArray[np.float32]


class Proof(Enum):
    SECRET = auto()
    SPENT_ID = auto()  # only the ID is left, which a thief knows after a PIN reset; it cannot replace a hold


class Proofs:
    """Determines whether a simulated payer can be given a challenge that only the owner can answer.

    The usual challenge asks for digits of the ID number. After a recent PIN reset, the thief may know the ID. The
    challenge then needs a long-known payee whose number no screen shows.
    """

    def __init__(self, population: Population, events: Ints) -> None:
        """Index the planned payments between customers. A few of them will fail for lack of money, which is ignored."""
        sent = events[
            (events[:, p.KIND] == p.SEND) & (events[:, [p.PAYER, p.PAYEE]] <= population.customers).all(axis=1)
        ]
        self._to_people = sent[sent[:, p.PAYER].argsort(kind="stable")]
        self._payers = self._to_people[:, p.PAYER].copy()

    def of(self, payer: Ints, payment: Ints) -> Proof:
        now_ns = payment[p.TIME]
        if payer[f.PIN_SET] <= max(payer[f.CREATED] + f.FIRST_PIN_NS, now_ns - FRESH_NS):
            return Proof.SECRET
        paid = self._to_people[slice(*self._payers.searchsorted([payment[p.PAYER], payment[p.PAYER] + 1]))]
        old, until_now = paid[paid[:, p.TIME] <= now_ns - FRESH_NS], paid[paid[:, p.TIME] < now_ns]
        shown = {payment[p.PAYEE], *until_now[len(old) :, p.PAYEE], *_last_payees(old), *_last_payees(until_now)}
        least_minor = relations.usual_minor(payer, relations.OUT_WORD) // 2
        return Proof.SPENT_ID if shown.issuperset(old[old[:, p.AMOUNT] >= least_minor, p.PAYEE]) else Proof.SECRET


def _last_payees(payments: Ints) -> list[int]:
    return list(dict.fromkeys(payments[::-1, p.PAYEE].tolist()))[:SHOWN_PAYEES]


@dataclass(frozen=True, slots=True)
class Answers:
    """Assumed rates at which people pass or fail challenges and analysts miss fraud.

    A guess at three digits succeeds once in 1,000, so the thieves who pass are relatives or have also stolen the ID.
    """

    thief_knows_share: float = 0.1
    owner_fails_share: float = 0.08
    deceived_goes_on_share: float = 0.5
    analyst_misses_share: float = 0.05


ASSUMED = Answers()


def pre_filter_of(model: Model, costs: Costs, from_ns: int) -> PreFilter:
    trees, slope = model.trees, model.card["platt"][0]
    cheapest_minor = min(costs.challenge_friction_minor, costs.wrong_hold_minor, costs.wrong_refusal_minor)
    return PreFilter(
        from_ns, ROUNDING * min(costs.alert_from, costs.challenge_from),
        ROUNDING * cheapest_minor, float(model.stakes.harm_minor), slope * trees.bias + model.shift(costs),
        trees.depths.astype(np.uint64), trees.split_features.astype(np.uint8), trees.borders,
        trees.leaf_offsets.astype(np.uint64), slope * trees.scale * trees.leaves,
    )  # fmt: skip


class FraudCheck:
    def __init__(
        self, proofs: Proofs, model: Model | None, costs: Costs | None, answers: Answers, from_ns: int
    ) -> None:
        """Without a model, only the rules decide, as in watch mode. The default costs are the model's own."""
        self.pre_filter = pre_filter_of(model, costs or model.costs, from_ns) if model else PreFilter(from_ns, np.inf)
        self._has_pin_cool_down = True
        self._proofs, self._model, self._costs, self._answers = proofs, model, costs, answers
        self._held: list[int] = []  # each payment is identified by time + payer
        self.challenged: list[int] = []
        self.reviews = 0  # the payments that went to an analyst

    def stops(self, history: SimulatedHistory) -> tuple[npt.NDArray[np.bool_], npt.NDArray[np.bool_]]:
        """Return two masks over the history: the payments that were held or refused, and those that were challenged."""
        keys = history.times_ns + history.payers
        return np.isin(keys, np.array(self._held, np.int64)), np.isin(keys, np.array(self.challenged, np.int64))

    def meet(
        self, columns: Ints, payment: Ints, row: Row, actor: Actor, luck: float, *, must_prove: bool = False
    ) -> Result:
        payer, now_ns = columns[payment[p.PAYER]], int(payment[p.TIME])
        if payer[f.KIND] == AccountKind.AGENT:
            return Result.PAID
        proof = self._proofs.of(payer, payment)
        decision = self._decide(columns, payment, row, proof)
        if must_prove and decision is _ALLOW and not _is_proven(payer, now_ns, SPARES_H):
            decision = _CHALLENGE
        if decision is _ALLOW:
            return Result.PAID
        key = now_ns + int(payment[p.PAYER])
        owner_luck, analyst_luck = np.random.default_rng(key).random(2)
        fraud_stops.note_stop(payer, decision is _CHALLENGE, now_ns)
        if decision is _CHALLENGE:
            self.challenged.append(key)
            if actor is Actor.DECEIVED and luck >= self._answers.deceived_goes_on_share:
                return Result.EXPOSED
            if actor is Actor.THIEF and proof is Proof.SECRET and luck >= self._answers.thief_knows_share:
                return Result.STOPPED
            is_wrong = bool(actor is Actor.OWNER and owner_luck < self._answers.owner_fails_share)
            fraud_stops.note_answer(payer, True, not is_wrong, now_ns)
            if not is_wrong:
                return Result.PAID
        self._held.append(key)
        cannot_wait = payment[p.KIND] in (p.TILL, *p.RAILS) or columns[payment[p.PAYEE], f.KIND] == AccountKind.AGENT
        if cannot_wait or decision is FraudDecision.REFUSE:
            return Result.STOPPED
        self.reviews += 1
        if actor is not Actor.OWNER and analyst_luck >= self._answers.analyst_misses_share:
            return Result.EXPOSED
        fraud_stops.note_end(payer, int(TransferCode.VERDICT), int(TransferFlag.POST))
        return Result.PAID

    def _decide(self, columns: Ints, payment: Ints, row: Row, proof: Proof) -> FraudDecision:
        decision, asks = _ALLOW, False
        if self._model:
            scored = self._model.score(row[None, :], self._costs)
            decision, asks = FraudDecision(scored.decisions[0]), bool(scored.challenges[0])
        if columns[payment[p.PAYER], f.KIND] != AccountKind.CUSTOMER:
            return decision
        return as_a_node(columns, payment, decision, proof, would_ask=asks, has_cool_down=self._has_pin_cool_down)


def as_a_node(
    columns: Ints, payment: Ints, decision: FraudDecision, proof: Proof, *, would_ask: bool, has_cool_down: bool = True
) -> FraudDecision:
    """Return the decision that a node with default settings makes from the model's result for a customer's payment.

    A test compares this function with the node.
    """
    payer, now_ns = columns[payment[p.PAYER]], int(payment[p.TIME])
    if payment[p.IS_KNOWN] and (would_ask or payment[p.KIND] != p.AIRTIME):
        decision = _ALLOW
    elif would_ask and (decision is _ALLOW or proof is Proof.SECRET):
        largest_minor = relations.largest_minor(relations.find(payer, payment[p.PAYEE]))
        is_familiar = 2 * largest_minor >= payment[p.AMOUNT] and columns[payment[p.PAYEE], f.KIND] != AccountKind.AGENT
        is_familiar &= payment[p.KIND] not in (p.BILL, *p.RAILS)
        spares_h = SPARES_H if is_familiar else SPARES_ANYBODY_H if decision is _ALLOW else 0
        decision = _ALLOW if _is_proven(payer, now_ns, spares_h) else _CHALLENGE
    if decision not in (_ALLOW, _CHALLENGE):
        return decision
    standing, is_cooling = fraud_stops.standing(payer, now_ns), has_cool_down and cools_down(columns, payment)
    is_open = standing == ChallengeState.OPEN or (standing == ChallengeState.OVERDUE and proof is Proof.SECRET)
    is_harmless = payment[p.KIND] == p.AIRTIME and payment[p.DESTINATION] == p.OWN
    if standing == ChallengeState.FAILED and not is_harmless:
        return _HOLD
    if (is_open and not is_harmless) or (is_cooling and not _is_proven(payer, now_ns, SPARES_H)):
        return _CHALLENGE
    return decision


def swapped_ns(payer: Ints) -> int:
    return (payer.item(TIER) >> SIM_SHIFT) * SECOND_NS


def _is_proven(payer: Ints, now_ns: int, within_h: int) -> bool:
    since_ns = max(now_ns - within_h * HOUR_NS + SECOND_NS, payer[f.PIN_SET], swapped_ns(payer))
    is_proven = fraud_stops.standing(payer, now_ns) == ChallengeState.PROVEN
    return bool(is_proven and fraud_stops.changed_ns(payer) > since_ns)


def cools_down(columns: Ints, payment: Ints) -> bool:
    payer, now_ns = columns[payment[p.PAYER]], int(payment[p.TIME])
    was_reset = payer[f.PIN_SET] > max(payer[f.CREATED] + f.FIRST_PIN_NS, now_ns - p.COOL_DOWN_NS)
    if not was_reset or payment[p.AMOUNT] < p.COOL_DOWN_FROM_MINOR:
        return False
    known_h = relations.age_h(relations.find(payer, payment[p.PAYEE]), now_ns) - (now_ns - payer[f.PIN_SET]) // HOUR_NS
    is_to_person = payment[p.KIND] == p.SEND and columns[payment[p.PAYEE], f.KIND] != AccountKind.AGENT
    return not (is_to_person and known_h >= relations.YOUNG_H)
