"""Implements `kibubu fraud trial`: a model decides payments in an unseen simulated population that reacts to it.

The figures are formatted as tables, header first, for both the terminal and the model card.

One run measures both the fraudsters' takings and the burden on honest customers. The first month runs unchecked to give
customers a history, and the second is measured. Each incident's loss is counted once, relative to what the same
incident takes with no fraud check.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

import numpy as np

from fraud import friction
from fraud.friction import MONTH_DAYS
from fraud.model import Model
from fraud.simulate import DAY_NS, START_NS, Typology, honest, ledger
from fraud.simulate.check import ASSUMED, Answers, FraudCheck, Proofs
from fraud.simulate.incident import Incident
from fraud.simulate.incident_plans import FRAUD_KINDS, IncidentPlan, plan_incidents
from fraud.simulate.population import AIRTIME, BANK, LAUNCH_DAYS, TIME, UTILITY, WALLET, Population, create_population
from fraud.simulate.replay import SimulationRun
from node.ledger.fraud_costs import Costs

INCIDENTS_PER_CUSTOMER = 0.1  # high, because a few rich victims account for most of the money
FIRST_DAYS, HALF_MONTH_DAYS = 3, 15
FRAUD_SHARES = (1 / 200, 1e-3, 1 / 2_500, 1e-5)
OTHER_ANSWERS = {
    "3 in 10 thieves pass, 1 in 4 owners fails": replace(ASSUMED, thief_knows_share=0.3, owner_fails_share=0.25),
    "every thief passes": replace(ASSUMED, thief_knows_share=1.0),
}
ALL = "all"
ROUTES = {"inside": 0, "by_bank": BANK, "by_wallet": WALLET, "by_airtime": AIRTIME, "by_utility": UTILITY}
SPARE_DAYS = 5  # no incident starts in these last days
TARGETS = {
    "victims": 0.25,
    "take_over": 0.05, "primed": 0.25, "day_by_day": 0.30, "after_reset": 0.30, "usual_agent": 0.30,
    "honest_met": 0.015, "first_days_held": 0.001, "after_reset_held": 0.05,
}  # fmt: skip
WORDS = {
    "take_over": "takeover: everything at once",
    "primed": "takeover: a little first, the rest later",
    "day_by_day": "takeover: a fifth each day",
    "after_reset": "takeover after a PIN reset",
    "sim_swap": "takeover after a SIM swap",
    "usual_agent": "withdrawal at the victim's usual agent",
    "cut_up": "many payments of the victim's usual size",
    "customer_care": "scam: a caller poses as customer care",
    "social": "scam: the victim is talked into paying",
    "fake_reversal": "scam: returning money that never arrived",
    "real_reversal": "scam: returning stolen money to a third number",
    "float_drain": "theft of an agent's float (deposits are never stopped)",
    "inside": "all fraud through a mule, an agent or a till",
    "by_bank": "all fraud through a bank",
    "by_wallet": "all fraud through another wallet",
    "by_airtime": "all fraud through airtime",
    "by_utility": "all fraud through an outside biller",
    "victims": "victims who lose most of what was at stake",
    ALL: "all customers' losses",
    "mule": "mules' onward transfers, of the money that reached them",
    "honest_met": "honest customers affected in 15 days",
    "first_days_held": "honest payments held in a new operator's first 3 days",
    "after_reset_held": "honest payments held in the day after a PIN reset",
}

Figures = dict[str, Any]
Table = list[list[str]]


class Stage:
    """A population with its honest events already drawn, which can be replayed under different fraud checks."""

    def __init__(self, population: Population, checked_from_day: int, days: int) -> None:
        honest.add_honest_events(population)
        events = population.events()
        self.population = population
        self.from_ns = START_NS + checked_from_day * DAY_NS
        self.proofs = Proofs(population, events)
        begin, end = events[:, TIME].searchsorted([self.from_ns, self.from_ns + days * DAY_NS])
        self.events, self.columns = events[begin:end], ledger.accounts_of(population)
        ledger.fast_forward(self.columns, ledger.tariff_bands(), events[:begin])

    @classmethod
    def established(cls, customers: int, seed: int) -> Stage:
        """Return a population whose first month has run unchecked, and whose second is to be measured."""
        return cls(create_population(customers, 2 * MONTH_DAYS, seed), MONTH_DAYS, MONTH_DAYS)

    def plan(self) -> list[IncidentPlan]:
        """Draw the incidents of an established population's second month."""
        count = int(self.population.customers * INCIDENTS_PER_CUSTOMER)
        return plan_incidents(self.population, count, MONTH_DAYS + 1, SPARE_DAYS)

    def replay(self, plans: Sequence[IncidentPlan], check: FraudCheck | None = None) -> SimulationRun:
        return SimulationRun(self.population, self.events, plans, check, self.columns)

    def play(
        self, plans: Sequence[IncidentPlan], model: Model, costs: Costs, answers: Answers
    ) -> tuple[list[Incident], Callable[[int], friction.FrictionByGroup]]:
        """Run the plans under a fraud check.

        Returns the incidents, and a function that gives the burden on honest customers in the last N days. Victims and
        mules are excluded from the burden, because challenging them is not a false alarm.
        """
        check = FraudCheck(self.proofs, model, costs, answers, self.from_ns)
        replay = self.replay(plans, check)
        history = replay.history()
        is_honest = ~np.isin(history.payers, history.payers[history.typology > 0])
        return replay.incidents, partial(friction.by_group, history, is_honest, *check.stops(history))


