"""Whom an account pays, since when and how much, packed into bits that the feature columns leave unused.

    the eight words of the two rings   bits 0..26 the ring's account, 27..63 a relation, which is not tied to it
    a relation                         12 bits the payee's mark, 15 the first payment's time, 7 the largest, 3 a count
    the word behind each ring          bits 0..1 the ring's next place, 2..62 the fields below, 63 set

A row gets this form when it is first changed under ruleset.RELATIONS. Until then it is read as if it had: those in its
rings count as relations as old as the account. Integers only, and each function looks at one row.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numba.cpython.unsafe.numbers import leading_zeros

from node.ledger.columns import Column
from node.ledger.compiled import inlined, merged, njit

SLOTS = 8
TICK_H = 6  # the unit of a relation's age, which begins anew after 22 years
YOUNG_H = 7 * 24
OUTGROWN_OCTAVES = 3  # an amount above eight times the largest so far begins the relation anew
COUNT_MAX, USUAL_COUNT_MAX = 7, 63
ACCOUNT_BITS = 27
ACCOUNT_MASK = (1 << ACCOUNT_BITS) - 1

_AT, _CREATED = int(Column.FEATURES), int(Column.CREATED_NS)
_LARGEST, _MEAN, _LAST_IN_AMOUNT, _RINGS = _AT + 14, _AT + 15, _AT + 16, _AT + 17
OUT_WORD, IN_WORD = _AT + 21, _AT + 27
_USUAL = 2  # in both words: 6 bits of count, then 14 of the mean logarithm
TO_NEW, FROM_NEW = 22, 42  # in OUT_WORD: sums of 15 bits, then 5 that say how far they are shifted
DOUBT = 22  # in IN_WORD: see doubts.py
_FIELD_MASK, _MARK_MASK, _TICK_MASK = (1 << 20) - 1, (1 << 12) - 1, (1 << 15) - 1
_PACKED = -(1 << 63)
_TICK_NS = TICK_H * 3_600_000_000_000
_USUAL_STEPS_MAX = 32


@inlined
def _log(amount: int) -> int:
    """The logarithm to base 2 in 1/256, straight between the powers of two."""
    value = np.int64(max(amount, 1))
    octave = 63 - leading_zeros(value)
    return octave << 8 | (value << 8 >> octave) & 0xFF


@inlined
def _amount(log: int) -> int:
    return (256 + (log & 0xFF)) << (log >> 8) >> 8


@inlined
def _size(amount: int) -> int:
    """In quarter octaves."""
    return min((_log(amount) + 32) >> 6, 127)


@inlined
def _mark(row: Any, account: int) -> int:
    """Never 0. One stranger in 500 shares a mark with a relation; the nanosecond of the account's opening decides
    which, so that a thief cannot choose such a mule."""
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
    """Before anything else here changes the row."""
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
    """In a packed row, -1 = none. It does not leave the loop early, so that it is compiled without branches."""
    found = -1
    for slot in range(SLOTS - 1, -1, -1):
        found = slot if row[_column(slot)] & _MARK_MASK << ACCOUNT_BITS == mark << ACCOUNT_BITS else found
    return found


@merged
def find(row: Any, account: int) -> int:
    """The relation to an account that this one has paid, 0 = none."""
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
    """-1 = there is no relation. A leader's clock may be a little behind the one that began it."""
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
    """A free slot, or that of the relation with the fewest payments, and of those the oldest. The two youngest stay,
    for they have had no time to grow."""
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
    """Larger for younger relations, with the slot in the lowest bits."""
    return (((row[_column(slot)] >> (ACCOUNT_BITS + 12)) - tick - 1) & _TICK_MASK) << 3 | slot


@njit
def usual_count(row: Any, word: int) -> int:
    return _usual(row, word) & USUAL_COUNT_MAX


@njit
def usual_minor(row: Any, word: int) -> int:
    """The geometric mean of what was paid (OUT_WORD) or received (IN_WORD), which one theft hardly moves; 0 = none."""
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
    """value < 2^46."""
    shift = max(49 - leading_zeros(np.int64(value | 1)), 0)
    row[OUT_WORD] = row[OUT_WORD] & ~(_FIELD_MASK << which) | (value >> shift | shift << 15) << which
