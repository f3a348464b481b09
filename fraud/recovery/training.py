"""Builds the protection model, which learns from the simulated payments of thieves who adapt to the rules.

It is calibrated and evaluated on the same days as the standard model, so the two cards can be compared.

The trial has regularities that real life lacks, and the model must not learn them. Here each thief has a pace and a
size of payment of their own, and honest customers withdraw savings before a payment as often as thieves do.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, pairwise
from pathlib import Path

import numpy as np

from fraud import shipped
from fraud.card import Card
from fraud.evaluate import Floats
from fraud.fitting import Budget, Echo, Fitted, fit, log_odds
from fraud.friction import feature
from fraud.recovery.behaviour import CRIMES, SCAM, TACTICS, Behaviour
from fraud.recovery.defences import Controls
from fraud.recovery.measure import HonestMonth
from fraud.recovery.thieves import Thief, ThievesMonth, Way
from fraud.shipped import weighted
from fraud.simulate import ledger
from fraud.simulate import population as p
from fraud.simulate.check import Row
from fraud.simulate.incident import Actor, Result
from fraud.simulate.incident_plans import IncidentPlan
from fraud.simulate.population import CUSTOMERS_MIN, Typology
from fraud.simulate.replay import SimulatedHistory, joined, simulate
from fraud.stakes import Stakes
from fraud.train import train
from fraud.trial import Stage
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_costs import Costs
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
BUDGET = replace(shipped.BUDGET, settings=((6, 0.15, 20.0, 0.3),))
POPULATIONS, SEED_STEP = 28, 1_994  # With the default seed they begin at 2001, apart from the trial's.
STAKES = Stakes(harm_minor=500_00, inside_share=0.3)
# Tuned on the trial's tuning seeds. With equal leaks, a challenge replaces a hold wherever a challenge is useful.
# The amounts are the defaults, because only those are scaled to each currency in a thresholds document.
COSTS = Costs(hold_leaks_share=0.03, challenge_leaks_share=0.03, challenge_from=0.002, alert_from=0.13)
FRAUD_SHARE = 1 / 930
_HONEST_ROWS, _FRAUD_ROWS = 9_000, 1_800  # sampled from each simulated month
_FRAUD_WEIGHT = 0.3
_WEIGHTS = {Typology.MULE: 0.25} | {Typology[name.upper()]: 3.0 for name, one in CRIMES.items() if one.group == SCAM}


class PassiveControls(Controls):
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
        return self.history(with_known=False)

    def send(self, thief: Thief, actor: Actor, payer: int, way: Way, amount_minor: int) -> tuple[Result, Obstacles]:
        first, outcome = self._made, super().send(thief, actor, payer, way, amount_minor)
        self._payments[first : self._made, p.CASE] = thief.case
        return outcome


def one_population(customers: int, seed: int) -> tuple[SimulatedHistory, SimulatedHistory, list[SimulatedHistory]]:
    """Return a month of honest payments, the frauds of the plain scripts, and those of adaptive thieves."""
    stage = Stage.established(customers, seed)
    plain, *others = (stage.plan() for _ in range(1 + THIEVES_MONTHS))
    honest = HonestMonth(stage, seed, _BEHAVIOUR, PassiveControls(stage)).history(with_known=False)
    to_own_bank = stage.events[(stage.events[:, p.KIND] == p.BANK) & (stage.events[:, p.DESTINATION] == p.OWN)]
    scripted = stage.replay(plain).history(with_known=False)
    return (
        replace(honest, weights=np.where(np.isin(honest.times_ns, to_own_bank[:, p.TIME]), OWN_BANK_WEIGHT, 1)),
        weighted(scripted.only(scripted.typology > 0)),
        [RecordedMonth(stage, seed, _BEHAVIOUR, PassiveControls(stage)).record(plans) for plans in others],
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


def make(customers: int, days: int, seed: int, output: Path, echo: Echo) -> Card:
    """Train the model on populations of a quarter of `customers` each, write it to `output`, and return its card."""
    size, first = max(CUSTOMERS_MIN, customers // 4), seed + SEED_STEP
    rng, seeds, few = np.random.default_rng(seed), range(first, first + POPULATIONS), POPULATIONS // 4
    early = list(_months(size, seeds[:few], rng, echo))
    pilot = _fit(early, None, replace(BUDGET, trees_max=BUDGET.trees_max // 2), rng, echo)
    launch = weighted(simulate(size, 20, first - 1, is_new=True))
    months = chain(early, _months(size, seeds[few:], rng, echo), (launch.only(launch.fraud == one) for one in (0, 1)))
    fitted = _fit(months, pilot, BUDGET, rng, echo)
    source = {"source": "fraud/simulate", "customers": customers, "days": days, "seed": seed}
    return train(
        weighted(shipped.two_populations(customers, days, seed)),
        source | {"adaptive": {"customers": size, "first_seed": first, "populations": POPULATIONS}}, seed, output,
        BUDGET, echo, fraud_share=FRAUD_SHARE, stakes=STAKES, fitted=fitted, costs=COSTS,
    )  # fmt: skip


def _months(customers: int, seeds: range, rng: np.random.Generator, echo: Echo) -> Iterator[SimulatedHistory]:
    """Yield weighted histories, each of which is either all honest or all fraudulent."""
    for seed in seeds:
        echo(f"simulating population {seed}")
        honest, scripted, adaptive = one_population(customers, seed)
        for history in (honest, scripted, *(replace(one, weights=_worth(one)) for one in adaptive)):
            add_savings_withdrawals(history, rng)
            yield history


def _worth(thefts: SimulatedHistory) -> Floats:
    """Return what stopping each payment saves, as a multiple of its stake.

    A stop also prevents the later payments, but these would often be stopped anyway, or never be reached.
    """
    runs = defaultdict(list)
    for row, key in enumerate(zip(thefts.cases.tolist(), thefts.payers.tolist(), strict=True)):
        runs[key].append(row)
    saved_minor = thefts.amounts_minor.astype(np.float64)
    passes = np.where(feature(thefts, "amount_to_usual") < 1, 0.95, 0.7)
    for rows in runs.values():
        for later, row in pairwise(reversed(rows)):
            saved_minor[row] += saved_minor[later] * passes[later] / 2
        saved_minor[rows[1:]] *= np.maximum(0.35, np.cumprod(passes[rows[:-1]]))
    weights = np.array([_WEIGHTS.get(kind, 1.0) for kind in Typology])[thefts.typology]
    return np.asarray(weights * np.minimum(saved_minor / (thefts.amounts_minor + STAKES.harm_minor), 4))


def _fit(
    months: Iterable[SimulatedHistory], pilot: Fitted | None, budget: Budget, rng: np.random.Generator, echo: Echo
) -> Fitted:
    parts = [_sample(one, pilot, rng) for one in months]
    rows, weights = joined(parts), np.concatenate([one.row_weights for one in parts])
    feature(rows, "payer_stops")[:] = 0  # STOP_LOG_ODDS accounts for them.
    return fit(rows.features, rows.fraud, weights, rows.times_ns, FEATURE_NAMES, 0, budget, echo)


def _sample(month: SimulatedHistory, pilot: Fitted | None, rng: np.random.Generator) -> SimulatedHistory:
    """Keep mostly large payments and those that resemble fraud, weighted to stand for the others."""
    weights = month.row_weights * np.minimum((month.amounts_minor + STAKES.harm_minor) / 2_000_00, 40) ** 0.8
    if month.fraud.any():
        count, chances, weights = _FRAUD_ROWS, weights, weights * _FRAUD_WEIGHT
    elif pilot:
        count, chances = _HONEST_ROWS, weights * np.exp(log_odds(pilot.classifier, month.features)).clip(0.002, 0.2)
    else:
        count, chances = 2 * _HONEST_ROWS, weights * feature(month, "amount_to_usual").clip(0.5, 8)
    for _ in range(4):  # Each round shares out what the cap has cut off.
        chances = np.minimum(1, chances * count / chances.sum())
    return replace(month, weights=weights / chances).only(rng.random(len(chances)) < chances)
