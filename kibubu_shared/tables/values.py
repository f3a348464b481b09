"""Parses the values in table cells, including the dates and signed amounts in a bank's or a partner's statement.

No parser guesses. An invalid or ambiguous value raises ValueError, whose message shows the value and how to correct it.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterable
from contextlib import suppress
from datetime import date
from decimal import Decimal
from functools import lru_cache

from kibubu_client.amounts import AMOUNT_CHARACTERS_MAX, currencies_named, readings, whole_minor, without_currency
from kibubu_client.currencies import currency_of
from kibubu_client.operator import CURRENCY_RULE
from kibubu_shared.tables.header import folded
from kibubu_shared.tables.problems import quoted

AMOUNT_MINOR_MAX = 10**14
EXPONENT = re.compile(r"[0-9]+(?:[.,][0-9]+)?[Ee][+-]?[0-9]{1,2}")
_DIGITS = re.compile(r"[0-9](?:[0-9.,' ]*[0-9])?")
_INVISIBLE = re.compile(r"[\x00\xad\u200b-\u200f\u202a-\u202e\u2060\u2066-\u2069\ufeff]")
_CLEAN = re.compile(r"(?!['=])[!-~]+(?: [!-~]+)*")  # matches nearly every cell
_WHOLE = re.compile(r"[0-9]{1,9}")  # matches most amounts
_KEPT_AS_TEXT = re.compile(r"""'([=+@-].*|[0-9]+)|="([^"]*)\"""")
_DATE = re.compile(r"(\w+)[-/. ]+(\w+)[-/., ]+([0-9]{1,4})(?:[T ]0?0:00(?::00)?)?", re.ASCII)
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
DATE_ORDERS = ("day", "month", "year")  # which comes first in 03/04/27
NOTHING = ("", "-", "–", "--")  # how banks fill the unused one of two amount columns
_CELL_CHARACTERS_MAX = 60  # the patterns see at most this much of a date or an amount
_PERIOD_DAYS_MAX = 3 * 366  # an order in which a file's dates would span more than this is not the file's order
_SIGNED = (
    (-1, re.compile(r"([^0-9]*)[-−–] ?([^-−–]+(?:/-)?)")),
    (-1, re.compile(r"([^0-9]*)\((.+)\)(.*)")),
    (-1, re.compile(r"(.*[^/ ]) ?[-−–]")),
    (-1, re.compile(r"(.+?) ?\(?(?:dr|db|od|(?<=[0-9 ])d)\.?\)?|dr\.? ?(.+)", re.IGNORECASE)),
    (1, re.compile(r"(.+?) ?\(?(?:cr|(?<=[0-9 ])c)\.?\)?|cr\.? ?(.+)|([^0-9]*)\+ ?(.+)|(.+?) ?\+", re.IGNORECASE)),
)
_NUMBER = re.compile(r"[^0-9]{0,6}[0-9][0-9.,'’ ]*[^0-9]{0,6}")
_NO_ZERO = re.compile(r"^(?=[.,][0-9]{1,2}$)")  # .50
_ZONES = {"Z": 0, "UTC": 0, "GMT": 0, "WAT": 60, "CAT": 120, "SAST": 120, "EAT": 180}
_OFFSET = re.compile(r"(?:UTC|GMT)? ?([+-])(0?[0-9]|1[0-4])(?::?([0-5][0-9]))?")
_TIME = re.compile(
    r"[T ,]+([0-9]{1,2}):([0-9]{2})(?::[0-9]{2}(?:\.[0-9]+)?)? ?([ap]m)? ?((?:Z|[A-Z]{3,4})?(?:[+-][0-9:]{1,5})?)\Z",
    re.IGNORECASE,
)
_NUMERIC = re.compile(r"([0-9]{1,2})[-/. ]([0-9]{1,2})[-/. ]([0-9]{2}|[0-9]{4})")
_YEAR_FIRST = re.compile(r"([0-9]{4})[-/.]([0-9]{1,2})[-/.]([0-9]{1,2})|(20[0-9]{2})([01][0-9])([0-3][0-9])")
_WORD, _DAY = r"(?P<month>[^\W\d_]{3,9})\.?", r"(?P<day>[0-9]{1,2})(?:st|nd|rd|th|er)?"
_NAMED = (
    re.compile(rf"(?:\w{{3,9}},? )??{_DAY}(?: de |[- /.]*){_WORD}(?: de |[- /,]*)(?P<year>(?:20)?[0-9]{{2}})"),
    re.compile(rf"(?:\w{{3,9}},? )?{_WORD}[- /]{_DAY}[- /,]+(?P<year>20[0-9]{{2}})"),
    re.compile(rf"(?P<year>20[0-9]{{2}})[- /]{_WORD}[- /]{_DAY}"),
)
# How the months begin in English, French, Portuguese and Swahili.
_MONTH_NAMES = ("jan", "feb fev", "mar mac", "apr avr abr", "may mai mei", "jun juin", "jul juil", "aug aou ago",
                "sep set", "oct out okt", "nov", "dec dez des")  # fmt: skip


