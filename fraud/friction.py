"""Measures how often the fraud check interrupts honest customers, by customer group.

It counts customers as well as payments, and challenges as well as holds, because a customer remembers even one
interruption.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.simulate import DAY_NS, SimulatedHistory
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES

MONTH_DAYS = 30
SELDOM_A_WEEK_MAX = 2
EVERYBODY, AFTER_RESET = "all customers", "in the day after a PIN reset"

Mask = npt.NDArray[np.bool_]
FrictionByGroup = dict[str, dict[str, float]]  # the figures of each customer group


def feature(history: SimulatedHistory, name: str) -> npt.NDArray[np.float32]:
    return history.features[:, FEATURE_NAMES.index(name)]


def by_group(history: SimulatedHistory, honest: Mask, held: Mask, challenged: Mask, days: float) -> FrictionByGroup:
    """Return each group's shares of challenged and held payers and payments in the history's last `days`.

    `held` includes refusals. A payment may be both challenged and held.
    """
    honest = honest & (history.times_ns >= history.times_ns[-1] - int(days * DAY_NS))
    kinds = feature(history, "payer_kind")
    customers = honest & (kinds == AccountKind.CUSTOMER)
    payments = np.bincount(history.payers, customers)[history.payers]
    is_seldom = payments <= SELDOM_A_WEEK_MAX * days / 7
    groups = {
        EVERYBODY: customers,
        "who pay twice a week or less": customers & is_seldom,
        "who pay more often": customers & ~is_seldom,
        "in their first month": customers & (feature(history, "payer_age_h") < MONTH_DAYS * 24),
        AFTER_RESET: customers & (feature(history, "pin_reset_age_h") < 24),
        "shops that pay out": honest & (kinds == AccountKind.TILL),
    }
    return {
        name: _of(history.payers[rows], held[rows], challenged[rows]) for name, rows in groups.items() if rows.any()
    }


def _of(payers: npt.NDArray[Any], held: Mask, challenged: Mask) -> dict[str, float]:
    count = len(np.unique(payers))
    return {
        "payers": count,
        "payers_met_share": len(np.unique(payers[held | challenged])) / count,
        "payers_held_share": len(np.unique(payers[held])) / count,
        "payments": len(payers),
        "payments_challenged_share": float(challenged.mean()),
        "payments_held_share": float(held.mean()),
    }


def rows_of(burden: FrictionByGroup, days: float) -> list[list[str]]:
    """Format the groups' figures as a table, header first."""
    shares = ("payers_met_share", "payers_held_share", "payments_challenged_share", "payments_held_share")
    titles = ("held or challenged", "held", "payments challenged", "payments held")
    rows = ([name, f"{group['payers']:,}", *(f"{group[key]:.2%}" for key in shares)] for name, group in burden.items())
    return [[f"honest payers, {days:.3g} days", "number", *titles], *rows]
