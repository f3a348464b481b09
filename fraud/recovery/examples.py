"""Simulates the payments from which the protection model learns.

The trial has regularities that real life lacks, and the model must not learn them. Here each thief has a pace and a
size of payment of their own, and honest customers withdraw savings before a payment as often as thieves do.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from fraud.friction import MONTH_DAYS, feature
from fraud.recovery.behaviour import CRIMES, TACTICS, Behaviour
from fraud.recovery.burden import HonestMonth
from fraud.recovery.controls import Controls
from fraud.recovery.thieves import Thief, ThievesMonth, Way
from fraud.shipped import weighted
from fraud.simulate import ledger
from fraud.simulate import population as p
from fraud.simulate.check import Row
from fraud.simulate.incident import Actor, Result
from fraud.simulate.incident_plans import IncidentPlan, plan_incidents
from fraud.simulate.replay import SimulatedHistory, joined
from fraud.trial import INCIDENTS_PER_CUSTOMER, SPARE_DAYS, Stage
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES
from node.protection import NO_OBSTACLES, Obstacles
from node.protection_settings import Protection

TRIAL_PACE_MINUTES, PACES_MINUTES = 4, (1, 2, 4, 8, 15, 60)
MIX = (
    TACTICS["direct"], TACTICS["layered"], TACTICS["split"], TACTICS["patient"],
    *(TACTICS["small"]._replace(piece_to_usual=size) for size in (3, 4, 5, 7)),
)  # fmt: skip
THIEVES_MONTHS = 2  # for each population
SAVINGS_SHARE = 0.15
OWN_BANK_WEIGHT = 0.06  # The model decides these payments only if the own-bank exemption does not apply.
_BEHAVIOUR = Behaviour(saver_share=0, borrower_share=0)
_RULES = Protection(
    wait_h=0, id_check_from_minor=0, cooling_days=3, cooling_growth=3, swap_allowance_minor=3_000_00,
    reset_allowance_minor=100_000_00,
)  # fmt: skip


class Onlooker(Controls):
    """Stops nothing, but takes reports, and lets thieves plan for a cooling-off."""

    def __init__(self, stage: Stage) -> None:
        super().__init__(stage, None, _RULES)

    def begin(self, columns: p.Ints, own_limits_minor: p.Ints) -> None:
        super().begin(columns, np.zeros_like(own_limits_minor))
        columns[:, ledger.WATCH] = 0

    def obstacles(self, columns: p.Ints, payment: p.Ints, row: Row | None) -> Obstacles:
        found = super().obstacles(columns, payment, row)
        return found if row is None and found.refuses else NO_OBSTACLES


class VariedThief(Thief):
    def minutes(self, median: float) -> int:
        pace_minutes = PACES_MINUTES[self.victim % len(PACES_MINUTES)]
        return super().minutes(pace_minutes if median == TRIAL_PACE_MINUTES else median)


class RecordedMonth(ThievesMonth):
    def record(self, plans: Sequence[IncidentPlan]) -> SimulatedHistory:
        """Return the attempts of thieves with mixed tactics. Half of the takeovers at once begin with a SIM swap."""
        for case, plan in enumerate(plans, 1):
            name = "sim_swap" if plan.strategy is p.Typology.TAKE_OVER and case % 2 else plan.strategy.name.lower()
            if name in CRIMES:
                VariedThief(self, name, plan, MIX[self._rng.integers(len(MIX))]).case = case
        return joined(list(self.parts(with_known=False)))

    def send(self, thief: Thief, actor: Actor, payer: int, way: Way, amount_minor: int) -> tuple[Result, Obstacles]:
        first, outcome = self._made, super().send(thief, actor, payer, way, amount_minor)
        self._payments[first : self._made, p.CASE] = thief.case
        return outcome


def one_population(customers: int, seed: int) -> tuple[SimulatedHistory, SimulatedHistory, list[SimulatedHistory]]:
    """Return a month of honest payments, the frauds of the plain scripts, and those of adaptive thieves."""
    stage = Stage(p.create_population(customers, 2 * MONTH_DAYS, seed), MONTH_DAYS, MONTH_DAYS)
    count = int(customers * INCIDENTS_PER_CUSTOMER)
    plain, *others = (
        plan_incidents(stage.population, count, MONTH_DAYS + 1, SPARE_DAYS) for _ in range(1 + THIEVES_MONTHS)
    )
    honest = joined(list(HonestMonth(stage, seed, _BEHAVIOUR, Onlooker(stage)).parts(with_known=False)))
    to_own_bank = stage.events[(stage.events[:, p.KIND] == p.BANK) & (stage.events[:, p.DESTINATION] == p.OWN)]
    scripted = joined(list(stage.replay(plain).parts(with_known=False)))
    return (
        replace(honest, weights=np.where(np.isin(honest.times_ns, to_own_bank[:, p.TIME]), OWN_BANK_WEIGHT, 1)),
        weighted(scripted.only(scripted.typology > 0)),
        [RecordedMonth(stage, seed, _BEHAVIOUR, Onlooker(stage)).record(plans) for plans in others],
    )


def add_savings_withdrawals(history: SimulatedHistory, rng: np.random.Generator) -> None:
    """Make part of the balance look just received, in the same share of honest and of fraudulent payments."""
    is_customer = feature(history, "payer_kind") == AccountKind.CUSTOMER
    chosen = np.flatnonzero(is_customer & (rng.random(len(is_customer)) < SAVINGS_SHARE))
    rows = history.features[chosen]
    of = dict(zip(FEATURE_NAMES, rows.T, strict=True))
    amount, age_s = of["amount_minor"], rng.lognormal(np.log(rng.choice([60, 60, 600], len(rows))), 1.2)
    saved = (of["available_minor"] + of["out_sum_1h_minor"]) * rng.uniform(0.1, 0.9, len(rows)) + 1
    for period, half_life_s in (("1h", 3_600), ("1d", 86_400)):
        left = 0.5 ** (4 * age_s // half_life_s / 4)
        of[f"in_count_{period}"] += left
        of[f"in_sum_{period}_minor"] += left * saved
    of["new_payers_1d"] += rng.integers(2, size=len(rows))
    of["s_since_in"][:] = age_s
    of["pass_through_1d"][:] = (of["out_sum_1d_minor"] + amount) / (of["in_sum_1d_minor"] + 1)
    of["amount_to_last_in"][:] = amount / saved
    of["last_in_share"][:] = saved / (of["available_minor"] + 1)
    of["last_in_to_usual_in"][:] = of["amount_to_usual_in"] * saved / amount
    of["rested_to_usual"][:] = of["amount_to_usual"] * np.maximum(0, 1 - of["in_sum_1d_minor"] / amount)
    history.features[chosen] = rows
