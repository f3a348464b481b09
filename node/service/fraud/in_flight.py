"""Tracks the payments and raw transfers that have been sent for scoring but not yet applied.

The features of later payments must include them. Use this only on the service's event loop.
"""

from __future__ import annotations

import itertools

import numpy as np

from node.ledger.overlay import FIELDS, Payments

_NONE: Payments = np.zeros((0, FIELDS), dtype=np.int64)


class InFlight:
    def __init__(self) -> None:
        self._parts: dict[int, Payments] = {}
        self._keys = itertools.count(1)

    def add(self, payments: Payments) -> int:
        """Add payments, and return the key with which to remove them once they are applied or have certainly failed."""
        key = next(self._keys)
        self._parts[key] = payments
        return key

    def remove(self, key: int) -> None:
        del self._parts[key]

    def rows(self) -> Payments:
        """Return all in-flight payments in scoring order, as an int64 array of shape (n, FIELDS)."""
        return np.concatenate([*self._parts.values()]) if self._parts else _NONE
