"""Works out what a payment puts at stake if it is fraud. A model's decision weighs this against the cost of a stop."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES, NEVER_S

_AMOUNT, _PAYEE_KIND, _PAYEE_AGE = map(FEATURE_NAMES.index, ("amount_minor", "payee_kind", "payee_age_h"))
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
