"""Calculates the days on which an order is due. Days are counted from 1970, and this module reads no clock.

Each order belongs to one slot for life: every day, one weekday, one day of the month, or one date. The slot is part of
the order's key, so a day's orders are found without reading the others, and without a write for each instalment.
"""

from __future__ import annotations

from calendar import monthrange

from kibubu.standing_orders.v1.standing_orders_pb2 import Terms

from kibubu_client.country_clock import date_of_day

_WEEK_DAYS, _MONTH_DAYS_MAX, _YEAR_MONTHS = 7, 31, 12
_DAY_MAX = 84_000  # in the year 2199


def schedule_problem(terms: Terms, today: int) -> str:
    """Return the field and the rule that a new order's schedule breaks, or ""."""
    if terms.every_days not in (0, 1, _WEEK_DAYS) or (terms.every_days and terms.every_months):
        return "every_days: must be 1 or 7, or 0 if the order is monthly or pays once"
    if terms.every_months > _YEAR_MONTHS:
        return "every_months: must be at most 12"
    if not terms.first_day and not 1 <= terms.day_of_month <= _MONTH_DAYS_MAX:
        return "day_of_month: must be 1 to 31"
    if terms.first_day and not today < terms.first_day <= _DAY_MAX:
        return "first_day: must be tomorrow or later, and before the year 2200"
    if terms.last_day and not completed_schedule(terms, today).first_day <= terms.last_day <= _DAY_MAX:
        return "last_day: must be the first day or later, and before the year 2200"
    return ""


def completed_schedule(terms: Terms, today: int) -> Terms:
    """Return a copy with both `first_day` and `day_of_month`."""
    full = Terms()
    full.CopyFrom(terms)
    if terms.first_day:
        full.day_of_month = date_of_day(terms.first_day).day
    else:
        days = range(today + 1, today + 1 + _MONTH_DAYS_MAX)
        full.first_day = next(day for day in days if terms.day_of_month in _days_of_month(day))
    return full


def _days_of_month(day: int) -> range:
    """Return the days of the month that fall due on this day. A month's last day stands in for those that it lacks."""
    date = date_of_day(day)
    is_last = date.day == monthrange(date.year, date.month)[1]
    return range(date.day, (_MONTH_DAYS_MAX if is_last else date.day) + 1)


def slot_of(terms: Terms) -> str:
    if terms.every_months:
        return f"m{terms.day_of_month}"
    if terms.every_days:
        return "d" if terms.every_days == 1 else f"w{terms.first_day % _WEEK_DAYS}"
    return f"o{terms.first_day}"


def slots_on(day: int) -> list[str]:
    """Return the slots that can hold an order that is due on this day."""
    return [*(f"m{one}" for one in _days_of_month(day)), f"o{day}", f"w{day % _WEEK_DAYS}", "d"]


def is_due(terms: Terms, day: int) -> bool:
    if day < terms.first_day or 0 < terms.last_day < day:
        return False
    if terms.every_days:
        return (day - terms.first_day) % terms.every_days == 0
    if not terms.every_months:
        return day == terms.first_day
    first, date = date_of_day(terms.first_day), date_of_day(day)
    months = (date.year - first.year) * _YEAR_MONTHS + date.month - first.month
    return months % terms.every_months == 0 and terms.day_of_month in _days_of_month(day)


def interval_days_max(terms: Terms) -> int:
    return terms.every_days or terms.every_months * _MONTH_DAYS_MAX or 1


def next_due_day(terms: Terms, from_day: int) -> int:
    """Return the first due day that is not before `from_day`, or 0 after the last one."""
    start = max(from_day, terms.first_day)
    return next((day for day in range(start, start + interval_days_max(terms)) if is_due(terms, day)), 0)
