"""Parses the dates and signed amounts in a bank's or a partner's statement. An ambiguous value raises ValueError."""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from datetime import date
from functools import lru_cache

from kibubu_shared.tables import values
from kibubu_shared.tables.header import folded
from kibubu_shared.tables.problems import quoted

ORDERS = ("day", "month", "year")  # which comes first in 03/04/27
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
_MONTHS = ("jan", "feb fev", "mar mac", "apr avr abr", "may mai mei", "jun juin", "jul juil", "aug aou ago", "sep set",
           "oct out okt", "nov", "dec dez des")  # fmt: skip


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
        return (sign or 1) * values.amount_minor(_NO_ZERO.sub("0", unsigned), currency, decimal_mark)
    except values.AmbiguousError as error:
        raise ValueError(f"{str(error).rpartition(':')[0]}: choose the decimal mark") from error


@lru_cache(maxsize=4_096)  # a table has few distinct dates
def _is_date(text: str) -> bool:
    return any(_day(text, order) for order in ORDERS)


def is_date(text: str) -> bool:
    return _is_date(_without_time(text))


def depends_on_order(text: str) -> bool:
    return bool(_NUMERIC.fullmatch(_without_time(text)))


def order_of(texts: Collection[str]) -> str:
    """Return the only order in which all of a file's dates are valid, or "" if there are several or none."""
    numeric = {_without_time(text) for text in texts if depends_on_order(text)}
    readings = {order: [day for text in numeric if (day := _day(text, order))] for order in ORDERS}
    valid = {order: days for order, days in readings.items() if days and len(days) == len(numeric)}
    likely = [order for order, days in valid.items() if (max(days) - min(days)).days <= _PERIOD_DAYS_MAX] or [*valid]
    return likely[0] if len(likely) == 1 else ""


def day_of(text: str, order: str) -> date:
    """Parse a date as the bank wrote it, without converting time zones. `order` may be "" if it is unknown."""
    bare = _without_time(text)
    days = sorted({day for one in ([order] if order else ORDERS) if (day := _day(bare, one))})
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
        month = next((at for at, starts in enumerate(_MONTHS, 1) if name.startswith(tuple(starts.split()))), 0)
        year, day = int(found["year"]), int(found["day"])
    with suppress(ValueError):
        return date(year + 2000 * (year < 100), month, day)
    return None
