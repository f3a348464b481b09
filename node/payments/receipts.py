"""Defines the format of receipt codes, and generates them.

Keyed codes are unique, look random, and are found without an index. Releases 0.1.0 and 0.2.0 issued unkeyed codes.

Like an M-PESA receipt, a receipt has ten letters and digits: the year (N = 2019 ... U = 2026), the month (A..L), the
day (1..9, A..V) and a code of seven characters. The month has a second set of letters, M..X, for a day on which two
series of codes must not collide, such as the day of a restore.

An unkeyed code combines the payment's log position, modulo POSITIONS, with its offset, and multiplies them by a public
constant. Old payments keep these receipts permanently, so this scheme must never change. New payments get keyed codes.
Always get a payment's receipt from `LedgerStore.receipts`, which chooses the right scheme.

A receipt is an identifier, not a secret. The keyed permutation is not a reviewed cipher, so every call that accepts a
receipt must check its caller by other means (tests/service/test_receipts_are_public.py).
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import lru_cache
from typing import Any

import numpy as np
import numpy.typing as npt

from kibubu_client.currencies import clock_of_ledger
from node.ledger.compiled import merged, njit
from node.ledger.entry import BATCH_PAYMENTS_MAX, PAYMENT_TICK_NS
from node.ledger.generation import FORM_1_POSITIONS_PER_S, Generation
from node.ledger.history import Document, Int64s

LETTERS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"
_PAIRS = [first + second for first in LETTERS for second in LETTERS]
YEARS = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
YEAR_FIRST = 2006
RECEIPT_LENGTH = 10
CODES: int = len(LETTERS) ** 7
POSITIONS = CODES // BATCH_PAYMENTS_MAX
QUARTER_HOUR_NS = 900 * 1_000_000_000
DAY_LEAD_S = 3 * 3_600  # a date begins first in East Africa, this long before it begins in UTC
_SCATTER = 48_431_302_157  # coprime with CODES (powers of 2 and 3), and near its golden ratio
_GATHER = pow(_SCATTER, -1, CODES)
_UNKEYED_UTC_OFFSET_MINUTES = {404: 180, 800: 180, 834: 180, 566: 60, 710: 120}  # all other currencies used UTC
_MONTHS = 12
_DAY_NS = 86_400 * 1_000_000_000
_OFFSET_NS_MAX = 14 * 3_600 * 1_000_000_000

KIND, KEY = "receipt_key", "key"  # the key's document, which only the leader writes
# from a date's start in the first country to its end in the last
DATE_LASTS_NS = (86_400 + DAY_LEAD_S) * 1_000_000_000
_HALF = math.isqrt(CODES)
_ROUNDS = 8
_AS_ARRAYS_FROM = 4  # for fewer receipts, setting up the arrays costs more than a loop
_ASCII, _DATE_LENGTH = np.frombuffer(LETTERS.encode(), np.uint8), 3


@dataclass(frozen=True, slots=True)
class ParsedReceipt:
    """A parsed receipt. `residue` and `offset` locate the payment if the receipt is unkeyed."""

    day: date
    code: int

    @property
    def span_ns(self) -> tuple[int, int]:
        """Return the earliest and latest time at which the payment can have been made, in any time zone."""
        midnight_ns = _midnight_s(self.day) * 1_000_000_000
        return midnight_ns - _OFFSET_NS_MAX, midnight_ns + _DAY_NS + _OFFSET_NS_MAX

    @property
    def residue(self) -> int:
        return _unkeyed_residue(self.code)

    @property
    def offset(self) -> int:
        return self.code * _GATHER % CODES % BATCH_PAYMENTS_MAX

    def first_position_from(self, position: int) -> int:
        return position + (self.residue - position) % POSITIONS


def _midnight_s(day: date) -> int:
    """Return the Unix time at which this date begins in UTC."""
    return int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp())


def _day_letters(day: date) -> tuple[str, str]:
    """Return a receipt's first three characters, with the usual month letter and with the second one."""
    year, of_month = YEARS[(day.year - YEAR_FIRST) % len(YEARS)], LETTERS[day.day]
    return f"{year}{LETTERS[9 + day.month]}{of_month}", f"{year}{LETTERS[9 + _MONTHS + day.month]}{of_month}"


