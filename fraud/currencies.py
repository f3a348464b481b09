"""Scales a currency's features and costs to KES, in which models are trained, so that one model serves all."""

from __future__ import annotations

import math
from dataclasses import replace

import numpy as np
import numpy.typing as npt

from kibubu_client.default_amounts import KES_REFERENCE_MINOR
from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_costs import Costs

_AMOUNTS = [at for at, name in enumerate(FEATURE_NAMES) if name.endswith("_minor")]
_AMOUNT, _IS_ROUND = FEATURE_NAMES.index("amount_minor"), FEATURE_NAMES.index("amount_is_round")


def rows_in_kes(rows: npt.NDArray[np.float32], reference_minor: int) -> npt.NDArray[np.float32]:
    """Return the rows with scaled amounts. A round amount is a multiple of the power of ten nearest to KES 100."""
    if reference_minor == KES_REFERENCE_MINOR:
        return rows
    scaled = rows.copy()
    scaled[:, _AMOUNTS] = rows[:, _AMOUNTS].astype(np.float64) * KES_REFERENCE_MINOR / reference_minor
    scaled[:, _IS_ROUND] = rows[:, _AMOUNT] % 10.0 ** round(math.log10(reference_minor / 10)) == 0
    return scaled


def costs_in_kes(costs: Costs, reference_minor: int) -> Costs:
    names = (name for name in Costs.__dataclass_fields__ if name.endswith("_minor"))
    return replace(costs, **{name: getattr(costs, name) * KES_REFERENCE_MINOR / reference_minor for name in names})
