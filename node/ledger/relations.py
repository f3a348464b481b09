"""Tracks an account's relations: whom it pays, since when and how much.

The data is packed into bits that the feature columns leave unused:

- Each of the eight words of the two rings: bits 0..26 are the ring's account, and bits 27..63 are one relation, which
  is independent of that account.
- A relation: 12 bits for the payee's hash, 15 for the first payment's time, 7 for the largest amount and 3 for a count.
- The word after each ring: bits 0..1 are the ring's next slot, bits 2..62 are the fields below, and bit 63 is set.

A row is converted to this format when it first changes under `ruleset.RELATIONS`. Until then, the accounts in its rings
are read as relations that are as old as the account. All functions use only integers and read a single row.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numba.cpython.unsafe.numbers import leading_zeros

from node.ledger.columns import Column
from node.ledger.compiled import inlined, merged, njit

SLOTS = 8
TICK_H = 6  # the unit of a relation's age, which wraps around after 22 years
YOUNG_H = 7 * 24
OUTGROWN_OCTAVES = 3  # an amount above eight times the largest so far restarts the relation
COUNT_MAX, USUAL_COUNT_MAX = 7, 63
ACCOUNT_BITS = 27
ACCOUNT_MASK = (1 << ACCOUNT_BITS) - 1

_AT, _CREATED = int(Column.FEATURES), int(Column.CREATED_NS)
_LARGEST, _MEAN, _LAST_IN_AMOUNT, _RINGS = _AT + 14, _AT + 15, _AT + 16, _AT + 17
OUT_WORD, IN_WORD = _AT + 21, _AT + 27
_USUAL = 2  # in both words: 6 bits of count, then 14 of the mean logarithm
TO_NEW, FROM_NEW = 22, 42  # in OUT_WORD: each sum is a 15-bit mantissa and a 5-bit shift
DOUBT = 22  # in IN_WORD: see fraud_stops.py
_FIELD_MASK, _MARK_MASK, _TICK_MASK = (1 << 20) - 1, (1 << 12) - 1, (1 << 15) - 1
_PACKED = -(1 << 63)
_TICK_NS = TICK_H * 3_600_000_000_000
_USUAL_STEPS_MAX = 32


@inlined
def _log(amount: int) -> int:
    """Return log2 of an amount in units of 1/256, interpolated linearly between powers of two."""
    value = np.int64(max(amount, 1))
    octave = 63 - leading_zeros(value)
    return octave << 8 | (value << 8 >> octave) & 0xFF


@inlined
def _amount(log: int) -> int:
    return (256 + (log & 0xFF)) << (log >> 8) >> 8


@inlined
def _size(amount: int) -> int:
    """Return log2 of an amount in units of 1/4, capped to 7 bits."""
    return min((_log(amount) + 32) >> 6, 127)


@inlined
def _mark(row: Any, account: int) -> int:
    """Return the non-zero 12-bit hash by which this row identifies a payee.

    One stranger in 500 collides with a known payee. The hash is salted with the nanosecond at which the account was
    opened, so that a thief cannot choose a mule account that collides.
    """
    mixed = np.uint64(account ^ row[_CREATED]) * np.uint64(0x9E3779B97F4A7C15)
    mixed = (mixed ^ (mixed >> np.uint64(32))) * np.uint64(0xBF58476D1CE4E5B9)
    return max(np.int64(mixed >> np.uint64(52)), 1)


@inlined
def _relation(mark: int, tick: int, size: int, count: int) -> int:
    return mark | (tick & _TICK_MASK) << 12 | size << 27 | count << 34


@inlined
def _column(slot: int) -> int:
    return _RINGS + slot + 2 * (slot >> 2)


@inlined
def _put(row: Any, slot: int, relation: int) -> None:
    row[_column(slot)] = row[_column(slot)] & ACCOUNT_MASK | relation << ACCOUNT_BITS


@inlined
def is_packed(row: Any) -> bool:
    return row[OUT_WORD] < 0


@njit
def _inherited(row: Any, slot: int) -> int:
    account, was_paid = row[_column(slot)], slot < SLOTS // 2
    if account == 0 or row[_MEAN] == 0:
        return 0
    size = _size(row[_LARGEST] if was_paid else row[_MEAN])
    return _relation(_mark(row, account), row[_CREATED] // _TICK_NS, size, 3 if was_paid else 1)


@inlined
def _at(row: Any, slot: int) -> int:
    return row[_column(slot)] >> ACCOUNT_BITS if is_packed(row) else _inherited(row, slot)


@njit
def _usual(row: Any, word: int) -> int:
    if row[word] < 0:
        return (row[word] >> _USUAL) & _FIELD_MASK
    return min(row[word], USUAL_COUNT_MAX) | _log(row[_MEAN if word == OUT_WORD else _LAST_IN_AMOUNT]) << 6


@merged
def pack(row: Any) -> None:
    """Convert a row to the packed format if necessary. Call this before any other function here changes the row."""
    if not is_packed(row):
        _inherit(row)


@njit
def _inherit(row: Any) -> None:
    for slot in range(SLOTS):
        _put(row, slot, _inherited(row, slot))
    for word in (OUT_WORD, IN_WORD):
        row[word] = _PACKED | _usual(row, word) << _USUAL | row[word] & 3


@merged
def _slot_of(row: Any, mark: int) -> int:
    """Return the slot with this payee hash in a packed row, or -1. The loop has no early exit, to avoid branches."""
    found = -1
    for slot in range(SLOTS - 1, -1, -1):
        found = slot if row[_column(slot)] & _MARK_MASK << ACCOUNT_BITS == mark << ACCOUNT_BITS else found
    return found


@merged
def find(row: Any, account: int) -> int:
    """Return the row's relation to an account that it has paid, or 0 for an unknown payee."""
    mark = _mark(row, account)
    if is_packed(row):
        slot = _slot_of(row, mark)
        return row[_column(slot)] >> ACCOUNT_BITS if slot >= 0 else 0
    for slot in range(SLOTS):
        relation = _inherited(row, slot)
        if relation & _MARK_MASK == mark:
            return relation
    return 0