class Trial:
    """A trial with two populations: an established one with fraud, and a new operator's without fraud.

    Raises ValueError if there are too few customers.
    """

    def __init__(self, customers: int, seed: int) -> None:
        self._customers, self._seed = customers, seed
        self._grown = Stage.established(customers, seed)
        self._new = Stage(create_population(customers, LAUNCH_DAYS, seed, is_new=True), 0, FIRST_DAYS)
        self._plans = self._grown.plan()

    @cached_property
    def _at_stake_minor(self) -> list[int]:
        return [incident.taken_minor for incident in self._grown.replay(self._plans).finished().incidents]

    def run(self, model: Model, costs: Costs | None = None, answers: Answers = ASSUMED) -> Figures:
        """Run the trial once and return its figures. `costs` overrides the model card's costs."""
        incidents, grown = self._grown.play(self._plans, model, costs or model.costs, answers)
        _, new = self._new.play([], model, costs or model.costs, answers)
        return {
            "losses": self._losses(incidents),
            "month": grown(MONTH_DAYS),
            "half_month": grown(HALF_MONTH_DAYS),
            "first_days": new(FIRST_DAYS),
        }

    def whole(self, model: Model, *, with_curve: bool) -> Figures:
        """Run the trial with the card's thresholds and, if `with_curve`, also with other fraud rates and
        assumptions.
        """
        figures = {"customers": self._customers, "seed": self._seed, **self.run(model)}
        if with_curve:
            figures["by_fraud_share"] = {
                f"1 in {1 / share:,.0f}": headline(self.run(model, replace(model.costs, fraud_share=share)))
                for share in FRAUD_SHARES
            }
            figures["by_answers"] = {
                name: headline(self.run(model, answers=one)) for name, one in OTHER_ANSWERS.items()
            }
        return figures

    def _losses(self, incidents: Sequence[Incident]) -> Figures:
        """Return the losses by kind of fraud, by route and in total.

        The routes and the total omit theft of float, because deposits are never stopped.
        """
        strategies = np.array([one.strategy for one in incidents])
        at_stake = np.array(self._at_stake_minor)
        taken, passed, stuck = np.array([(one.taken_minor, one.passed_minor, one.stuck_minor) for one in incidents]).T
        kinds = {kind.name.lower(): strategies == kind for kind in FRAUD_KINDS}
        rails, of_customers = np.array([one.rail for one in incidents]), strategies != Typology.FLOAT_DRAIN
        kinds |= {name: of_customers & (rails == rail) for name, rail in ROUTES.items()} | {ALL: of_customers}
        losses = {
            name: _loss(at_stake[rows], taken[rows], stuck[rows])
            for name, rows in kinds.items()
            if at_stake[rows].any()
        }
        return losses | ({"mule": _loss(passed, passed, stuck)} if passed.any() else {})


