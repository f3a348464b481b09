"""Builds the shipped model: trains it on an established and a newly launched simulated population, then tests it on a
third.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np

from fraud.card import Card, write_card
from fraud.fitting import Budget, Echo
from fraud.model import SECOND, load_model
from fraud.simulate import DAY_NS, SimulatedHistory, Typology, simulate
from fraud.simulate.population import CUSTOMERS_MIN, DAYS_MIN
from fraud.simulate.replay import joined
from fraud.stakes import Stakes
from fraud.train import WARM_UP, train
from fraud.trial import Trial

BUDGET = Budget(
    trees_max=680, seeds=1, settings=((6, 0.12, 10.0, 0.4),), threads=1, leaf_steps=2, is_monotone=False,
    is_settled=True,
)  # fmt: skip
# These two were chosen together, so that under 1.5 % of honest customers are affected in 15 days. Without the harm, a
# theft of a small balance would hardly ever be worth a challenge.
FRAUD_SHARE, HARM_MINOR = 1 / 8_000, 1_000_000
# Fraud rows are weighted for training, but not in the trial. A history in which nothing is stopped overrepresents the
# later payments of a theft, which come too late to save most of the victim's money.
LATE_FROM_SHARE, LATE_WEIGHT = 0.5, 0.1  # the weight applies once this share of an incident's money is gone
WEIGHTS = {
    Typology.MULE: 0.3, Typology.TAKE_OVER: 1.5, Typology.USUAL_AGENT: 2.0, Typology.PRIMED: 0.7,
    Typology.AFTER_RESET: 0.7, Typology.SPLIT_DEPOSITS: 0.3, Typology.DIRECT_DEPOSIT: 0.3,
}  # fmt: skip
MILDER_SECOND_SHARE = 1 / 5_000  # at this fraud rate, the model of 0.2.0 affects about as many honest customers
TRIAL_CUSTOMERS_MAX = 20_000
TRIAL_SEED_STEP = 1_000


def two_populations(customers: int, days: int, seed: int) -> SimulatedHistory:
    """Simulate an established and a new operator, and merge their histories.

    The new one's falls in the training period.
    """
    grown = simulate(customers, days, seed)
    new = simulate(max(CUSTOMERS_MIN, customers // 5), max(DAYS_MIN, days // 3), seed + 1, is_new=True)
    accounts = max(grown.payers.max(), grown.payees.max())
    new = replace(
        new, times_ns=new.times_ns + int((days * WARM_UP + 1) * DAY_NS), payers=new.payers + accounts,
        payees=new.payees + accounts, cases=np.where(new.cases > 0, new.cases + grown.cases.max(), 0),
    )  # fmt: skip
    both = joined([grown, new])
    return both.only(np.argsort(both.times_ns, kind="stable"))


def weighted(history: SimulatedHistory) -> SimulatedHistory:
    weights = np.array([WEIGHTS.get(kind, 1.0) for kind in Typology])[history.typology]
    thefts = np.flatnonzero((history.typology > 0) & (history.typology != Typology.MULE))
    cases, amounts_minor = history.cases[thefts], history.amounts_minor[thefts]
    until_late_minor = LATE_FROM_SHARE * np.bincount(cases, amounts_minor)
    for row, case, amount_minor in zip(thefts, cases, amounts_minor, strict=True):
        if until_late_minor[case] <= 0:
            weights[row] *= LATE_WEIGHT
        until_late_minor[case] -= amount_minor
    return replace(history, weights=weights)


def make(customers: int, days: int, seed: int, output: Path, budget: Budget, echo: Echo, *, allow_leaky: bool) -> Card:
    """Train a model on simulated data, run its trial, write both to `output`, and return the card. Raises DataError."""
    source = {"source": "fraud/simulate", "customers": customers, "days": days, "seed": seed}
    history, stakes = weighted(two_populations(customers, days, seed)), Stakes(HARM_MINOR)
    card = train(
        history, source, seed, output, budget, echo, allow_leaky=allow_leaky, fraud_share=FRAUD_SHARE, stakes=stakes
    )
    echo("running the trial on another simulated population")
    trial = Trial(min(customers, TRIAL_CUSTOMERS_MAX), seed + TRIAL_SEED_STEP)
    card["trial"] = trial.whole(load_model(output), with_curve=True)
    second = load_model(SECOND)
    milder = replace(second.costs, fraud_share=MILDER_SECOND_SHARE)
    card["earlier_trials"] = {
        "model of 0.2.0": trial.run(second),
        f"model of 0.2.0 at 1 in {1 / MILDER_SECOND_SHARE:,.0f}": trial.run(second, milder),
    }
    write_card(card, output)
    return card
