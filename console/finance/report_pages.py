"""This module serves the daily reconciliation reports and their sign-off."""

from __future__ import annotations

from datetime import date, timedelta

from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import not_found
from console.finance.balances import balance_rows, obligation_of
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.coverage import Obligation
from console.finance.bank.reports import BankReport, Reports, Signed
from console.finance.bank.scope import Scope
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_shared.admin.access.console_users import FINANCE

pages = Pages()
_ROLES = (FINANCE,)
_DAYS_SHOWN = 14


@pages.get("/trust/reports", _ROLES)
def _days(ctx: RequestContext) -> Response:
    scope = Scope.of(ctx)
    reports, accounts = Reports(scope), BankAccounts(scope)
    first = min((one.first_day for one in (*accounts.listed(), *accounts.listed(removed=True))), default=ctx.today)
    days = (ctx.today - timedelta(days=ago) for ago in range(1, (ctx.today - first).days + 1))
    page = paging.by_offset(ctx, days, size=_DAYS_SHOWN)
    newest = ((day, next(iter(reports.signed(day)), None)) for day in page.rows)
    rows = [(day, signed, signed is not None and reports.has_changed(signed)) for day, signed in newest]
    return ctx.page("finance/reports.html", page=page, rows=rows, currencies=currencies_in_use(ctx))


def _obligation(ctx: RequestContext, day: date) -> Obligation:
    Scope.of(ctx).require_index(day)
    return obligation_of(balance_rows(ctx, day, day))


@pages.get("/trust/report", _ROLES, back=_days)
def _report(ctx: RequestContext) -> Response:
    """Serve a signed version of a day's report. Unsigned or changed figures are calculated, and can be signed."""
    day, reports = min(ctx.day("day"), ctx.today), Reports(Scope.of(ctx))
    versions = reports.signed(day)
    wanted = ctx.number("version") if ctx.text("version") else len(versions)
    signed = next((one for one in versions if one.version == wanted), None)
    if wanted and signed is None:
        raise not_found()
    is_changed = signed is not None and reports.has_changed(signed)
    current = reports.current(day, _obligation(ctx, day)) if signed is None or is_changed else None
    if ctx.text("as"):
        shown = signed.report if signed is not None else current
        assert shown is not None
        sheet = _sheet(ctx, shown, signed, is_changed)
        ctx.record("downloaded", "/trust/reports", sheet.heading)
        return download(sheet, ctx.text("as"))
    return ctx.page(
        "finance/report.html", day=day, signed=signed, versions=versions, current=current, figures=figures,
        may_sign=current is not None and day < ctx.today and wanted == len(versions),
    )  # fmt: skip


def figures(ctx: RequestContext, report: BankReport) -> list[tuple[str, int]]:
    """Return the report's lines, each with a label and an amount."""
    say, owed, rows = ctx.say, report.obligation, []
    for one in report.bank.balances:
        rows += [
            (f"{one.account}: {say(N_('Credits'))}", one.credits_minor),
            (f"{one.account}: {say(N_('Debits'))}", one.debits_minor),
            (f"{one.account}: {say(N_('Closing'))}", one.balance_minor),
        ]
    return [
        *rows,
        (say(N_("Bank balance")), report.bank.total_minor),
        (say(N_("E-money issued")), owed.issued_minor),
        (say(N_("Held by or due from partners")), owed.partners_minor),
        (say(N_("Expenses not covered by fees")), owed.overdrawn_minor),
        *[(say(N_("Owed by the savings bank")), -owed.to_savings_bank_minor)] * (owed.to_savings_bank_minor < 0),
        (say(N_("Required balance")), owed.total_minor),
        (say(N_("Surplus") if report.surplus_minor >= 0 else N_("Shortfall")), abs(report.surplus_minor)),
        (say(N_("Unmatched bank lines: {count}"), count=report.unmatched_lines), report.unmatched_lines_minor),
        (say(N_("Unmatched ledger entries: {count}"), count=report.unmatched_entries), report.unmatched_entries_minor),
        (say(N_("Written off so far")), report.written_off_minor),
    ]


def _sheet(ctx: RequestContext, report: BankReport, signed: Signed | None, is_changed: bool) -> Sheet:
    letters, day = ctx.currency.letters, report.bank.day
    remarks = [f"{ctx.say(N_('Incomplete'))}: {ctx.say(gap.sentence)}" for gap in report.bank.gaps]
    if signed is None:
        remarks.append(ctx.say(N_("Not signed")))
    else:
        time = time_text(signed.time_ns, letters)
        remarks += [ctx.say(N_("Signed by {person} at {time}."), person=signed.person, time=time), signed.note]
    if is_changed:
        remarks.append(ctx.say(N_("The bank's figures for this day have changed since the report was signed.")))
    rows: list[list[Cell]] = [[label, Amount(minor, ctx.currency)] for label, minor in figures(ctx, report)]
    rows += [[remark, ""] for remark in remarks if remark]
    heading = f"{ctx.say(N_('Daily reconciliation report'))}, {letters}, {day}"
    return Sheet(f"reconciliation-{letters}-{day}", heading, [ctx.say(N_("Details")), ctx.say(N_("Amount"))], rows)


@pages.post("/trust/report", _ROLES, back=_report)
def _sign(ctx: RequestContext) -> Response:
    day = min(ctx.day("day"), ctx.today)
    Reports(Scope.of(ctx)).sign(day, _obligation(ctx, day), ctx.text("digest"), ctx.short("note"))
    return ctx.done(f"/trust/report?currency={ctx.currency.letters}&day={day}", N_("The report was signed."))
