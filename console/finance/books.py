"""This module serves a day's trial balance from the ledger, and the revenue report from the search index."""

from __future__ import annotations

from datetime import timedelta

from starlette.responses import Response

from console import labels
from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.finance.bank.matching import EPOCH
from console.index import queries
from console.languages import N_
from console.limits import INDEX_FRESH_S, REPORT_DAYS_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_admin.access.console_users import FINANCE
from kibubu_admin.reports import books

pages = Pages()
_ROLES = (FINANCE,)
_TRIAL_TITLES = (N_("Accounts"), N_("Opening"), N_("Debits"), N_("Credits"), N_("Closing"))
_REVENUE_TITLES = (
    N_("Day"),
    N_("Kind"),
    N_("Payments"),
    N_("Amount"),
    N_("Revenue"),
    N_("Excise duty"),
    N_("Commission"),
)
_SUMS = ("amount_minor", "fee_minor", "duty_minor", "commission_minor")


@pages.get("/books", _ROLES)
def _trial_balance(ctx: RequestContext) -> Response:
    currency, day = ctx.currency, min(ctx.day("day", ctx.today), ctx.today)
    found = books.trial_balance(ctx.caller, day if day < ctx.today else None, {currency.number})
    figures = [
        (
            one.balance_minor + one.span_debits_minor - one.span_credits_minor,
            one.span_debits_minor,
            one.span_credits_minor,
            one.balance_minor,
        )
        for one in found
    ]
    totals = [sum(row[column] for row in figures) for column in range(4)]
    names = [*(labels.account_kind(one.kind) for one in found), N_("Total")]
    rows: list[list[Cell]] = [
        [ctx.say(name), *(Amount(minor, currency) for minor in row)]
        for name, row in zip(names, [*figures, totals], strict=True)
    ]
    heading = f"{ctx.say(N_('Trial balance'))}, {currency.letters}, {day}"
    sheet = Sheet(f"trial-balance-{currency.letters}-{day}", heading, [*map(ctx.say, _TRIAL_TITLES)], rows)
    return _downloaded(ctx, sheet) or ctx.page(
        "finance/books.html", sheet=sheet, day=day, currencies=currencies_in_use(ctx),
        is_balanced=totals[3] == 0 and totals[1] == totals[2],
    )  # fmt: skip


@pages.get("/revenue", _ROLES)
def _revenue(ctx: RequestContext) -> Response:
    """Serve revenue, duty and commission by day and kind.

    A fee counts on the day on which it is posted, and a refunded fee counts against its reversal.
    """
    currency, last = ctx.currency, ctx.day("to", ctx.today)
    first = ctx.day("from", last - timedelta(days=6))
    if not 0 <= (last - first).days < REPORT_DAYS_MAX:
        raise RefusedError(N_("Choose 1 to {count} days."), field="from", count=REPORT_DAYS_MAX)
    as_of_ns = ctx.parts.index.as_of_ns
    with ctx.parts.index.reading() as db:
        found = queries.revenue(db, currency.number, (first - EPOCH).days, (last - EPOCH).days)
    rows: list[list[Cell]] = [
        [
            str(EPOCH + timedelta(days=row["day"])), ctx.say(labels.kind(row["kind"])), row["payments"],
            *(Amount(row[name], currency) for name in _SUMS),
        ]
        for row in found
    ]  # fmt: skip
    totals = {name: sum(row[name] for row in found) for name in ("payments", *_SUMS)}
    rows.append([ctx.say(N_("Total")), "", totals["payments"], *(Amount(totals[name], currency) for name in _SUMS)])
    heading = f"{ctx.say(N_('Revenue'))}, {currency.letters}, {first} – {last}"
    is_behind = as_of_ns < min(currency.clock.end_ns(last), ctx.parts.time_ns() - INDEX_FRESH_S * 1e9)
    if is_behind and ctx.text("as"):  # a download cannot show that it is incomplete
        raise RefusedError(
            N_("The search index has only reached {time}. Try again when it covers this period."),
            time=time_text(as_of_ns, currency.letters),
        )
    sheet = Sheet(f"revenue-{currency.letters}-{first}-{last}", heading, [*map(ctx.say, _REVENUE_TITLES)], rows)
    return _downloaded(ctx, sheet) or ctx.page(
        "finance/revenue.html", sheet=sheet, first=first, last=last, totals=totals, currencies=currencies_in_use(ctx)
    )


def _downloaded(ctx: RequestContext, sheet: Sheet) -> Response | None:
    if not ctx.text("as"):
        return None
    ctx.record("downloaded", ctx.request.url.path, sheet.heading)
    return download(sheet, ctx.text("as"))
