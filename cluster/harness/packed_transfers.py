"""Builds batches of packed transfers with NumPy, for the load generators."""

from __future__ import annotations

import secrets
import threading
import time

import numpy as np
import numpy.typing as npt

from kibubu_client.records import TRANSFER, Records
from kibubu_shared.admin.vocabulary import CODE_ISSUE, LEDGER_KES

_MILLISECONDS_SHIFT = 16  # A ULID's high word is 48 bits of milliseconds and then 16 other bits.


class IdSource:
    """Generates unique, time-ordered IDs from the clock, a random mark of this generator, and a counter."""

    def __init__(self) -> None:
        self._mark = secrets.randbits(16)
        self._low = secrets.randbits(31) << 32  # Leaves space for four billion IDs.
        self._lock = threading.Lock()

    def take(self, count: int) -> tuple[int, npt.NDArray[np.uint64]]:
        """Return the shared high word and the low words of the next `count` IDs."""
        with self._lock:
            low = self._low
            self._low += count
        high = (time.time_ns() // 1_000_000) << _MILLISECONDS_SHIFT | self._mark
        return high, np.arange(low, low + count, dtype=np.uint64)


def fresh_batch(
    template: Records, ids: IdSource, debit: npt.NDArray[np.uint64], credit: npt.NDArray[np.uint64]
) -> Records:
    """Return a copy of the template with new IDs and the given accounts."""
    batch = template.copy()
    high, low = ids.take(len(batch))
    batch["id_hi"] = high
    batch["id_lo"] = low
    batch["debit_account"] = debit
    batch["credit_account"] = credit
    return batch


def template(count: int, *, amount_minor: int, ledger: int, code: int) -> Records:
    records = np.zeros(count, dtype=TRANSFER)
    records["amount_minor"] = amount_minor
    records["ledger"] = ledger
    records["code"] = code
    return records


def funding(ids: IdSource, issuance: int, accounts: npt.ArrayLike, amount_minor: int) -> Records:
    """Return the transfers that issue the same amount of KES to each account."""
    credit = np.asarray(accounts, np.uint64)
    form = template(len(credit), amount_minor=amount_minor, ledger=LEDGER_KES, code=CODE_ISSUE)
    return fresh_batch(form, ids, np.full(len(credit), issuance, np.uint64), credit)
