"""This module finds unclaimed balances: money whose owner has not used the account for a given time.

Only the owner's own actions are activity (see the index's table `uses`). Savings belong to their wallet, so they are
unclaimed when the wallet is.
"""

from __future__ import annotations

import calendar
from datetime import date
from typing import Any

import sqlalchemy as sa

from console.database.columns import total
from console.finance.balances import day_number
from console.index import queries
from console.index.tables import accounts, balances, openings, uses
from console.index.writer import HOLDERS


def months_before(day: date, months: int) -> date:
    """Return the same day of an earlier month, or that month's last day if it is shorter."""
    year, month = divmod(day.year * 12 + day.month - 1 - months, 12)
    return date(year, month + 1, min(day.day, calendar.monthrange(year, month + 1)[1]))


def idle_accounts(db: sa.Connection, ledger: int, day: date, months: int, numbers: range, count: int) -> queries.Rows:
    """Return the accounts among `numbers` that had money at the end of `day`, and had been idle for `months` by then.

    A row has the account's details, `wallet_minor`, `savings_minor`, `opened_day`, and the days of the last activity up
    to `day` (`used_day`) and of the first activity after it (`later_day`). Either may be None.
    """
    last, idle_since = day_number(day), day_number(months_before(day, months))
    held = _money_by_owner(last, numbers)
    used = (
        sa.select(
            uses.c.account,
            sa.func.max(uses.c.day).filter(uses.c.day <= last).label("used_day"),
            sa.func.min(uses.c.day).filter(uses.c.day > last).label("later_day"),
        )
        .where(uses.c.account.between(numbers.start, numbers.stop - 1))
        .group_by(uses.c.account)
        .subquery()
    )
    query = (
        sa.select(
            accounts, held.c.wallet_minor, held.c.savings_minor, openings.c.day.label("opened_day"), used.c.used_day,
            used.c.later_day,
        )
        .select_from(held)
        .join(accounts, accounts.c.number == held.c.owner)
        .join(openings, openings.c.number == held.c.owner)
        .outerjoin(used, used.c.account == held.c.owner)
        .where(accounts.c.ledger == ledger, accounts.c.kind.in_([*map(int, HOLDERS)]))
        .where(held.c.wallet_minor + held.c.savings_minor > 0)
        .where(sa.func.coalesce(used.c.used_day, openings.c.day) <= idle_since)
    )  # fmt: skip
    return list(db.execute(query.order_by(accounts.c.number).limit(count)).mappings())


def _money_by_owner(last: int, owners: range) -> sa.Subquery:
    """Return the query for each owner's wallet and savings at the end of a day."""
    latest = (
        sa.select(balances.c.account, sa.func.max(balances.c.day).label("day"))
        .where(balances.c.day <= last, balances.c.account >= owners.start)  # savings are opened after their wallet
        .group_by(balances.c.account)
        .subquery()
    )
    is_wallet = openings.c.number == openings.c.owner

    def summed(condition: sa.ColumnElement[bool], name: str) -> sa.Label[Any]:
        return total(sa.case((condition, balances.c.balance_minor), else_=0)).label(name)

    return (
        sa.select(openings.c.owner, summed(is_wallet, "wallet_minor"), summed(~is_wallet, "savings_minor"))
        .select_from(latest)
        .join(balances, (balances.c.account == latest.c.account) & (balances.c.day == latest.c.day))
        .join(openings, openings.c.number == latest.c.account)
        .where(openings.c.owner.between(owners.start, owners.stop - 1))
        .group_by(openings.c.owner)
        .subquery()
    )
