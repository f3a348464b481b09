"""Holds the table of account rows, and gives any thread read access to it by account number.

Address space is reserved for the largest possible table. Memory is used only when a row is written.

Only rows with unstored changes use the process's own memory, in the pool. All others are read from the memory-mapped
row store. Where a row is has no effect on any result.

Each account also has 40 bytes in memory: its pool index and a head (see row_kernels.py). Sums over all accounts
therefore read no stored row, and a row read from the row store is checked against the digest that it had when it left
the pool. One thread changes the table, and other threads read copies of rows (see `RowReader`).
"""

from __future__ import annotations

import contextlib
import mmap
from collections.abc import Callable
from typing import Any, NoReturn, Protocol

import numpy as np
import numpy.typing as npt

from node.ledger import row_kernels
from node.ledger.columns import CHANGED, COLUMN_COUNT, RowMark
from node.ledger.commands import ACCOUNTS_MAX
from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.state_digest import rehash_rows

_NORESERVE = 0x4000  # from <sys/mman.h> on Linux: do not reserve swap for the mapping
_SMALL_PAGES_BYTES = 256 << 10  # a few hundred accounts
_HUGE_PAGE_BYTES = 2 << 20
_MAP_FLAGS = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | _NORESERVE

ROWS_MAX = ACCOUNTS_MAX + 1
ASKED_FOR_FROM = 32  # rows are prefetched from this many on; fewer are read one by one
LARGE_FROM = 1_000_000  # with more accounts, rows may not be in the page cache, so even one is prefetched
Int32s = npt.NDArray[np.int32]
_NOT_STORED = int(RowMark.NOT_STORED)

_ONE = (int, np.integer)
_ALL = slice(None)
_IN_BRIEF = {column: which for which, column in enumerate(row_kernels.BRIEF)}


def reserved_memory(shape: tuple[int, ...], dtype: Any, *, huge_pages: bool = True) -> npt.NDArray[Any]:
    """Return a zeroed, lazily allocated array. If the system refuses the size, halve the rows until it accepts.

    A table in such an array never moves and is never copied. It uses huge pages where the system offers them, because
    random access to millions of rows would otherwise miss the TLB. The first rows use ordinary pages, so that a small
    ledger does not wait for megabytes to be zeroed at every start. Turn `huge_pages` off for a sparse table.
    """
    return _mapped_memory(shape, dtype, huge_pages=huge_pages)[1]


