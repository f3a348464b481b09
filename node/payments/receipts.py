"""Defines the format of receipt codes, and generates the unkeyed receipts of releases 0.1.0 and 0.2.0.

Like an M-PESA receipt, a receipt has ten letters and digits: the year (N = 2019 ... U = 2026), the month (A..L), the
day (1..9, A..V) and a code of seven characters. The month has a second set of letters, M..X, for a day on which two
series of codes must not collide, such as the day of a restore.

An unkeyed code combines the payment's log position, modulo POSITIONS, with its offset, and multiplies them by a public
constant. Old payments keep these receipts permanently, so nothing here may change. New payments get keyed codes (see
keyed_receipts.py). Always get a payment's receipt from `LedgerStore.receipts`, which chooses the right scheme.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import lru_cache
from typing import TypeVar

from node.ledger.entry import BATCH_PAYMENTS_MAX
from node.ledger.generation import FORM_1_POSITIONS_PER_S
from node.ledger.history import Int64s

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
_Numbers = TypeVar("_Numbers", int, Int64s)


@dataclass(frozen=True, slots=True)
class ParsedReceipt:
    """A parsed receipt. `residue` and `offset` locate the payment if the receipt is unkeyed."""

    day: date
    code: int

    @property
    def span_ns(self) -> tuple[int, int]:
        """Return the earliest and latest time at which the payment can have been made, in any time zone."""
        midnight_ns = midnight_s(self.day) * 1_000_000_000
        return midnight_ns - _OFFSET_NS_MAX, midnight_ns + _DAY_NS + _OFFSET_NS_MAX

    @property
    def residue(self) -> int:
        return unkeyed_residue(self.code)

    @property
    def offset(self) -> int:
        return self.code * _GATHER % CODES % BATCH_PAYMENTS_MAX

    def first_position_from(self, position: int) -> int:
        return position + (self.residue - position) % POSITIONS


def midnight_s(day: date) -> int:
    """Return the Unix time at which this date begins in UTC."""
    return int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp())


def day_letters(day: date) -> tuple[str, str]:
    """Return a receipt's first three characters, with the usual month letter and with the second one."""
    year, of_month = YEARS[(day.year - YEAR_FIRST) % len(YEARS)], LETTERS[day.day]
    return f"{year}{LETTERS[9 + day.month]}{of_month}", f"{year}{LETTERS[9 + _MONTHS + day.month]}{of_month}"


def code_letters(code: int) -> str:
    code, last = divmod(code, len(_PAIRS))
    code, middle = divmod(code, len(_PAIRS))
    first, second = divmod(code, len(_PAIRS))
    return f"{LETTERS[first]}{_PAIRS[second]}{_PAIRS[middle]}{_PAIRS[last]}"


def unkeyed_receipt(position: int, offset: int, timestamp_ns: int, ledger: int) -> str:
    letters = unkeyed_day_letters(position, timestamp_ns, ledger)
    return letters + code_letters(unkeyed_code(position, offset))


def unkeyed_code(position: int, offset: _Numbers) -> _Numbers:
    first = position % POSITIONS * BATCH_PAYMENTS_MAX * _SCATTER % CODES
    return (first + offset * _SCATTER) % CODES


def unkeyed_residue(code: int) -> int:
    """Return the log position, modulo POSITIONS, whose unkeyed receipts include this code."""
    return code * _GATHER % CODES // BATCH_PAYMENTS_MAX


def unkeyed_day_letters(position: int, timestamp_ns: int, ledger: int) -> str:
    letters, restored_from = _unkeyed_day(timestamp_ns // QUARTER_HOUR_NS, ledger)
    return letters[position >= restored_from]


def unkeyed_restored_from(day: date) -> int:
    """Return the position from which the unkeyed receipts of this date have the second month letter."""
    return (midnight_s(day) - DAY_LEAD_S) * FORM_1_POSITIONS_PER_S


@lru_cache(maxsize=16)
def _unkeyed_day(quarter: int, ledger: int) -> tuple[tuple[str, str], int]:
    minutes = quarter * 15 + _UNKEYED_UTC_OFFSET_MINUTES.get(ledger, 0)
    day = datetime.fromtimestamp(minutes * 60, UTC).date()
    return day_letters(day), unkeyed_restored_from(day)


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
