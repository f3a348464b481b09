"""Builds the protection model, which learns from thieves who adapt to the rules.

It is calibrated and evaluated on the same days as the standard model, so the two cards can be compared.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain, pairwise
from pathlib import Path

import numpy as np

from fraud import shipped
from fraud.card import Card
from fraud.evaluate import Floats
from fraud.fitting import Budget, Fitted, fit, log_odds
from fraud.friction import feature
from fraud.recovery.behaviour import CRIMES, SCAM
from fraud.recovery.examples import add_savings_withdrawals, one_population
from fraud.simulate import SimulatedHistory, Typology, simulate
from fraud.simulate.population import CUSTOMERS_MIN
from fraud.simulate.replay import joined
from fraud.stakes import Stakes
from fraud.train import Echo, train
from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_costs import Costs

BUDGET = replace(shipped.BUDGET, settings=((6, 0.15, 20.0, 0.3),))
POPULATIONS, SEED_STEP = 28, 1_994  # With the default seed they begin at 2001, apart from the trial's.
STAKES = Stakes(harm_minor=500_00, inside_share=0.3)
# Tuned on the trial's tuning seeds. With equal leaks, a challenge replaces a hold wherever a challenge is useful.
# The amounts are the defaults, because only those are scaled to each currency in a thresholds document.
COSTS = Costs(hold_leaks_share=0.03, challenge_leaks_share=0.03, challenge_from=0.002, alert_from=0.13)
FRAUD_SHARE = 1 / 930
_HONEST_ROWS, _FRAUD_ROWS = 9_000, 1_800  # sampled from each simulated month
_FRAUD_WEIGHT, _SCRIPTED_WEIGHT = 0.3, 1.0
_WEIGHTS = {Typology.MULE: 0.25} | {Typology[name.upper()]: 3.0 for name, one in CRIMES.items() if one.group == SCAM}


def make(customers: int, days: int, seed: int, output: Path, echo: Echo) -> Card:
    """Train the model on populations of a quarter of `customers` each, write it to `output`, and return its card."""
    size, first = max(CUSTOMERS_MIN, customers // 4), seed + SEED_STEP
    rng, seeds, few = np.random.default_rng(seed), range(first, first + POPULATIONS), POPULATIONS // 4
    early = list(_months(size, seeds[:few], rng, echo))
    pilot = _fit(early, None, replace(BUDGET, trees_max=BUDGET.trees_max // 2), rng, echo)
    launch = shipped.weighted(simulate(size, 20, first - 1, is_new=True))
    months = chain(early, _months(size, seeds[few:], rng, echo), (launch.only(launch.fraud == one) for one in (0, 1)))
    fitted = _fit(months, pilot, BUDGET, rng, echo)
    source = {"source": "fraud/simulate", "customers": customers, "days": days, "seed": seed}
    return train(
        shipped.weighted(shipped.two_populations(customers, days, seed)),
        source | {"adaptive": {"customers": size, "first_seed": first, "populations": POPULATIONS}}, seed, output,
        BUDGET, echo, fraud_share=FRAUD_SHARE, stakes=STAKES, fitted=fitted, costs=COSTS,
    )  # fmt: skip


def _months(customers: int, seeds: range, rng: np.random.Generator, echo: Echo) -> Iterator[SimulatedHistory]:
    """Yield weighted histories, each of which is either all honest or all fraudulent."""
    for seed in seeds:
        echo(f"simulating population {seed}")
        honest, scripted, adaptive = one_population(customers, seed)
        scripted = replace(scripted, weights=scripted.row_weights * _SCRIPTED_WEIGHT)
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
