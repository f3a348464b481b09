"""Reads the balances and the savers' choices as they were at a midnight, however late the daily run is."""

from __future__ import annotations

import asyncio

import numpy as np

from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.records import OutcomeFlag
from node.ledger.statuses import TransferCode
from node.products.savings.choices import CHOICES, Choices
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.postings import postings_of

_OF_THE_RUN = [TransferCode.INTEREST, TransferCode.WITHHOLDING_TAX, TransferCode.SAVINGS_RELEASED]
_NOT_APPLIED = 0xFFFF | int(OutcomeFlag.DUPLICATE) << 16  # the bits of an outcome that mean refused or duplicate
_STEP_BYTES = 1 << 20


class DayEnd:
    """Undoes the money that has moved since a midnight, by following the log.

    The run's own postings for earlier days stay. They would have been made before this midnight without
    downtime, so downtime changes nobody's interest.
    """

    def __init__(self, store: LedgerStore, midnight_ns: int, day: int) -> None:
        self._day, self._midnight_ns = day, midnight_ns
        self._store, self._read_to = store, store.position_at(midnight_ns) - 1
        self._gained_minor = np.zeros(store.accounts_total + 1, np.int64)  # by account

    async def read(self, accounts: Int64s) -> tuple[Int64s, Int64s]:
        """Return the accounts' present rows, and their balances at the midnight."""
        store, numbers = self._store, accounts.tolist()
        while True:
            position, rows = store.applied_position, store.applied_table(numbers)
            if position == store.applied_position:
                break
            await asyncio.sleep(0)
        while store.stored_from(self._read_to + 1) <= position:
            self._follow(position)
            await asyncio.sleep(0)
        return rows, rows[:, Column.CREDITS_POSTED] - rows[:, Column.DEBITS_POSTED] - self._gained_minor[accounts]

    def choices(self, wallets: Int64s) -> dict[int, Choices]:
        """Return the choices that were in force just before the midnight, for the wallets that had made any."""
        found = {}
        for wallet in wallets.tolist():
            then = CHOICES.newest(self._store, wallet)
            while then is not None and then.timestamp_ns >= self._midnight_ns:
                then = CHOICES.at(self._store, wallet, then.version - 1) if then.version > 1 else None
            if then is not None:
                found[wallet] = then.value
        return found

    def _follow(self, last: int) -> None:
        for batch in self._store.export(self._store.stored_from(self._read_to + 1), last, _STEP_BYTES):
            if len(batch.outcomes):
                self._add(*postings_of(batch, self._store.first_seen)[:, :3].T)
                transfers = open_batch(batch).entry.transfers
                # A customer's own move has the same code as a release, but no day as its reference.
                own = np.isin(transfers["code"], _OF_THE_RUN) & (transfers["reference"] != 0)
                own &= (transfers["reference"] < self._day) & (batch.outcomes[:, 0] & _NOT_APPLIED == 0)
                self._add(*(transfers[name][own] for name in ("credit_account", "debit_account", "amount_minor")))
            self._read_to = batch.position  # Last, so that no later page skips an entry that could not be read.

    def _add(self, debited: Int64s, credited: Int64s, amounts_minor: Int64s) -> None:
        for accounts, sign in (debited, -1), (credited, 1):
            is_known = accounts < len(self._gained_minor)
            np.add.at(self._gained_minor, accounts[is_known].astype(np.int64), sign * amounts_minor[is_known])