class AmbiguousError(ValueError):
    """The text has two possible meanings."""


def cleaned(cell: str) -> str:
    """Normalise a cell's spaces and Unicode, and remove the escapes that make a spreadsheet treat it as text."""
    if _CLEAN.fullmatch(cell):
        return cell
    text = " ".join(unicodedata.normalize("NFC", _INVISIBLE.sub("", cell)).split())
    kept = _KEPT_AS_TEXT.fullmatch(text)
    return (kept[1] or kept[2]) if kept else text


def as_text(cell: str) -> str:
    """Escape a cell for CSV output so that it cannot run as a formula. `cleaned` removes the escape again."""
    return f"'{cell}" if cell.startswith(("=", "+", "-", "@")) else cell


def decimal_mark_of(cells: Iterable[str], separator: str) -> str:
    """Return the decimal mark on which a column's unambiguous numbers agree, or "" if it is unknown.

    If there are no such numbers, a comma separator implies a decimal point, because spreadsheets with decimal commas
    write semicolons.
    """
    marked = (cell for cell in cells if not cell.isdecimal())
    numbers = (found[0] for cell in marked if (found := _DIGITS.search(cell[:AMOUNT_CHARACTERS_MAX])))
    marks = {mark for found in map(readings, numbers) if len(found) == 1 for mark in found}
    if not marks and separator == ",":
        return "."
    return marks.pop() if len(marks) == 1 else ""


def number(text: str, decimal_mark: str) -> Decimal | None:
    """Parse a number, or return None if `text` is not one. Raise AmbiguousError if it has two readings."""
    if len(text) <= AMOUNT_CHARACTERS_MAX and EXPONENT.fullmatch(text):
        return Decimal(text.replace(",", "."))
    found = readings(text)
    if len(set(found.values())) < 2:
        return next(iter(found.values()), None)
    # No currency has three decimals, so 5.000 among amounts like 49.50 is reported as ambiguous, not read as five.
    if decimal_mark and decimal_mark not in text:
        return found[decimal_mark]
    small, large = sorted(found.values())
    raise AmbiguousError(f"{quoted(text)} may be {large} or about {small:.2f}: write one of these")


def amount_minor(text: str, letters: str, decimal_mark: str) -> int:
    exponent = currency_of(letters).exponent
    if _WHOLE.fullmatch(text):
        return int(text) * int(10**exponent)
    units = number(without_currency(text, letters), decimal_mark)
    minor = None if units is None else whole_minor(units, exponent)
    if minor is None:
        form = (
            f"with at most {exponent} decimals, such as 500 or 49.50" if exponent else "without decimals, such as 500"
        )
        raise ValueError(f"{quoted(text)} is not a valid amount: write {letters} {form}")
    if minor > AMOUNT_MINOR_MAX:
        raise ValueError(f"{quoted(text)} is more than the ledger can hold")
    return minor


def whole(text: str, least: int, most: int) -> int:
    found = number(text.removeprefix("-"), ".")
    if found is not None and text.startswith("-"):
        found = -found
    if found is None or not least <= found <= most or found != int(found):
        raise ValueError(f"must be a whole number from {least} to {most}, is {quoted(text)}")
    return int(found)


def currency(text: str) -> str:
    named = currencies_named(text)
    if len(named) != 1:
        rule = f"one of {', '.join(named)}" if named else CURRENCY_RULE
        raise ValueError(f"must be {rule}, is {quoted(text)}")
    return named[0]


def choice(text: str, choices: dict[str, frozenset[str]]) -> str:
    """Return the choice that `text` names, or raise ValueError. `choices` maps each choice to its other spellings."""
    word = folded(text)
    for name, others in choices.items():
        if word == folded(name) or word in others:
            return name
    raise ValueError(f"must be one of {', '.join(choices)}, is {quoted(text)}")


def day(text: str) -> date:
    found = _DATE.fullmatch(text)
    first, second, third = found.groups() if found else ("", "", "")
    is_year_first = len(third) < 4
    days = set()
    for year, month, of_month in (
        [(first, second, third)] if is_year_first else [(third, second, first), (third, first, second)]
    ):
        with suppress(ValueError, OverflowError):
            number = int(month) if month.isdecimal() else _MONTHS.index(month[:3].lower()) + 1
            days |= {date(int(year), number, int(of_month))} if len(year) == 4 else set()
    if len(days) > 1:
        raise AmbiguousError(f"{quoted(text)} may be {min(days)} or {max(days)}: write one of these")
    if not days:
        raise ValueError(f"must be a day such as 2027-01-31, is {quoted(text)}")
    return days.pop()


def is_number(text: str) -> bool:
    """Return whether a cell looks like an amount, with any sign and currency."""
    return len(text) <= _CELL_CHARACTERS_MAX and bool(_NUMBER.fullmatch(text)) and not is_date(text)


