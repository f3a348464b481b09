"""Generates packed transfers for a load, in NumPy blocks, at well under a microsecond each.

IDs are new and increasing, and the two accounts are random and different. Transfers that will be scored for fraud have
small amounts in whole shillings: every account is minutes old and pays several times a second, so a good model would
hold most larger amounts. population.py sends realistic amounts.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client.records import TRANSFER, Records
from kibubu_shared.admin.vocabulary import CODE_BENCH, CODE_PRINCIPAL, LEDGER_KES

BLOCK_TRANSFERS = 4_096  # Transfers built at a time, unless one batch is larger.
AMOUNT_MINOR = 1
PEOPLES_MEDIAN_MINOR = 1_500  # KES 15
PEOPLES_SPREAD = 0.6  # standard deviation of the logarithm
PEOPLES_MINOR_MAX = 1_000_000


class TransferFeed:
    """An endless source of packed transfer batches. Raises ValueError if there are fewer than two accounts."""

    def __init__(
        self, accounts: list[int], batch: int, *, seed: int = 1, ids: IdSource | None = None, scored: bool = False,
        pack: Callable[[Records], bytes] = np.ndarray.tobytes,
    ) -> None:  # fmt: skip
        """Create the feed. `pack` can convert the records into another database's format, of the same size."""
        if len(accounts) < 2:
            raise ValueError(f"accounts: at least two, is {len(accounts)}")
        self._accounts = np.array(accounts, dtype=np.uint64)
        self._rng = np.random.default_rng(seed)
        self._pack = pack
        self._ids = ids or IdSource()
        self._bytes = batch * TRANSFER.itemsize
        count = batch * max(1, BLOCK_TRANSFERS // batch)
        code = CODE_PRINCIPAL if scored else CODE_BENCH
        self._form = template(count, amount_minor=AMOUNT_MINOR, ledger=LEDGER_KES, code=code)
        if scored:
            shillings = self._rng.lognormal(np.log(PEOPLES_MEDIAN_MINOR / 100), PEOPLES_SPREAD, count)
            self._form["amount_minor"] = np.clip(np.ceil(shillings) * 100, 100, PEOPLES_MINOR_MAX)
        self._block = b""
        self._at = 0

    def take(self) -> bytes:
        """Return the next batch."""
        if self._at >= len(self._block):
            self._block, self._at = self._pack(self._next_block()), 0
        at = self._at
        self._at = end = at + self._bytes
        return self._block[at:end]

    def _next_block(self) -> Records:
        count, many = len(self._form), len(self._accounts)
        at = self._rng.integers(0, many, count)
        other = (at + self._rng.integers(1, many, count)) % many
        return fresh_batch(self._form, self._ids, self._accounts[at], self._accounts[other])
