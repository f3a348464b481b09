"""Holds the active pending transfers, indexed by ID, age, payer, code and expiry.

No operation visits transfers other than those that it returns or changes, apart from a few neighbours in an index. The
transfer kernel works on a small cache, the pending table, which also holds recently ended transfers.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from node.ledger import pending_kernels as kernels
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.layout import P_DEBIT, PENDING_FIELDS
from node.ledger.pending_kernels import ID_WORDS
from node.ledger.records import BATCH_TRANSFERS_MAX
from node.ledger.rows import ROWS_MAX, Int32s, reserved_memory
from node.ledger.tables import PENDING_TABLE_MIN

SLOTS_MAX = 1 << 28  # They would fill 33 GiB, but only used slots take memory.


class PendingTransfers:
    """The active pending transfers. Only `next_expiry_ns` may be read without the lock under which entries are applied.

    A record is a transfer's two ID words followed by its row (see layout.py). All results are copies, because
    slots are reused.
    """

    def __init__(self) -> None:
        self._records: Int64s = reserved_memory((SLOTS_MAX, kernels.RECORD_WORDS), np.int64, huge_pages=False)
        self._links: Int32s = reserved_memory((SLOTS_MAX, kernels.LINK_FIELDS), np.int32, huge_pages=False)
        self._heads: Int32s = reserved_memory((kernels.PAYER_HEADS + ROWS_MAX,), np.int32, huge_pages=False)
        self._totals: Int64s = np.zeros(kernels.TOTAL_FIELDS, np.int64)
        self._arrays = (self._records, self._links, self._heads, self._totals)
        self._found: Int64s = reserved_memory((SLOTS_MAX,), np.int64, huge_pages=False)  # scratch space for slots
        self._offsets: Int64s = np.empty(BATCH_TRANSFERS_MAX, np.int64)
        self._slots = min(len(self._records), len(self._links), len(self._found))
        self._clear_table(0)

    @property
    def next_expiry_ns(self) -> int:
        """Return the time of the earliest time-out, or 0 if there is none."""
        return self._totals.item(kernels.NEXT_EXPIRY_NS)

    def digest(self) -> bytes:
        """Return the sum of the rows' digests, which depends only on their content."""
        return self._totals.item(kernels.DIGESTS_SUM).to_bytes(8, "little", signed=True)

    def records_from(self, first_reference: int) -> Int64s:
        """Return the records from this reference on, oldest first."""
        return self._walk(int(kernels.BY_AGE), [kernels.AGE_HEAD], first_reference)

    def rows_of_payer(self, account: int) -> Int64s:
        head = kernels.PAYER_HEADS + account % (len(self._heads) - kernels.PAYER_HEADS)
        rows = self._walk(int(kernels.BY_PAYER), [head])[:, ID_WORDS:]
        return rows.compress(rows[:, P_DEBIT] == account, axis=0)  # Payers share heads if address space is limited.

    def rows_of_codes(self, codes: Iterable[int], *, timed: bool | None) -> Int64s:
        """Return the rows with these codes, where HELD_CODE stands for every transfer that the fraud check holds.

        `timed` selects only the transfers with a time-out (True) or only those without (False).
        """
        kinds = (False, True) if timed is None else (timed,)
        heads = {kernels.CODE_HEADS + 2 * code + kind for code in codes for kind in kinds}
        return self._walk(int(kernels.BY_CODE), sorted(heads))[:, ID_WORDS:]

    def _walk(self, by: int, heads: list[int], first_reference: int = 0) -> Int64s:
        found = kernels.walk(self._records, self._links, by, self._heads[heads], first_reference, self._found)
        return self._records.take(self._found[:found][::-1], axis=0)

    # --- changes ---

    def add(self, keys: tuple[int, int], fields: Int64s) -> None:
        """Add a transfer from a checkpoint. Transfers must be added in the order of their references."""
        self._check_room(1)
        kernels.add(*self._arrays, *keys, fields)

    def note_batch(self, words: Int64s, pending_at: Int64s, inserted: int) -> int:
        """Take over the transfer kernel's changes to the pending table, and return how many transfers ended."""
        if inserted:
            self._table_count += inserted
            self._check_room(inserted)
        ended: int = kernels.note_batch(*self._arrays, words, self.table_rows, pending_at)
        if ended < 0:
            raise BrokenHistoryError("a batch ended a pending transfer that is not active")
        return ended

    def remove_due(self, timestamp_ns: int) -> Int64s:
        """Remove and return the records that have timed out, by time and reference. The caller must `cache` each."""
        found = kernels.remove_due(*self._arrays, timestamp_ns, self._found)
        return self._records.take(self._found[:found], axis=0)

    def _check_room(self, more: int) -> None:
        if self._totals.item(kernels.LAST_SLOT) + more >= self._slots:
            raise MemoryError(f"there is address space for only {self._slots - 1} active pending transfers")

    # --- the pending table ---

    def reserve_table(self, more: int) -> None:
        """Make room for `more` rows, by emptying the table if it would be more than half full.

        Call this only at the start of an entry, when all ended transfers in the table can be found in the history.
        """
        if (self._table_count + more) * 2 > len(self.table_rows):
            self._clear_table(more)

    def _clear_table(self, more: int) -> None:
        capacity = max(PENDING_TABLE_MIN, 8 << more.bit_length())
        self.table_keys: Int64s = np.zeros((capacity, ID_WORDS), np.int64)
        self.table_rows: Int64s = np.zeros((capacity, PENDING_FIELDS), np.int64)
        self._table_count = 0  # at least the number of rows in use

    def cache(self, record: Int64s) -> None:
        """Put the record of a transfer that is not active into the table."""
        kernels.cache_record(self.table_keys, self.table_rows, record)
        self._table_count += 1

    def cache_named(self, words: Int64s) -> list[int]:
        """Load the active transfers that a batch names. Return the offsets of the posts and voids that found none."""
        copied, absent = kernels.cache_named(
            self._records, self._links, self._totals, words, self.table_keys, self.table_rows, self._offsets
        )
        self._table_count += copied
        offsets: list[int] = self._offsets[:absent].tolist()
        return offsets