@njit
def age_h(relation: int, now_ns: int) -> int:
    """Return a relation's age in hours, or -1 for no relation. A slightly late leader's clock gives 0."""
    ticks = (now_ns // _TICK_NS + 1 - (relation >> 12)) & _TICK_MASK
    return max(ticks - 1, 0) * TICK_H if relation else -1


@inlined
def count_of(relation: int) -> int:
    return (relation >> 34) & COUNT_MAX


@inlined
def _size_of(relation: int) -> int:
    return (relation >> 27) & 127


@njit
def largest_minor(relation: int) -> int:
    return _amount(_size_of(relation) << 6) if relation else 0


@njit
def _is_outgrown(relation: int, amount: int) -> bool:
    return _size(amount) > _size_of(relation) + 4 * OUTGROWN_OCTAVES


@njit
def is_new(relation: int, amount: int, now_ns: int) -> bool:
    return age_h(relation, now_ns) < YOUNG_H or _is_outgrown(relation, amount)


@merged
def old_count(row: Any, now_ns: int) -> int:
    count = 0
    for slot in range(SLOTS):
        count += age_h(_at(row, slot), now_ns) >= YOUNG_H
    return count


@merged
def note_paid(row: Any, account: int, amount: int, now_ns: int) -> None:
    mark = _mark(row, account)
    begun = _relation(mark, now_ns // _TICK_NS, _size(amount), 1)
    slot = _slot_of(row, mark)
    if slot < 0:
        _put(row, _weakest(row, now_ns // _TICK_NS), begun)
        return
    old = row[_column(slot)] >> ACCOUNT_BITS
    size, count = max(_size_of(old), _size(amount)), min(count_of(old) + 1, COUNT_MAX)
    _put(row, slot, begun if _is_outgrown(old, amount) else _relation(mark, old >> 12, size, count))


@merged
def _weakest(row: Any, tick: int) -> int:
    """Return the slot to use for a new relation: a free one, or else the oldest of those with the fewest payments.

    The two youngest relations are never replaced, because they have had no time to grow.
    """
    youngest = second = 0
    for slot in range(SLOTS):
        youth = _youth(row, slot, tick)
        youngest, second = max(youngest, youth), max(second, min(youngest, youth))
    weakest = 1 << 30
    for slot in range(SLOTS):
        youth, count = _youth(row, slot, tick), count_of(row[_column(slot)] >> ACCOUNT_BITS)
        stays = np.int64((youth >= second) & (count > 0))
        weakest = min(weakest, stays << 21 | count << 18 | youth)
    return weakest & (SLOTS - 1)


@inlined
def _youth(row: Any, slot: int, tick: int) -> int:
    """Return a sort key that is larger for younger relations, with the slot in its lowest bits."""
    return (((row[_column(slot)] >> (ACCOUNT_BITS + 12)) - tick - 1) & _TICK_MASK) << 3 | slot


@njit
def usual_count(row: Any, word: int) -> int:
    return _usual(row, word) & USUAL_COUNT_MAX


@njit
def usual_minor(row: Any, word: int) -> int:
    """Return the account's usual outgoing (OUT_WORD) or incoming (IN_WORD) amount, or 0 if it has none.

    This is a geometric mean, so that one theft hardly changes it.
    """
    return _amount(_usual(row, word) >> 6) if usual_count(row, word) else 0


@njit
def note_usual(row: Any, word: int, amount: int) -> None:
    count, mean = min(usual_count(row, word) + 1, USUAL_COUNT_MAX), _usual(row, word) >> 6
    steps = min(count, _USUAL_STEPS_MAX)
    mean = np.int64(np.uint32(mean * (steps - 1) + _log(amount) + steps // 2) // np.uint32(steps))
    row[word] = row[word] & ~(_FIELD_MASK << _USUAL) | (count | mean << 6) << _USUAL


@njit
def sum_minor(row: Any, which: int) -> int:
    field = (row[OUT_WORD] >> which) & _FIELD_MASK if is_packed(row) else 0
    return (field & 0x7FFF) << (field >> 15)


@njit
def put_sum(row: Any, which: int, value: int) -> None:
    """Store one of the two sums in the row. `value` must be below 2^46."""
    shift = max(49 - leading_zeros(np.int64(value | 1)), 0)
    row[OUT_WORD] = row[OUT_WORD] & ~(_FIELD_MASK << which) | (value >> shift | shift << 15) << which
