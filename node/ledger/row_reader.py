"""Gives any thread read access to the account rows, indexed like a table with one row for each account number.

Each read returns a consistent copy, which never shows part of a linked chain. Reading does not load rows into the pool.
A number that is not an account reads as zeros. A kernel cannot take the reader itself; pass it `columns[accounts]`.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger import row_kernels
from node.ledger.columns import COLUMN_COUNT
from node.ledger.history import Int64s
from node.ledger.rows import LARGE_FROM, Rows

_ONE = (int, np.integer)
_ALL = slice(None)
_IN_BRIEF = {column: which for which, column in enumerate(row_kernels.BRIEF)}


class RowReader:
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
