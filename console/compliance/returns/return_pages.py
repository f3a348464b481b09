"""This module serves the downloads of the monthly return and of the unclaimed balances, and finds those balances."""

from __future__ import annotations

import calendar
import re
from datetime import date, timedelta
from typing import Any

import sqlalchemy as sa
from starlette.responses import Response

from console import labels
from console.compliance.returns.figures import Month
from console.compliance.returns.monthly import MonthlyReturn
from console.database.columns import total
from console.errors import RefusedError
from console.finance.bank.scope import index_is_behind
from console.index import queries
from console.index.tables import accounts, balances, openings, uses
from console.index.writer import HOLDERS
from console.languages import N_
from console.limits import IDLE_MONTHS_DEFAULT, IDLE_MONTHS_MAX, RETURN_READ_S_MAX, SHEET_ROWS_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download, download_workbook
from console.web.routes import Pages
from kibubu_client.country_clock import date_of_day, day_of_date
from kibubu_shared.admin.access.console_users import COMPLIANCE, FINANCE
from kibubu_shared.admin.vocabulary import AccountKind

pages = Pages()
_ROLES = (COMPLIANCE, FINANCE)
_MONTH = re.compile(r"(2[01][0-9]{2})-(0[1-9]|1[0-2])")
_ACCOUNT_MAX = (1 << 32) - 1
_UNCLAIMED_TITLES = (
    N_("Account"), N_("Kind"), N_("Name"), N_("Number"), N_("Opened"), N_("Last activity"), N_("Currency"),
    N_("Balance"), N_("Savings"), N_("Total"), N_("Used again on"),
)  # fmt: skip


def months_before(day: date, months: int) -> date:
    """Return the same day of an earlier month, or that month's last day if it is shorter."""
    year, month = divmod(day.year * 12 + day.month - 1 - months, 12)
    return date(year, month + 1, min(day.day, calendar.monthrange(year, month + 1)[1]))


def idle_accounts(db: sa.Connection, ledger: int, day: date, months: int, numbers: range, count: int) -> queries.Rows:
    """Return the accounts among `numbers` that had money at the end of `day`, and had been idle for `months` by then.

    A row has the account's details, `wallet_minor`, `savings_minor`, `opened_day`, and the days of the last activity up
    to `day` (`used_day`) and of the first activity after it (`later_day`). Either may be None.

    Only the owner's own actions are activity (see the index's table `uses`). Savings belong to their wallet, so they
    are unclaimed when the wallet is.
    """
    last, idle_since = day_of_date(day), day_of_date(months_before(day, months))
    held = _money_by_owner(last, numbers)
    used_day = sa.func.max(uses.c.day).filter(uses.c.day <= last).label("used_day")
    later_day = sa.func.min(uses.c.day).filter(uses.c.day > last).label("later_day")
    is_wanted = uses.c.account.between(numbers.start, numbers.stop - 1)
    used = sa.select(uses.c.account, used_day, later_day).where(is_wanted).group_by(uses.c.account).subquery()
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
    wanted = balances.c.day <= last, balances.c.account >= owners.start  # savings are opened after their wallet
    last_day = sa.func.max(balances.c.day).label("day")
    latest = sa.select(balances.c.account, last_day).where(*wanted).group_by(balances.c.account).subquery()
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


@pages.get("/returns", _ROLES)
def _forms(ctx: RequestContext) -> Response:
    month_end = ctx.today.replace(day=1) - timedelta(days=1)
    return ctx.page(
        "returns/downloads.html", month_end=month_end, months=IDLE_MONTHS_DEFAULT, currencies=ctx.currencies
    )


def _require_whole(ctx: RequestContext, last: date, field: str) -> None:
    """Refuse a period that has not ended, or that the search index does not cover up to its last moment."""
    if last >= ctx.today:
        raise RefusedError(N_("This period has not ended yet."), field=field)
    with ctx.parts.index.reading():
        as_of_ns = ctx.parts.index.as_of_ns
    if as_of_ns < ctx.currency.clock.end_ns(last) - 1:
        raise index_is_behind(as_of_ns, ctx.currency)


@pages.get("/returns/monthly", _ROLES, back=_forms)
def _monthly(ctx: RequestContext) -> Response:
    if (found := _MONTH.fullmatch(ctx.text("month"))) is None:
        raise RefusedError(N_("Enter a month, such as 2027-01."), field="month")
    month = Month(ctx.currency, date(int(found[1]), int(found[2]), 1))
    _require_whole(ctx, month.last, "month")
    made = MonthlyReturn(ctx, month)
    name = f"monthly-return-{ctx.currency.letters}-{month}{'-INCOMPLETE' if made.warnings else ''}"
    response = download_workbook(name, made.sheets)
    ctx.record("downloaded", "/returns", name)
    return response


@pages.get("/returns/unclaimed", _ROLES, back=_forms)
def _unclaimed(ctx: RequestContext) -> Response:
    day, letters = ctx.day("day"), ctx.currency.letters
    months = ctx.number("months", low=1, high=IDLE_MONTHS_MAX) if ctx.text("months") else IDLE_MONTHS_DEFAULT
    first = ctx.number("first", low=1) if ctx.text("first") else 1
    last = ctx.number("last", low=first) if ctx.text("last") else _ACCOUNT_MAX
    with ctx.parts.index.reading(RETURN_READ_S_MAX) as db:
        _require_whole(ctx, day, "day")
        numbers = range(first, last + 1)
        found = idle_accounts(db, ctx.currency.number, day, months, numbers, SHEET_ROWS_MAX + 1)
    if len(found) > SHEET_ROWS_MAX:
        raise RefusedError(
            N_("The list has more than {count} rows. Download it in parts, and end this part at account {number}."),
            field="last", count=f"{SHEET_ROWS_MAX:,}", number=found[-2]["number"],
        )  # fmt: skip
    part = "" if (first, last) == (1, _ACCOUNT_MAX) else f"-accounts-{first}-{last}"
    name = f"unclaimed-{letters}-{day}-{months}-months{part}"
    heading = f"{ctx.say(N_('Unclaimed balances'))}, {letters}, {day}"
    sheet = Sheet(name, heading, [*map(ctx.say, _UNCLAIMED_TITLES)], (_unclaimed_row(ctx, one) for one in found))
    response = download(sheet, ctx.text("as"))
    ctx.record("downloaded", "/returns", name)
    return response


def _unclaimed_row(ctx: RequestContext, one: queries.Row) -> list[Cell]:
    opened, used, later = (
        "" if one[name] is None else str(date_of_day(one[name])) for name in ("opened_day", "used_day", "later_day")
    )
    amounts_minor = one["wallet_minor"], one["savings_minor"], one["wallet_minor"] + one["savings_minor"]
    is_phone = one["kind"] == AccountKind.CUSTOMER and one["handle"]
    return [
        str(one["number"]), ctx.say(labels.account_kind(one["kind"])), one["name"],
        f"+{one['handle']}" if is_phone else one["handle"], opened, used, ctx.currency.letters,
        *(Amount(minor, ctx.currency) for minor in amounts_minor), later,
    ]  # fmt: skip
