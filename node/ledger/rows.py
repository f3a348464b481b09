"""The table of account rows. Only rows that were changed and are not stored yet take the process's own memory, in the
pool; the others are read where they are stored, on the shelf. Where a row is changes no result.

Every account has 40 bytes besides: its place in the pool, and a head (row_kernels.py). So sums over all accounts read
no stored row, and a row that comes from the shelf is compared with the digest that it had when it left the pool.

One thread changes the table; others read copies of rows (row_reader.py).
"""

from __future__ import annotations

from typing import NoReturn, Protocol

import numpy as np
import numpy.typing as npt

from node.ledger import row_kernels
from node.ledger.columns import CHANGED, COLUMN_COUNT, RowMark
from node.ledger.commands import ACCOUNTS_MAX
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.row_memory import give_back, mapped, reserved
from node.ledger.state_digest import rehash_rows

ROWS_MAX = ACCOUNTS_MAX + 1
ASKED_FOR_FROM = 32  # rows; fewer wait for the disk one after the other
LARGE_FROM = 1_000_000  # accounts; rows of so many may well be on the disk alone, so even one is asked for
Int32s = npt.NDArray[np.int32]
_NOT_STORED = int(RowMark.NOT_STORED)


class Shelf(Protocol):
    """Where stored rows can be read in the address space: node/storage/books/row_shelf.py."""

    chunk_rows: int
    addresses: Int64s  # of the first row of each chunk

    def ask_for(self, places: Int32s, numbers: Int64s) -> None:
        """Those of these accounts that have no place in the pool are about to be read."""
        ...

    def complain(self, number: int) -> NoReturn:
        """This account's row is not there as it should be."""
        ...


class _NoShelf:
    """Of a table whose rows never leave the pool."""

    chunk_rows = ROWS_MAX
    addresses: Int64s = np.zeros(1, dtype=np.int64)

    def ask_for(self, places: Int32s, numbers: Int64s) -> None: ...

    def complain(self, number: int) -> NoReturn:
        raise BrokenHistoryError(f"the row of account {number} is nowhere")


class Rows:
    def __init__(self, shelf: Shelf | None = None) -> None:
        self.shelf: Shelf = shelf or _NoShelf()
        self._memory, self.pool = mapped((ROWS_MAX, COLUMN_COUNT), np.int64)
        rows_max = len(self.pool)
        self.marks: npt.NDArray[np.uint8] = reserved((rows_max,), np.uint8)  # RowMark of each place
        self.owners: Int32s = reserved((rows_max,), np.int32)  # the account at each place
        self.heads: Int64s = reserved((rows_max, row_kernels.HEAD_FIELDS), np.int64)
        self.sorts: Int32s = reserved((rows_max,), np.int32)
        self._places: Int32s = reserved((rows_max,), np.int32)
        self._rows_max = min(len(self.marks), len(self.owners), len(self.heads), len(self.sorts), len(self._places))
        self.places = self._places[:1]  # its length tells the kernels which accounts exist
        self.used = 1  # places; the first is that of row 0, which is all zeros
        self.marks[0] = RowMark.NOT_HASHED
        self.digests_sum = 0
        self._used_most = 1  # since memory was last given back

    @property
    def accounts_total(self) -> int:
        return len(self.places) - 1

    @property
    def held(self) -> int:
        """How many rows are in the pool."""
        return self.used - 1

    def _check_room(self, rows: int) -> None:
        if rows > self._rows_max:
            raise MemoryError(f"{rows} account rows, where the system gives address space for {self._rows_max}")

    # --- changes ---------------------------------------------------------------------------------------------------

    def add(self) -> int:
        """A row of zeros for the next account; returns its number."""
        number, at = len(self.places), self.used
        self._check_room(number + 1)
        self.pool[at], self.owners[at], self.marks[at], self._places[number] = 0, number, CHANGED, at
        self.used += 1
        self.places = self._places[: number + 1]
        return number

    def ask_for(self, numbers: Int64s) -> None:
        """From any thread, before these rows are read."""
        if len(numbers) >= ASKED_FOR_FROM or len(self.places) > LARGE_FROM:
            self.shelf.ask_for(self.places, numbers)

    def hold(self, numbers: Int64s) -> None:
        """Bring the rows of these accounts into the pool, before a kernel looks for them there. Numbers that are no
        accounts are passed over."""
        shelf = self.shelf
        self.ask_for(numbers)
        self.used, missing = row_kernels.hold_rows(
            self.pool, self.places, self.owners, self.marks, self.heads, shelf.addresses, shelf.chunk_rows, numbers,
            self.used,
        )  # fmt: skip
        if missing:
            shelf.complain(missing)

    def held_places(self, numbers: Int64s) -> Int64s:
        """As `hold`, and where each is then; 0 = it is no account."""
        self.hold(numbers)
        places: Int64s = np.empty_like(numbers)
        row_kernels.places_of(self.places, numbers, places)
        return places

    def row(self, number: int) -> Int64s:
        """The row itself, which stays where it is until the next `drop_stored`. Whoever changes it calls `touch`."""
        row: Int64s = self.pool[self._held_place(number)]
        return row

    def touch(self, number: int) -> None:
        self.marks[self._held_place(number)] = CHANGED

    def _held_place(self, number: int) -> int:
        if not self.places.item(number):
            self.hold(np.array([number], dtype=np.int64))
        return self.places.item(number)

    def check_all_were_held(self) -> None:
        """A change to a row that nobody brought into the pool has gone to place 0 instead, and would be lost."""
        if self.marks.item(0) & _NOT_STORED:
            raise BrokenHistoryError("an account's row was changed while it was not in memory")

    def rehash(self, first: int, end: int) -> None:
        """Bring `digests_sum` up to date with the rows at these places."""
        self.digests_sum += int(rehash_rows(self.pool, self.marks, self.owners, first, end, self.heads))

    # --- to the shelf and from it ----------------------------------------------------------------------------------

    def add_shelved(self, rows: Int64s, first: int) -> None:
        """At a start: the next accounts are those of these stored rows, of which the first has this number."""
        self._check_room(first + len(rows))
        self.digests_sum += int(row_kernels.note_shelved(rows, first, self.heads, self.sorts))
        self.places = self._places[: first + len(rows)]

    def changed_by_chunk(self, chunk_rows: int) -> Int32s:
        """How many rows of each chunk are not stored as they are now."""
        counts = np.zeros(-(-len(self.places) // chunk_rows), dtype=np.int32)
        row_kernels.count_changed(self.owners, self.marks, self.used, chunk_rows, counts)
        return counts

    def take_changed(self, chunks: Int64s, chunk_rows: int) -> tuple[Int64s, Int64s]:
        """Numbers and copies of the changed rows of these chunks, in their order. From now on they count as stored: the
        caller must have them on the shelf before the next `drop_stored`."""
        numbers: Int64s = np.empty(min(len(chunks) * chunk_rows, self.used), dtype=np.int64)
        numbers = numbers[: row_kernels.take_changed(self.places, self.marks, chunks, chunk_rows, numbers)]
        return numbers, self.pool.take(self.places[numbers], axis=0)

    def drop_stored(self) -> None:
        """Memory is kept for as many rows as there were just now, since as many will probably come again."""
        if self.used < self._used_most:
            give_back(self._memory, self.used * row_kernels.ROW_BYTES)
        self._used_most = self.used
        self.used, difference = row_kernels.drop_stored(
            self.pool, self.places, self.owners, self.marks, self.heads, self.sorts, self.used
        )
        self.digests_sum += difference
