"""Works out what a payment puts at stake if it is fraud, and scales a currency's features and costs to KES.

A model's decision weighs the stakes against the cost of a stop. Models are trained in KES, so one model serves all
currencies.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from kibubu_client.default_amounts import KES_REFERENCE_MINOR
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES, NEVER_S
from node.ledger.fraud_costs import Costs

_AMOUNT, _PAYEE_KIND, _PAYEE_AGE = map(FEATURE_NAMES.index, ("amount_minor", "payee_kind", "payee_age_h"))
_AMOUNTS = [at for at, name in enumerate(FEATURE_NAMES) if name.endswith("_minor")]
_IS_ROUND = FEATURE_NAMES.index("amount_is_round")
_OUTSIDE_AGE_H = np.float32(NEVER_S / 3_600)
_CUSTOMER, _TILL, _PAYBILL = map(int, (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL))


class Stakes(NamedTuple):
    """The fields of a model card that turn an amount into a stake.

    Only `inside_share` of the stake counts for a payment to a wallet, a till or a paybill. That money can still be held
    or reversed, and it meets the fraud check again when it leaves.
    """

    harm_minor: float = 0.0  # what a fraud costs its victim besides the amount
    inside_share: float = 1.0

    def of(self, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
        stakes_minor = rows[:, _AMOUNT] + np.float32(self.harm_minor)
        if self.inside_share < 1:
            kinds = rows[:, _PAYEE_KIND]
            stays = ((kinds == _CUSTOMER) | (kinds == _TILL) | (kinds == _PAYBILL)) & ~is_outside(rows)
            stakes_minor[stays] *= self.inside_share
        return stakes_minor


PLAIN = Stakes()  # the amount alone


def is_outside(rows: npt.NDArray[np.float32]) -> npt.NDArray[np.bool_]:
    """Return which payments go to a bank, a biller or another wallet. Only the payee's age tells them from others."""
    return np.asarray(rows[:, _PAYEE_AGE] == _OUTSIDE_AGE_H)


def stakes_in(card: Mapping[str, Any]) -> Stakes:
    return Stakes(**{name: card[name] for name in Stakes._fields if name in card})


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