def _code_letters(code: int) -> str:
    code, last = divmod(code, len(_PAIRS))
    code, middle = divmod(code, len(_PAIRS))
    first, second = divmod(code, len(_PAIRS))
    return f"{LETTERS[first]}{_PAIRS[second]}{_PAIRS[middle]}{_PAIRS[last]}"


def unkeyed_receipt(position: int, offset: int, timestamp_ns: int, ledger: int) -> str:
    letters = _unkeyed_day_letters(position, timestamp_ns, ledger)
    return letters + _code_letters(_unkeyed_code(position, offset))


def _unkeyed_code(position: int, offset: int) -> int:
    first = position % POSITIONS * BATCH_PAYMENTS_MAX * _SCATTER % CODES
    return (first + offset * _SCATTER) % CODES


def _unkeyed_residue(code: int) -> int:
    """Return the log position, modulo POSITIONS, whose unkeyed receipts include this code."""
    gathered = code // _HALF * (_HALF * _GATHER % CODES) + code % _HALF * _GATHER  # Each half fits in 64 bits.
    return gathered % CODES // BATCH_PAYMENTS_MAX


def _unkeyed_day_letters(position: int, timestamp_ns: int, ledger: int) -> str:
    letters, restored_from = _unkeyed_day(timestamp_ns // QUARTER_HOUR_NS, ledger)
    return letters[position >= restored_from]


def _unkeyed_restored_from(day: date) -> int:
    """Return the position from which the unkeyed receipts of this date have the second month letter."""
    return (_midnight_s(day) - DAY_LEAD_S) * FORM_1_POSITIONS_PER_S


@lru_cache(maxsize=16)
def _unkeyed_day(quarter: int, ledger: int) -> tuple[tuple[str, str], int]:
    minutes = quarter * 15 + _UNKEYED_UTC_OFFSET_MINUTES.get(ledger, 0)
    day = datetime.fromtimestamp(minutes * 60, UTC).date()
    return _day_letters(day), _unkeyed_restored_from(day)


def parse_receipt(receipt: str) -> ParsedReceipt | None:
    """Parse a receipt. Return None if the text does not have the form of a receipt."""
    text = receipt.strip().upper()
    if len(text) != RECEIPT_LENGTH or any(letter not in LETTERS for letter in text):
        return None
    month, day = LETTERS.index(text[1]) - 9, LETTERS.index(text[2])
    if month > _MONTHS:
        month -= _MONTHS
    try:
        made = date(YEAR_FIRST + YEARS.index(text[0]), month, day)
    except ValueError:
        return None
    return ParsedReceipt(made, int(text[3:], 36))


def key_body(key: bytes, unkeyed_from: int) -> bytes:
    """Return the body of the key's document. `unkeyed_from` is the first position of the last DATE_LASTS_NS."""
    return json.dumps({"key": key.hex(), "unkeyed_from": unkeyed_from}).encode()


@lru_cache(maxsize=2)
def _table_of(key: bytes) -> npt.NDArray[np.int32]:
    stream = hashlib.shake_256(b"table" + key).digest(2 * _HALF * 8)
    return np.array(np.frombuffer(stream, "<u8") % _HALF, np.int32)


class _Cipher:
    """A keyed permutation of the numbers below CODES."""

    def __init__(self, table: npt.NDArray[np.int32], seed: bytes) -> None:
        self.starts = np.array(np.frombuffer(hashlib.shake_256(seed).digest(8 * _ROUNDS), "<u8") % _HALF, np.int64)
        # Views are faster than arrays for single numbers.
        self._views = [table[start : start + _HALF].data for start in self.starts.tolist()]

    def encrypt(self, number: int) -> int:
        left, right = divmod(number, _HALF)
        for view in self._views:
            left, right = right, (left + view[right]) % _HALF
        return left * _HALF + right

    def decrypt(self, code: int) -> int:
        left, right = divmod(code, _HALF)
        for view in reversed(self._views):
            left, right = (right - view[left]) % _HALF, left
        return left * _HALF + right


@dataclass(frozen=True, slots=True)
class _Day:
    """The cipher and date letters that the keyed receipts of one date share."""

    cipher: _Cipher
    letters: tuple[str, str]
    restored_from: float  # from this position on, a restore on this date makes the second date letters the default
    # for each form of the date letters, the positions whose unkeyed receipts may have used it
    unkeyed: tuple[Sequence[range], Sequence[range]]

    def letters_of(self, position: int, code: int) -> str:
        """Return the three date letters of a receipt.

        On the date when the key was created, a code that could collide with an unkeyed receipt gets the other month
        letter.
        """
        is_second = position >= self.restored_from
        for used in self.unkeyed[is_second]:
            if (_unkeyed_residue(code) - used.start) % POSITIONS < len(used):
                return self.letters[not is_second]
        return self.letters[is_second]


_compiled_residue = merged(_unkeyed_residue)


@njit
def write_keyed(table: Any, starts: Any, dates: Any, used: Any, ticks: Any, out: Any) -> None:
    """Do `_Cipher.encrypt` in place for all `ticks`, and then `_Day.letters_of` and `_code_letters` into `out`.

    `dates` holds the usual date letters and then the others. `used` has the first position and the length of each range
    of unkeyed receipts.
    """
    for start in starts:  # Each round runs for all receipts, so that their reads of the table overlap.
        for i in range(len(ticks)):
            left, right = divmod(ticks[i] % CODES, _HALF)
            ticks[i] = right * _HALF + (left + table[start + right]) % _HALF
    for i in range(len(ticks)):
        code, date_at = ticks[i], 0
        for at in range(0, len(used), 2):
            if (_compiled_residue(code) - used[at]) % POSITIONS < used[at + 1]:
                date_at = _DATE_LENGTH
        for at in range(_DATE_LENGTH):
            out[i * RECEIPT_LENGTH + at] = dates[date_at + at]
        for at in range(RECEIPT_LENGTH - 1, _DATE_LENGTH - 1, -1):
            code, letter = divmod(code, len(_ASCII))
            out[i * RECEIPT_LENGTH + at] = _ASCII[letter]


class Receipts:
    """The thread-safe generator of one ledger's receipts. Without the key's document, all receipts are unkeyed.

    Every payment has its own tick of ledger time. An entry with n payments is stamped at least n ticks after the
    previous entry (see node/ledger/entry.py), and the payment at offset i takes the i-th tick before the entry's. A
    receipt's code is that tick, encrypted. It therefore depends on neither the number nor the positions of log entries,
    and a restored log, whose time is later, cannot repeat it. There are more codes than there are ticks in one date
    across all time zones.

    The cipher is a Feistel network over two halves of 6^7 values each. Its round functions are windows into one table
    that SHAKE-256 derives from the key, and each date has its own windows. The key is a document in the log, so every
    node and every backup has it. Payments up to that document's entry keep their unkeyed receipts.
    """

    def __init__(self, key: Document | None = None, generations: Sequence[Generation] = ()) -> None:
        self._keyed_from: float = math.inf
        if key is None:
            return
        fields = json.loads(key.body)
        self._key, self._generations = bytes.fromhex(fields["key"]), sorted(generations)
        self._keyed_from, self._keyed_at_ns = key.position + 1, key.timestamp_ns
        self._unkeyed = _stored_between(fields["unkeyed_from"], key.position, self._generations)
        self._table = _table_of(self._key)
        self._day_at = lru_cache(maxsize=256)(self._day_of_quarter)

    def of(self, position: int, offset: int, timestamp_ns: int, ledger: int) -> str:
        """Return the receipt of the payment at `offset` of an entry. `ledger` is the currency's ISO 4217 number."""
        if position < self._keyed_from:
            return unkeyed_receipt(position, offset, timestamp_ns, ledger)
        day = self._day_at(timestamp_ns // QUARTER_HOUR_NS, ledger)
        code = day.cipher.encrypt((timestamp_ns // PAYMENT_TICK_NS - offset) % CODES)
        return day.letters_of(position, code) + _code_letters(code)

    def of_all(self, position: int, offsets: Int64s, timestamp_ns: int, ledgers: Sequence[int]) -> list[bytes]:
        """Return the receipts of many payments of one entry, in ASCII."""
        if len(offsets) < _AS_ARRAYS_FROM or position < self._keyed_from:
            pairs = zip(offsets.tolist(), ledgers, strict=True)
            return [self.of(position, offset, timestamp_ns, ledger).encode() for offset, ledger in pairs]
        ticks = np.subtract(timestamp_ns // PAYMENT_TICK_NS, offsets, dtype=np.int64)
        receipts, distinct = np.empty(len(offsets), f"S{RECEIPT_LENGTH}"), set(ledgers)
        for ledger in distinct:
            rows = slice(None) if len(distinct) == 1 else np.equal(ledgers, ledger)
            day, own = self._day_at(timestamp_ns // QUARTER_HOUR_NS, ledger), receipts[rows]
            is_second = position >= day.restored_from
            dates = (day.letters[is_second] + day.letters[not is_second]).encode()
            used = np.array([word for one in day.unkeyed[is_second] for word in (one.start, len(one))], np.int64)
            write_keyed(self._table, day.cipher.starts, dates, used, ticks[rows], own.view(np.uint8))
            receipts[rows] = own
        made: list[bytes] = receipts.tolist()
        return made

    def of_entries(self, positions: Int64s, offsets: Int64s, times_ns: Int64s, ledgers: Sequence[int]) -> list[bytes]:
        """Return the receipts of one or more payments, which are in the order of the log, in ASCII."""
        first, last, first_ns = positions.item(0), positions.item(-1), times_ns.item(0)
        is_one_date = first_ns // QUARTER_HOUR_NS == times_ns.item(-1) // QUARTER_HOUR_NS
        if (
            is_one_date
            and first >= self._keyed_from
            and not any(first < one.position <= last for one in self._generations)
        ):
            ticks_later = times_ns // PAYMENT_TICK_NS - first_ns // PAYMENT_TICK_NS
            return self.of_all(first, offsets - ticks_later, first_ns, ledgers)
        return [
            one.encode()
            for one in map(self.of, positions.tolist(), offsets.tolist(), times_ns.tolist(), ledgers, strict=True)
        ]

    def tick_of(self, place: ParsedReceipt) -> int | None:
        """Return the tick that a receipt would have if it is keyed, or None if the ledger has no keyed receipts."""
        if self._keyed_from == math.inf:
            return None
        first = place.span_ns[0] // PAYMENT_TICK_NS
        return first + (self._cipher_of(place.day).decrypt(place.code) - first) % CODES

    def _cipher_of(self, day: date) -> _Cipher:
        return _Cipher(self._table, _day_letters(day)[0].encode() + self._key)

    def _day_of_quarter(self, quarter: int, ledger: int) -> _Day:
        clock = clock_of_ledger(ledger)
        day = clock.date_of(quarter * QUARTER_HOUR_NS)
        begins_s = _midnight_s(day) - max(DAY_LEAD_S, clock.offset_s)
        restored = (one.position for one in self._generations if one.restored_at_s >= begins_s)
        used = self._unkeyed if begins_s * 1_000_000_000 <= self._keyed_at_ns else []
        split = _unkeyed_restored_from(day)
        with_first = [part for one in used if (part := range(one.start, min(one.stop, split)))]
        with_second = [part for one in used if (part := range(max(one.start, split), one.stop))]
        return _Day(self._cipher_of(day), _day_letters(day), next(restored, math.inf), (with_first, with_second))


def _stored_between(first: int, last: int, generations: Sequence[Generation]) -> list[range]:
    """Return the positions from first to last, without those that restores have skipped."""
    parts = []
    for generation in generations:
        if first < generation.position <= last:
            parts.append(range(first, generation.behind + 1))
            first = generation.position
    return [*parts, range(first, last + 1)]