def _give_back_memory(memory: mmap.mmap, kept_bytes: int) -> None:
    """Release the memory after the first `kept_bytes`, rounded up to a huge page. It reads as zeros afterwards."""
    first = -(-kept_bytes // _HUGE_PAGE_BYTES) * _HUGE_PAGE_BYTES
    if first < len(memory):
        with contextlib.suppress(OSError):  # the memory may be locked
            memory.madvise(mmap.MADV_DONTNEED, first)


def _mapped_memory(
    shape: tuple[int, ...], dtype: Any, *, huge_pages: bool = True
) -> tuple[mmap.mmap, npt.NDArray[Any]]:
    """Return an array like `reserved_memory` does, together with its underlying mapping."""
    rows, *others = shape
    each = int(np.dtype(dtype).itemsize * np.prod(others, dtype=np.int64))
    while rows:
        with contextlib.suppress(OSError):
            memory = mmap.mmap(-1, rows * each, flags=_MAP_FLAGS)
            if huge_pages and rows * each > _SMALL_PAGES_BYTES:
                with contextlib.suppress(OSError):
                    memory.madvise(mmap.MADV_HUGEPAGE, _SMALL_PAGES_BYTES)
            return memory, np.frombuffer(memory, dtype=dtype).reshape(rows, *others)
        rows //= 2
    raise MemoryError(f"no address space for a table of rows of {each} bytes")


class RowStore(Protocol):
    """The memory-mapped row store, which node/storage/books/row_store.py implements."""

    chunk_rows: int
    addresses: Int64s  # the address of each chunk's first row

    def ask_for(self, places: Int32s, numbers: Int64s) -> None:
        """Prefetch the stored rows of those accounts that are not in the pool."""
        ...

    def complain(self, number: int) -> NoReturn:
        """Raise an error because this account's stored row is missing or does not match its digest."""
        ...


class _NoRowStore:
    """The empty row store of a table whose rows never leave the pool."""

    chunk_rows = ROWS_MAX
    addresses: Int64s = np.zeros(1, dtype=np.int64)

    def ask_for(self, places: Int32s, numbers: Int64s) -> None: ...

    def complain(self, number: int) -> NoReturn:
        raise BrokenHistoryError(f"the row of account {number} is neither in memory nor stored")


class Rows:
    def __init__(self, row_store: RowStore | None = None) -> None:
        self.row_store: RowStore = row_store or _NoRowStore()
        self._memory, self.pool = _mapped_memory((ROWS_MAX, COLUMN_COUNT), np.int64)
        rows_max = len(self.pool)
        self.marks: npt.NDArray[np.uint8] = reserved_memory((rows_max,), np.uint8)  # the RowMark of each pool row
        self.owners: Int32s = reserved_memory((rows_max,), np.int32)  # the account number of each pool row
        self.heads: Int64s = reserved_memory((rows_max, row_kernels.HEAD_FIELDS), np.int64)
        self.sorts: Int32s = reserved_memory((rows_max,), np.int32)
        self._places: Int32s = reserved_memory((rows_max,), np.int32)
        self._rows_max = min(len(self.marks), len(self.owners), len(self.heads), len(self.sorts), len(self._places))
        self.places = self._places[:1]  # its length determines which accounts exist
        self.used = 1  # pool rows in use; the first is row 0, which is all zeros
        self.marks[0] = RowMark.NOT_HASHED
        self.digests_sum = 0
        self.before_change: list[Callable[[Int64s], None]] = []  # `hold` calls these before any balance changes
        self._used_most = 1  # the peak since memory was last released

    @property
    def accounts_total(self) -> int:
        return len(self.places) - 1

    @property
    def held(self) -> int:
        """Return the number of rows in the pool."""
        return self.used - 1

    def _check_room(self, rows: int) -> None:
        if rows > self._rows_max:
            raise MemoryError(
                f"{rows} account rows are needed, but the system allows address space for only {self._rows_max}"
            )

    # --- changes ---------------------------------------------------------------------------------------------------

    def add(self) -> int:
        """Add a row of zeros for a new account, and return its account number."""
        number, at = len(self.places), self.used
        self._check_room(number + 1)
        self.pool[at], self.owners[at], self.marks[at], self._places[number] = 0, number, CHANGED, at
        self.used += 1
        self.places = self._places[: number + 1]
        return number

    def ask_for(self, numbers: Int64s) -> None:
        """Prefetch these accounts' stored rows if that is worthwhile. Any thread may call this."""
        if len(numbers) >= ASKED_FOR_FROM or len(self.places) > LARGE_FROM:
            self.row_store.ask_for(self.places, numbers)

    def hold(self, numbers: Int64s) -> None:
        """Load these accounts' rows into the pool, where the kernels expect them. Invalid numbers are ignored."""
        for observer in tuple(self.before_change):  # Another thread may remove one.
            observer(numbers)
        row_store = self.row_store
        self.ask_for(numbers)
        self.used, missing = row_kernels.hold_rows(
            self.pool, self.places, self.owners, self.marks, self.heads, row_store.addresses, row_store.chunk_rows,
            numbers, self.used,
        )  # fmt: skip
        if missing:
            row_store.complain(missing)

    def held_places(self, numbers: Int64s) -> Int64s:
        """Load the rows like `hold`, and return each one's pool index, or 0 for a number that is not an account."""
        self.hold(numbers)
        places: Int64s = np.empty_like(numbers)
        row_kernels.places_of(self.places, numbers, places)
        return places

    def row(self, number: int) -> Int64s:
        """Return a writable view of a row, valid until the next `drop_stored`. Call `touch` after changing it.

        Call `hold` before changing one of `row_kernels.BRIEF`, because a scan may still need the old value.
        """
        row: Int64s = self.pool[self._held_place(number)]
        return row

    def touch(self, number: int) -> None:
        self.marks[self._held_place(number)] = CHANGED

    def _held_place(self, number: int) -> int:
        if not self.places.item(number):
            self.hold(np.array([number], dtype=np.int64))
        return self.places.item(number)

    def check_all_were_held(self) -> None:
        """Raise BrokenHistoryError if a row was changed without being loaded.

        That change went to row 0 and would be lost.
        """
        if self.marks.item(0) & _NOT_STORED:
            raise BrokenHistoryError("an account's row was changed while it was not in memory")

    def rehash(self, first: int, end: int) -> None:
        """Update `digests_sum` for the changed rows at pool indexes from `first` up to `end`."""
        self.digests_sum += int(rehash_rows(self.pool, self.marks, self.owners, first, end, self.heads))

    # --- moving rows to and from the row store ---

    def add_stored(self, rows: Int64s, first: int) -> None:
        """Register a run of stored rows that starts at account `first`. This is used at start-up."""
        self._check_room(first + len(rows))
        self.digests_sum += int(row_kernels.note_stored(rows, first, self.heads, self.sorts))
        self.places = self._places[: first + len(rows)]

    def changed_by_chunk(self, chunk_rows: int) -> Int32s:
        """Return the number of rows with unstored changes in each chunk."""
        counts = np.zeros(-(-len(self.places) // chunk_rows), dtype=np.int32)
        row_kernels.count_changed(self.owners, self.marks, self.used, chunk_rows, counts)
        return counts

    def take_changed(self, chunks: Int64s, chunk_rows: int) -> tuple[Int64s, Int64s]:
        """Return the account numbers and copies of the changed rows in these chunks, and mark them as stored.

        The caller must write them to the row store before the next `drop_stored`.
        """
        numbers: Int64s = np.empty(min(len(chunks) * chunk_rows, self.used), dtype=np.int64)
        numbers = numbers[: row_kernels.take_changed(self.places, self.marks, chunks, chunk_rows, numbers)]
        return numbers, self.pool.take(self.places[numbers], axis=0)

    def drop_stored(self) -> None:
        """Evict the stored rows from the pool. Keep memory for the current number of rows, which is likely to recur."""
        if self.used < self._used_most:
            _give_back_memory(self._memory, self.used * row_kernels.ROW_BYTES)
        self._used_most = self.used
        self.used, difference = row_kernels.drop_stored(
            self.pool, self.places, self.owners, self.marks, self.heads, self.sorts, self.used
        )
        self.digests_sum += difference


class RowReader:
    """Gives any thread read access to the account rows, indexed like a table with one row for each account number.

    Each read returns a consistent copy, which never shows part of a linked chain. Reading does not load rows into the
    pool. A number that is not an account reads as zeros. A kernel cannot take the reader itself; pass it
    `columns[accounts]`.
    """

    __iter__ = None  # iteration would never end, and the rows may not fit in memory

    def __init__(self, rows: Rows) -> None:
        self._rows = rows

    def __len__(self) -> int:
        return len(self._rows.places)

    def item(self, account: int, column: int) -> int:
        rows, which = self._rows, _IN_BRIEF.get(column)
        if which is not None and 0 < account < len(rows.places):  # This saves copying and verifying the stored row.
            return int(row_kernels.read_brief(rows.pool, rows.places, rows.heads, rows.sorts, int(account), which))
        value: int = self._row(account).item(column)
        return value

    def __getitem__(self, key: Any) -> Any:
        """Return rows by account number, slice or array of numbers, optionally followed by a numpy column index."""
        accounts, columns = key if type(key) is tuple else (key, _ALL)
        if isinstance(accounts, _ONE):
            row = self._row(accounts)
            return row if columns is _ALL else row[columns]
        is_slice = isinstance(accounts, slice)
        numbers = np.arange(*accounts.indices(len(self))) if is_slice else _numbers_of(accounts)
        if isinstance(columns, _ONE) and columns in _IN_BRIEF:
            return self._briefs(numbers.reshape(-1), _IN_BRIEF[int(columns)]).reshape(numbers.shape)
        rows = self._many(numbers.reshape(-1))
        if is_slice or isinstance(columns, (*_ONE, slice)):
            return rows.reshape(*numbers.shape, COLUMN_COUNT)[..., columns]
        return rows[np.arange(numbers.size).reshape(numbers.shape), columns]

    def _row(self, account: Any) -> Int64s:
        rows, row_store, known = self._rows, self._rows.row_store, len(self._rows.places)
        number = int(account) if 0 < account < known else 0
        if known > LARGE_FROM and not rows.places.item(number):
            rows.ask_for(np.array([number], np.int64))
        out: Int64s = np.empty(COLUMN_COUNT, np.int64)
        if not row_kernels.read_row(
            rows.pool, rows.places, rows.heads, row_store.addresses, row_store.chunk_rows, number, out
        ):
            row_store.complain(number)
        return out

    def _many(self, numbers: Int64s) -> Int64s:
        rows, row_store = self._rows, self._rows.row_store
        rows.ask_for(numbers)
        out: Int64s = np.empty((len(numbers), COLUMN_COUNT), np.int64)
        missing = row_kernels.read_rows(
            rows.pool, rows.places, rows.heads, row_store.addresses, row_store.chunk_rows, numbers, out
        )
        if missing:
            row_store.complain(missing)
        return out

    def _briefs(self, numbers: Int64s, which: int) -> Int64s:
        """Return one `BRIEF` column of these accounts.

        It is kept in memory, so a scan of all accounts reads no disk.
        """
        rows = self._rows
        out: Int64s = np.empty(len(numbers), np.int64)
        row_kernels.read_briefs(rows.pool, rows.places, rows.heads, rows.sorts, numbers, which, out)
        return out


def _numbers_of(accounts: Any) -> Int64s:
    """Return account numbers as a new C-contiguous int64 array, the only type for which the kernels are compiled."""
    numbers = np.asarray(accounts)
    if numbers.size and numbers.dtype.kind not in "iu":
        raise IndexError(f"accounts are named by whole numbers, not by {numbers.dtype}")
    return numbers.astype(np.int64, order="C")


AnyRows = RowReader | Int64s
"""Either the ledger's own rows, or a plain array of rows."""
