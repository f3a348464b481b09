"""Defines local time for each currency. A currency's business day ends at local midnight.

Twelve currencies always use the time of their country, and all others use the operator's time zone. Offsets never come
from the host's time-zone database, so all replicas, and a replay years later, agree on every midnight. This module
reads no clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from functools import cache

from kibubu_client import operator

OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX = operator.OFFSET_MINUTES_MIN, operator.OFFSET_MINUTES_MAX
_NS, _DAY_S = 1_000_000_000, 86_400
_EPOCH = date(1970, 1, 1).toordinal()


@dataclass(frozen=True, slots=True, order=True)
class Clock:
    offset_minutes: int  # ahead of UTC

    @property
    def offset_s(self) -> int:
        return 60 * self.offset_minutes

    @property
    def zone(self) -> timezone:
        return timezone(timedelta(minutes=self.offset_minutes))

    def __str__(self) -> str:
        """Return the offset in the form `UTC+03:00`."""
        return str(self.zone)

    def local(self, timestamp_ns: int) -> datetime:
        """Return the local time, truncated to seconds. Rounding would carry 23:59:59.9 into the next day."""
        return datetime.fromtimestamp(timestamp_ns // _NS, self.zone)

    def date_of(self, timestamp_ns: int) -> date:
        return date.fromordinal(_EPOCH + self.day_number(timestamp_ns))

    def day_number(self, timestamp_ns: int) -> int:
        """Return the local day of a timestamp, counted in days since 1 January 1970."""
        return (timestamp_ns // _NS + self.offset_s) // _DAY_S

    def day_start_ns(self, day_number: int) -> int:
        return (day_number * _DAY_S - self.offset_s) * _NS

    def midnight_ns(self, timestamp_ns: int, days_later: int = 0) -> int:
        """Return the start of the local day that contains `timestamp_ns`, or of the day `days_later` after it."""
        return self.day_start_ns(self.day_number(timestamp_ns) + days_later)

    def start_ns(self, day: date) -> int:
        return self.day_start_ns(day.toordinal() - _EPOCH)

    def end_ns(self, day: date) -> int:
        """Return the exclusive end of a local day, which is the next midnight."""
        return self.start_ns(day) + _DAY_S * _NS

    def timestamp_ns(self, moment: datetime) -> int:
        """Convert a datetime to Unix nanoseconds, in whole seconds.

        A naive one uses this clock's zone, not the host's.
        """
        return int(moment.replace(tzinfo=moment.tzinfo or self.zone).timestamp()) * _NS


_clock_at = cache(Clock)
HOME = _clock_at(operator.DEFAULT_OPERATOR.offset_minutes)
"""The value of `home_clock()` without an `[operator]` table."""

COUNTRY_CLOCKS = {currency: _clock_at(minutes) for currency, minutes in operator.FIXED_OFFSETS_MINUTES.items()}


def home_clock() -> Clock:
    """Return the clock of the operator's time zone."""
    return _clock_at(operator.current_operator().offset_minutes)


def clock_of(currency: str) -> Clock:
    """Return the clock of the currency with this ISO 4217 code."""
    return COUNTRY_CLOCKS.get(currency) or home_clock()


def date_of_day(day_number: int) -> date:
    """Return the date of a day that is counted from 1 January 1970."""
    return date.fromordinal(_EPOCH + day_number)


def day_of_date(day: date) -> int:
    return day.toordinal() - _EPOCH
