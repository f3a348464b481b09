"""Parses dates and times on the command line. They carry no time zone; that of the account's country applies."""

from __future__ import annotations

from datetime import date, datetime

import click

DAY_MIN, DAY_MAX = date(1970, 1, 2), date(2261, 12, 31)  # The ledger stores nanoseconds since 1970 in 63 bits.
DAY = click.DateTime(["%Y-%m-%d"])


def day_of(option: str, moment: datetime | None) -> date | None:
    return _countable(option, moment).date() if moment else None


def moment_of(option: str, text: str) -> datetime:
    for form in ("%Y-%m-%d", "%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S"):
        try:
            return _countable(option, datetime.strptime(text, form))  # noqa: DTZ007
        except ValueError:
            continue
    raise click.ClickException(
        f"{option}: must be a date with an optional time, such as '2026-11-24 17:30', is {text!r}"
    )


def _countable(option: str, moment: datetime) -> datetime:
    if not DAY_MIN <= moment.date() <= DAY_MAX:
        raise click.ClickException(f"{option}: must be from {DAY_MIN} to {DAY_MAX}, is {moment.date()}")
    return moment
