"""The one definition of local time: a currency's country has a clock, and every day of that money ends by it.

The offsets stand here and not in the host's time-zone database, so that all replicas, and a replay years later, agree
on every midnight. None of these countries has summer time. Nothing here reads a clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone

OFFSET_MINUTES_MIN, OFFSET_MINUTES_MAX = -720, 840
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
        """`UTC+03:00`."""
        return str(self.zone)

    def local(self, timestamp_ns: int) -> datetime:
        """What the clock shows, cut to the second: rounding would carry 23:59:59.9 into the next day."""
        return datetime.fromtimestamp(timestamp_ns // _NS, self.zone)

    def date_of(self, timestamp_ns: int) -> date:
        return date.fromordinal(_EPOCH + self.day_number(timestamp_ns))

    def day_number(self, timestamp_ns: int) -> int:
        """Days since 1 January 1970."""
        return (timestamp_ns // _NS + self.offset_s) // _DAY_S

    def day_start_ns(self, day_number: int) -> int:
        return (day_number * _DAY_S - self.offset_s) * _NS

    def midnight_ns(self, timestamp_ns: int, days_later: int = 0) -> int:
        """The beginning of that moment's day, or of a later one."""
        return self.day_start_ns(self.day_number(timestamp_ns) + days_later)

    def start_ns(self, day: date) -> int:
        return self.day_start_ns(day.toordinal() - _EPOCH)

    def end_ns(self, day: date) -> int:
        """The first moment that is no longer of that day."""
        return self.start_ns(day) + _DAY_S * _NS

    def timestamp_ns(self, moment: datetime) -> int:
        """To the second. A moment that names no zone is read on this clock, never on the host's."""
        return int(moment.replace(tzinfo=moment.tzinfo or self.zone).timestamp()) * _NS


_GHANA, _WEST_AFRICA, _CENTRAL_AFRICA, _EAST_AFRICA = Clock(0), Clock(60), Clock(120), Clock(180)

HOME = _EAST_AFRICA
"""Of money that belongs to none of the countries here, such as USD and EUR."""

# A currency's clock is never changed: the closed days that nodes have stored ended by it.
COUNTRY_CLOCKS = {
    "GHS": _GHANA,
    "NGN": _WEST_AFRICA,
    **dict.fromkeys(("ZAR", "RWF", "ZMW", "MWK", "MZN", "LSL", "SZL"), _CENTRAL_AFRICA),
    **dict.fromkeys(("KES", "UGX", "TZS"), _EAST_AFRICA),
}


def clock_of(currency: str) -> Clock:
    """By the currency's ISO 4217 letters."""
    return COUNTRY_CLOCKS.get(currency, HOME)
