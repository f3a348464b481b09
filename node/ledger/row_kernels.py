"""Provides the compiled kernels of rows.py, which copy account rows between the row store, the pool and readers.

Each kernel holds the GIL, so no thread sees a row in the middle of a move. `places` gives each account's index in the
pool, or 0 if its row is only in the row store. `addresses` gives the memory address of each mapped chunk of
`chunk_rows` stored rows, or 0 if it is not mapped.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import COLUMN_COUNT, Column, RowMark
from node.ledger.compiled import inlined, merged, njit
from node.ledger.layout import C_POSTED, D_POSTED, LAST, LEDGER
from node.ledger.prefetch import FETCHED_AHEAD, LINES, prefetch_address, prefetch_item, prefetch_row, word_at
from node.ledger.state_digest import H_DIGEST, digest_row, rehash_row

ROW_BYTES = COLUMN_COUNT * 8
# The fields of the head that every account has in memory. The digest is that of the row when it was last hashed. The
# other fields, and the entry in `sorts` (ledger and kind in 32 bits), are those of the row when it last left the pool.
H_DEBITS, H_CREDITS, H_LAST = range(H_DIGEST + 1, 4)
HEAD_FIELDS = 4
KIND = int(Column.KIND)
BRIEF = (LEDGER, KIND, D_POSTED, C_POSTED, LAST)  # the columns that are available without reading the row
_KIND_BITS = 16
_DROPPED_AHEAD = 256  # the prefetch distance; large because few rows are dropped
_NOT_STORED, _NOT_HASHED = int(RowMark.NOT_STORED), int(RowMark.NOT_HASHED)


@merged
def is_stored_only(places: Any, number: int) -> bool:
    return 0 < number < places.shape[0] and places[number] == 0


@merged
def place_of(places: Any, number: int) -> int:
    """Return an account's pool index.

    Index 0 is a row of zeros, which stands for every number that is not an account.
    """
    return np.int64(places[number]) if 0 < number < places.shape[0] else np.int64(0)


@njit
def places_of(places: Any, numbers: Any, out: Any) -> None:
    for i in range(numbers.shape[0]):
        out[i] = place_of(places, numbers[i])


@merged
def address_of(addresses: Any, chunk_rows: int, number: int) -> int:
    chunk = np.int64(np.uint32(number) // np.uint32(chunk_rows))
    return addresses[chunk] + (number - chunk * chunk_rows) * ROW_BYTES if addresses[chunk] != 0 else np.int64(0)


@inlined
def brief_of(pool: Any, places: Any, heads: Any, sorts: Any, number: int) -> tuple[int, int, int, int, int]:
    """Return the `BRIEF` columns of an account, from the pool or from its head."""
    at = places[number]
    if at != 0:
        return pool[at, LEDGER], pool[at, KIND], pool[at, D_POSTED], pool[at, C_POSTED], pool[at, LAST]
    ledger, kind = divmod(np.int64(sorts[number]), 1 << _KIND_BITS)
    return ledger, kind, heads[number, H_DEBITS], heads[number, H_CREDITS], heads[number, H_LAST]


@merged
def _note_brief(row: Any, heads: Any, sorts: Any, number: int) -> None:
    heads[number, H_DEBITS], heads[number, H_CREDITS], heads[number, H_LAST] = row[D_POSTED], row[C_POSTED], row[LAST]
    sorts[number] = row[LEDGER] << _KIND_BITS | row[KIND]


@njit
def _ask_ahead(heads: Any, address: int, number: int) -> None:
    prefetch_item(heads, number)
    for line in range(LINES + 1):  # a stored row is not aligned to a cache line
        prefetch_address(address + 64 * line)


@njit
def _copy_stored(heads: Any, address: int, number: int, out: Any) -> bool:
    """Copy a row from the row store. Return False if it is unmapped or does not match its digest."""
    if address == 0:
        return False
    for column in range(COLUMN_COUNT):
        out[column] = np.int64(word_at(address + 8 * column))
    return bool(digest_row(out, number) == heads[number, H_DIGEST])


@njit
def read_row(pool: Any, places: Any, heads: Any, addresses: Any, chunk_rows: int, number: int, out: Any) -> bool:
    """Copy one account's row to `out`. Return False if its stored row is missing or does not match its digest."""
    if is_stored_only(places, number):
        return _copy_stored(heads, address_of(addresses, chunk_rows, number), number, out)
    at = place_of(places, number)
    for column in range(COLUMN_COUNT):
        out[column] = pool[at, column]
    return True


