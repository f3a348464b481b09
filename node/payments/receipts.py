"""Receipts: ten letters and digits that name a payment and lead back to it, made of its place in the log.

The field's scheme: year (N = 2019 ... U = 2026), month (A..L), day (1..9, A..V), then seven more. These seven are the
position in the log and the payment's offset there, scattered so that a digit mistyped is not the neighbour's receipt.
The position is taken modulo POSITIONS, so within one day a code is unique as long as the log grows by fewer entries
than that (443 a second, all day), and which of all positions is meant follows from the day.

On the day of a restore two logs give receipts, and nobody knows how far the first one was. So a log that began on that
very day (node/ledger/generation.py) writes the month as M..X.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from functools import lru_cache

import numpy as np

from node.ledger.entry import BATCH_PAYMENTS_MAX
from node.ledger.generation import first_position_from
from node.ledger.history import Int64s

LETTERS = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"
_PAIRS = [first + second for first in LETTERS for second in LETTERS]
YEARS = "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
YEAR_FIRST = 2006
RECEIPT_LENGTH = 10
_CODES = len(LETTERS) ** 7
_ASCII, _PLACES = np.frombuffer(LETTERS.encode(), np.uint8), len(LETTERS) ** np.arange(6, -1, -1)
POSITIONS = _CODES // BATCH_PAYMENTS_MAX
_SCATTER = 48_431_302_157  # no factor in common with _CODES (powers of 2 and 3), and near its golden section
_GATHER = pow(_SCATTER, -1, _CODES)
# Local time of a currency's country, in minutes before UTC; never changed, or receipts would no longer lead back.
_UTC_OFFSET_MINUTES = {404: 180, 800: 180, 834: 180, 566: 60, 710: 120}
_EARLIEST_MINUTES = max(_UTC_OFFSET_MINUTES.values())  # before midnight in UTC a day begins somewhere
_MONTHS = 12
_QUARTER_NS = 900 * 1_000_000_000
_DAY_NS = 86_400 * 1_000_000_000
_OFFSET_NS_MAX = 14 * 3_600 * 1_000_000_000


@dataclass(frozen=True, slots=True)
class Place:
    """What a receipt says: the day, and the position modulo POSITIONS."""

    day: date
    residue: int
    offset: int

    @property
    def span_ns(self) -> tuple[int, int]:
        """Within these two times the payment was made, wherever on earth that day was meant."""
        midnight_ns = int(datetime(self.day.year, self.day.month, self.day.day, tzinfo=UTC).timestamp()) * 1_000_000_000
        return midnight_ns - _OFFSET_NS_MAX, midnight_ns + _DAY_NS + _OFFSET_NS_MAX

    def first_position_from(self, position: int) -> int:
        return position + (self.residue - position) % POSITIONS


def receipt_of(position: int, offset: int, timestamp_ns: int, ledger: int) -> str:
    """Of the payment at `offset` of the entry at `position`; `ledger` is the currency's ISO 4217 number."""
    number = (position % POSITIONS * BATCH_PAYMENTS_MAX + offset) * _SCATTER % _CODES
    number, last = divmod(number, len(_PAIRS))
    number, middle = divmod(number, len(_PAIRS))
    first, second = divmod(number, len(_PAIRS))
    day, day_of_restore, restored_from = _day_letters(timestamp_ns // _QUARTER_NS, ledger)
    if position >= restored_from:
        day = day_of_restore
    return f"{day}{LETTERS[first]}{_PAIRS[second]}{_PAIRS[middle]}{_PAIRS[last]}"


def receipts_of(position: int, offsets: Int64s, timestamp_ns: int, ledgers: Sequence[int]) -> list[bytes]:
    """The same of many payments of one entry."""
    first = position % POSITIONS * BATCH_PAYMENTS_MAX * _SCATTER % _CODES
    codes = _ASCII[((first + offsets * _SCATTER) % _CODES)[:, None] // _PLACES % len(LETTERS)]
    days = {ledger: receipt_of(position, 0, timestamp_ns, ledger)[:3].encode() for ledger in set(ledgers)}
    return [days[ledger] + code for ledger, code in zip(ledgers, codes.view("S7").ravel().tolist(), strict=True)]


@lru_cache(maxsize=16)
def _day_letters(quarter: int, ledger: int) -> tuple[str, str, int]:
    """The day; the same in a log that was restored on it; from which position on that is so. All of it holds for a
    quarter of an hour, and is asked for each payment within it."""
    minutes = quarter * 15 + _UTC_OFFSET_MINUTES.get(ledger, 0)
    local = datetime.fromtimestamp(minutes * 60, UTC)
    year, day = YEARS[(local.year - YEAR_FIRST) % len(YEARS)], LETTERS[local.day]
    month, of_restore = LETTERS[9 + local.month], LETTERS[9 + _MONTHS + local.month]
    begins_at = minutes - minutes % 1_440 - _EARLIEST_MINUTES
    return f"{year}{month}{day}", f"{year}{of_restore}{day}", first_position_from(begins_at * 60)


def place_of(receipt: str) -> Place | None:
    """None = no receipt that could ever have been given."""
    text = receipt.strip().upper()
    if len(text) != RECEIPT_LENGTH or any(letter not in LETTERS for letter in text):
        return None
    month, day = LETTERS.index(text[1]) - 9, LETTERS.index(text[2])
    if month > _MONTHS:
        month -= _MONTHS  # of the day of a restore
    try:
        made = date(YEAR_FIRST + YEARS.index(text[0]), month, day)
    except ValueError:
        return None
    residue, offset = divmod(int(text[3:], 36) * _GATHER % _CODES, BATCH_PAYMENTS_MAX)
    return Place(made, residue, offset) if residue < POSITIONS else None