def _loss(at_stake_minor: Any, taken_minor: Any, stuck_minor: Any) -> dict[str, float]:
    total_minor, gone_minor, counted = int(at_stake_minor.sum()), taken_minor - stuck_minor, at_stake_minor > 0
    gone_share = float(gone_minor.sum() / total_minor)
    return {
        "incidents": int(counted.sum()),
        "at_stake_minor": total_minor,
        "taken_share": float(taken_minor.sum() / total_minor),
        "gone_share": gone_share,
        "gone_share_error": float(np.linalg.norm(gone_minor - gone_share * at_stake_minor) / total_minor),
        "lost_half_share": float((2 * gone_minor > at_stake_minor)[counted].mean()),
    }


def headline(figures: Figures) -> dict[str, float]:
    """Return the figures that have a target.

    A figure is missing if the population was too small to contain such a case.
    """
    shares = {name: loss["gone_share"] for name, loss in figures["losses"].items() if name in TARGETS}
    if ALL in figures["losses"]:
        shares["victims"] = figures["losses"][ALL]["lost_half_share"]
    for name, period, group, share in (
        ("honest_met", "half_month", friction.EVERYBODY, "payers_met_share"),
        ("first_days_held", "first_days", friction.EVERYBODY, "payments_held_share"),
        ("after_reset_held", "month", friction.AFTER_RESET, "payments_held_share"),
    ):
        if group in figures[period]:
            shares[name] = figures[period][group][share]
    return shares


def in_words(name: str) -> str:
    return WORDS.get(name, name.replace("_", " "))


def _percent(share: float | None) -> str:
    return "-" if share is None else f"{share:.{2 if share < 0.03 else 1}%}"


def target_table(by_model: Mapping[str, Figures]) -> Table:
    rows = [["share of victims, of money lost, or of honest use affected", "target: under", *by_model]]
    for name, target in TARGETS.items():
        shares = (headline(figures).get(name) for figures in by_model.values())
        cells = (_percent(share) + (" (missed)" if share and share >= target else "") for share in shares)
        rows.append([in_words(name), f"{target * 100:g}%", *cells])
    return rows


def route_table(by_model: Mapping[str, Figures]) -> Table:
    """Compare the models by the route on which the money leaves."""
    rows = [["victims who lose most of it, and money lost", *by_model]]
    for name in (*ROUTES, ALL):
        found = (figures["losses"].get(name) for figures in by_model.values())
        cells = (f"{loss['lost_half_share']:.1%}, {loss['gone_share']:.1%}" if loss else "-" for loss in found)
        rows.append([in_words(name), *cells])
    return rows


def loss_table(figures: Figures) -> Table:
    shares_header = ["taken from the victim", "lost", "standard error", "victims who lose most of it"]
    rows = [["strategy", "incidents", "KES at stake", *shares_header]]
    for name, loss in figures["losses"].items():
        shares = (f"{loss[key]:.1%}" for key in ("taken_share", "gone_share", "gone_share_error", "lost_half_share"))
        rows.append([in_words(name), f"{loss['incidents']:,}", f"{loss['at_stake_minor'] // 100:,}", *shares])
    return rows


def _curve(title: str, runs: Mapping[str, Mapping[str, float]]) -> Table:
    rows = ([name, *(_percent(shares.get(target)) for target in TARGETS)] for name, shares in runs.items())
    return [[title, *map(in_words, TARGETS)], *rows]


def detail_tables(figures: Figures) -> list[Table]:
    curves = (("fraud_share", "by_fraud_share"), ("other assumption", "by_answers"))
    return [
        loss_table(figures),
        friction.rows_of(figures["month"], friction.MONTH_DAYS),
        *(_curve(title, figures[key]) for title, key in curves if key in figures),
    ]