def split_sign(text: str) -> tuple[int, str]:
    """Return the sign that an amount states, or 0 if it states none, and the amount without it.

    -500, 500-, (500) and 500 DR are the same, and 500/- is five hundred shillings.
    """
    if not (text[:1].isdigit() and text[-1].isdigit()) and len(text) <= _CELL_CHARACTERS_MAX:
        for sign, form in _SIGNED[3:] + _SIGNED[:3] if text.lower().endswith(("(cr)", "(dr)")) else _SIGNED:
            if parts := form.fullmatch(text):
                return sign, "".join(parts.groups("")).strip()
    return 0, text


def has_side(text: str) -> bool:
    """Return whether an amount states its direction in letters, such as CR, and not with a sign or brackets."""
    sign, unsigned = split_sign(text)
    return bool(sign) and sum(map(str.isalpha, text)) > sum(map(str.isalpha, unsigned))


def signed_minor(text: str, currency: str, decimal_mark: str) -> int:
    sign, unsigned = split_sign(text)
    try:
        return (sign or 1) * amount_minor(_NO_ZERO.sub("0", unsigned), currency, decimal_mark)
    except AmbiguousError as error:
        raise ValueError(f"{str(error).rpartition(':')[0]}: choose the decimal mark") from error


@lru_cache(maxsize=4_096)  # a table has few distinct dates
def _is_date(text: str) -> bool:
    return any(_day(text, order) for order in DATE_ORDERS)


def is_date(text: str) -> bool:
    return _is_date(_without_time(text))


def depends_on_order(text: str) -> bool:
    return bool(_NUMERIC.fullmatch(_without_time(text)))


def order_of(texts: Collection[str]) -> str:
    """Return the only order in which all of a file's dates are valid, or "" if there are several or none."""
    numeric = {_without_time(text) for text in texts if depends_on_order(text)}
    readings = {order: [day for text in numeric if (day := _day(text, order))] for order in DATE_ORDERS}
    valid = {order: days for order, days in readings.items() if days and len(days) == len(numeric)}
    likely = [order for order, days in valid.items() if (max(days) - min(days)).days <= _PERIOD_DAYS_MAX] or [*valid]
    return likely[0] if len(likely) == 1 else ""


def day_of(text: str, order: str) -> date:
    """Parse a date as the bank wrote it, without converting time zones. `order` may be "" if it is unknown."""
    bare = _without_time(text)
    days = sorted({day for one in ([order] if order else DATE_ORDERS) if (day := _day(bare, one))})
    if len(days) > 1:
        raise ValueError(f"{quoted(text)} may be {days[-2]} or {days[-1]}: choose the date format")
    if days:
        return days[0]
    if order and depends_on_order(text):
        raise ValueError(f"{quoted(text)} is not a valid date if the {order} comes first")
    raise ValueError(f"must be a day such as 2027-01-31, is {quoted(text)}")


def zone_in(title: str) -> str:
    """Return the time zone in a title such as `Date (UTC+1)`, or ""."""
    found = re.search(rf"(?<![A-Z])(?:{_OFFSET.pattern}|{'|'.join(_ZONES)})(?![A-Z0-9])", title.upper())
    return found[0].strip() if found else ""


def zone_minutes(zone: str) -> int:
    """Return how far a time zone such as `EAT` or `+03:00` is ahead of UTC."""
    if found := _OFFSET.fullmatch(zone.upper()):
        return int(f"{found[1]}1") * (60 * int(found[2]) + int(found[3] or 0))
    if zone.upper() not in _ZONES:
        raise ValueError(f"the time zone must be UTC or an offset such as +03:00, is {quoted(zone)}")
    return _ZONES[zone.upper()]


def split_time(text: str, usual_minutes: int, wanted_minutes: int) -> tuple[str, int]:
    """Return a date without its time, and the days to add in the wanted zone. A time may name its own zone."""
    if not (found := _TIME.search(text[:_CELL_CHARACTERS_MAX])):
        return text, 0
    hour, minute, half, zone = found.groups()
    hours = int(hour) % 12 + 12 * (half.lower() == "pm") if half else int(hour)
    minutes = 60 * hours + int(minute) + wanted_minutes - (zone_minutes(zone) if zone else usual_minutes)
    return text[: found.start()], minutes // (24 * 60)


def _without_time(text: str) -> str:
    return _TIME.sub("", text[:_CELL_CHARACTERS_MAX])


def _day(text: str, order: str) -> date | None:
    year = month = day = 0
    if found := _NUMERIC.fullmatch(text):
        first, second, third = map(int, found.groups())
        if order != "year":
            year, (month, day) = third, (second, first) if order == "day" else (first, second)
        elif len(found[1]) == 2:
            year, month, day = first, second, third
    elif found := _YEAR_FIRST.fullmatch(text):
        year, month, day = (int(part) for part in found.groups() if part)
    elif found := next(filter(None, (form.fullmatch(text) for form in _NAMED)), None):
        name = folded(found["month"])
        month = next((at for at, starts in enumerate(_MONTH_NAMES, 1) if name.startswith(tuple(starts.split()))), 0)
        year, day = int(found["year"]), int(found["day"])
    with suppress(ValueError):
        return date(year + 2000 * (year < 100), month, day)
    return None