@njit
def read_rows(pool: Any, places: Any, heads: Any, addresses: Any, chunk_rows: int, numbers: Any, out: Any) -> int:
    """Copy these accounts' rows to `out`. Return 0, or the first account whose stored row is missing or wrong."""
    for i in range(numbers.shape[0]):
        if i + FETCHED_AHEAD < numbers.shape[0]:
            ahead = numbers[i + FETCHED_AHEAD]
            if is_stored_only(places, ahead):
                _ask_ahead(heads, address_of(addresses, chunk_rows, ahead), ahead)
            else:
                prefetch_row(pool, place_of(places, ahead))
        if not read_row(pool, places, heads, addresses, chunk_rows, numbers[i], out[i]):
            return numbers[i]
    return 0


@njit
def read_brief(pool: Any, places: Any, heads: Any, sorts: Any, number: int, which: int) -> int:
    """Return the column `BRIEF[which]` of an account that exists."""
    return brief_of(pool, places, heads, sorts, number)[which]


@njit
def read_briefs(pool: Any, places: Any, heads: Any, sorts: Any, numbers: Any, which: int, out: Any) -> None:
    """Copy the column `BRIEF[which]` of each account to `out`."""
    for i in range(numbers.shape[0]):
        is_account = 0 < numbers[i] < places.shape[0]
        out[i] = brief_of(pool, places, heads, sorts, numbers[i])[which] if is_account else 0


@njit
def hold_rows(
    pool: Any, places: Any, owners: Any, marks: Any, heads: Any, addresses: Any, chunk_rows: int, numbers: Any,
    used: int,
) -> tuple[int, int]:  # fmt: skip
    """Append the rows of these accounts to the pool, unless they are already in it.

    Return the new number of used pool rows, and either 0 or the first account whose stored row is missing or wrong.
    """
    for i in range(numbers.shape[0]):
        if i + FETCHED_AHEAD < numbers.shape[0] and is_stored_only(places, numbers[i + FETCHED_AHEAD]):
            ahead = numbers[i + FETCHED_AHEAD]
            _ask_ahead(heads, address_of(addresses, chunk_rows, ahead), ahead)
        number = numbers[i]
        if is_stored_only(places, number):
            if not _copy_stored(heads, address_of(addresses, chunk_rows, number), number, pool[used]):
                return used, number
            places[number], owners[used], marks[used] = used, number, 0
            used += 1
    return used, 0


@njit
def drop_stored(pool: Any, places: Any, owners: Any, marks: Any, heads: Any, sorts: Any, used: int) -> tuple[int, int]:
    """Evict the rows that are stored from the pool, moving the last row into each gap.

    Return the new number of used pool rows, and the change in the sum of all digests.
    """
    difference = np.int64(0)
    for at in range(used - 1, 0, -1):
        if at > _DROPPED_AHEAD and not marks[at - _DROPPED_AHEAD] & _NOT_STORED:
            number = np.int64(owners[at - _DROPPED_AHEAD])
            prefetch_row(pool, at - _DROPPED_AHEAD)
            prefetch_item(heads, number)
            prefetch_item(sorts, number)
            prefetch_item(places, number)
        if marks[at] & _NOT_STORED:
            continue
        number = np.int64(owners[at])
        if marks[at] & _NOT_HASHED:
            difference += rehash_row(pool[at], number, heads)
        _note_brief(pool[at], heads, sorts, number)
        places[number] = 0
        used -= 1
        if at != used:
            for column in range(COLUMN_COUNT):
                pool[at, column] = pool[used, column]
            owners[at], marks[at] = owners[used], marks[used]
            places[owners[at]] = at
            prefetch_item(places, np.int64(owners[max(used - FETCHED_AHEAD, 0)]))
    return used, difference


@njit
def note_stored(rows: Any, first: int, heads: Any, sorts: Any) -> int:
    """Build the heads for a run of stored rows that starts at account `first`. Return the sum of their digests."""
    total = np.int64(0)
    for number in range(max(first, 1), first + rows.shape[0]):
        row = rows[number - first]
        total += rehash_row(row, number, heads)
        _note_brief(row, heads, sorts, number)
    return total


@njit
def count_changed(owners: Any, marks: Any, used: int, chunk_rows: int, out: Any) -> None:
    """Add to `out[chunk]`, which must be zero on entry, the number of that chunk's rows with unstored changes."""
    for at in range(1, used):
        if marks[at] & _NOT_STORED:
            out[np.uint32(owners[at]) // np.uint32(chunk_rows)] += 1


@njit
def take_changed(places: Any, marks: Any, chunks: Any, chunk_rows: int, out: Any) -> int:
    """List the accounts in these chunks that have unstored changes, clear that mark, and return how many there are."""
    found = 0
    for i in range(chunks.shape[0]):
        for number in range(chunks[i] * chunk_rows, min(places.shape[0], (chunks[i] + 1) * chunk_rows)):
            at = places[number]
            if at != 0 and marks[at] & _NOT_STORED:
                marks[at] &= ~_NOT_STORED
                out[found] = number
                found += 1
    return found
