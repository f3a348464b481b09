"""How the shipped model is made: from a grown town and a new operator's first weeks, and then tried in another town."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np

from fraud.card import Card, write_card
from fraud.fitting import Budget
from fraud.model import load_model
from fraud.simulate import DAY_NS, History, simulate
from fraud.simulate.replay import joined
from fraud.simulate.town import CUSTOMERS_MIN, DAYS_MIN
from fraud.train import WARM_UP, Echo, train
from fraud.trial import Trial

BUDGET = Budget(trees_max=600, seeds=1, settings=((6, 0.11, 6.0, 0.7),), threads=1)
FRAUD_SHARE = 0.001
TRIAL_CUSTOMERS_MAX = 40_000
TRIAL_SEED_STEP = 1_000


def two_towns(customers: int, days: int, seed: int) -> History:
    """The new operator's weeks are laid into the days that are learned from."""
    grown = simulate(customers, days, seed)
    new = simulate(max(CUSTOMERS_MIN, customers // 5), max(DAYS_MIN, days // 3), seed + 1, is_new=True)
    accounts = max(grown.payers.max(), grown.payees.max())
    new = replace(
        new, times_ns=new.times_ns + int((days * WARM_UP + 1) * DAY_NS), payers=new.payers + accounts,
        payees=new.payees + accounts, cases=np.where(new.cases > 0, new.cases + grown.cases.max(), 0),
    )  # fmt: skip
    both = joined([grown, new])
    return both.only(np.argsort(both.times_ns, kind="stable"))


def make(customers: int, days: int, seed: int, output: Path, budget: Budget, echo: Echo, *, allow_leaky: bool) -> Card:
    """Raises DataError (a ValueError)."""
    source = {"source": "fraud/simulate", "customers": customers, "days": days, "seed": seed}
    card = train(
        two_towns(customers, days, seed),
        source,
        seed,
        output,
        budget,
        echo,
        allow_leaky=allow_leaky,
        fraud_share=FRAUD_SHARE,
    )
    echo("trying it in another town")
    trial = Trial(min(customers, TRIAL_CUSTOMERS_MAX), seed + TRIAL_SEED_STEP)
    card["trial"] = trial.whole(load_model(output), with_curve=True)
    write_card(card, output)
    return card
