"""This module serves the downloads of the monthly return and of the list of unclaimed balances."""

from __future__ import annotations

import re
from datetime import date, timedelta

from starlette.responses import Response

from console import labels
from console.care.search import currencies_in_use
from console.compliance.returns import unclaimed
from console.compliance.returns.figures import Month
from console.compliance.returns.monthly import MonthlyReturn
from console.errors import RefusedError
from console.index import queries
from console.languages import N_
from console.limits import IDLE_MONTHS_DEFAULT, IDLE_MONTHS_MAX, RETURN_READ_S_MAX, SHEET_ROWS_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download, download_workbook
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.country_clock import date_of_day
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


@pages.get("/returns", _ROLES)
def _forms(ctx: RequestContext) -> Response:
    month_end = ctx.today.replace(day=1) - timedelta(days=1)
    return ctx.page(
        "returns/downloads.html", month_end=month_end, months=IDLE_MONTHS_DEFAULT, currencies=currencies_in_use(ctx)
    )


def _require_whole(ctx: RequestContext, last: date, field: str) -> None:
    """Refuse a period that has not ended, or that the search index does not cover up to its last moment."""
    if last >= ctx.today:
        raise RefusedError(N_("This period has not ended yet."), field=field)
    with ctx.parts.index.reading():
        as_of_ns = ctx.parts.index.as_of_ns
    if as_of_ns < ctx.currency.clock.end_ns(last) - 1:
        raise RefusedError(
            N_("The search index has only reached {time}. Try again when it covers this period."),
            time=time_text(as_of_ns, ctx.currency.letters),
        )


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
        found = unclaimed.idle_accounts(db, ctx.currency.number, day, months, numbers, SHEET_ROWS_MAX + 1)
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
