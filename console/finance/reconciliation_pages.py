"""This module serves the results of the reconciliation: its matches, its adjustments and its daily reports.

Write-offs and removals need approval, and daily reports are signed off.
"""

from __future__ import annotations

from datetime import date, timedelta

from starlette.responses import Response

from console.database.tables.bank import settlements
from console.errors import not_found
from console.finance.balances import balance_rows, obligation_of
from console.finance.bank import adjustments
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.coverage import BankReport, Obligation, Reports, Signed
from console.finance.bank.matches import EVERYTHING, RULES, Filter, Matches
from console.finance.bank.scope import Scope
from console.languages import N_
from console.limits import PAGE_ROWS, QUERY_CHARACTERS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import FINANCE, OPERATIONS

pages = Pages()
_ROLES, APPROVERS = (FINANCE,), (FINANCE, OPERATIONS)
ADJUSTMENT_KINDS = {
    adjustments.WRITE_OFF: N_("Write-off"),
    adjustments.REMOVAL: N_("Remove a bank account"),
    adjustments.CLOSURE: N_("Close a bank account that has a balance"),
}
_STATES = {
    adjustments.PENDING: (N_("Pending approval"), "wait"),
    adjustments.APPROVED: (N_("Approved"), "good"),
    adjustments.REJECTED: (N_("Rejected"), "bad"),
    adjustments.EXPIRED: (N_("Expired"), ""),
}
_STATUSES = {
    "": N_("All"), **{rule: RULES[rule][0] for rule in ("reference", "float", "manual", "write_off")},
    "review": N_("To review"), "undone": N_("Undone"),
}  # fmt: skip
_DAYS_SHOWN = 14


def filter_in_query(ctx: RequestContext) -> Filter:
    return Filter(
        ctx.day("from", EVERYTHING.first_day), ctx.day("to", EVERYTHING.last_day),
        ctx.short("text", QUERY_CHARACTERS_MAX), ctx.amount_minor("amount", ctx.currency, may_be_zero=True),
    )  # fmt: skip


def number_in_path(ctx: RequestContext) -> int:
    digits = ctx.in_path("number")
    if not (digits.isascii() and digits.isdigit() and len(digits) < 19):
        raise not_found()
    return int(digits)


@pages.get("/trust/matches", _ROLES)
def _matches(ctx: RequestContext) -> Response:
    status = ctx.text("status") if ctx.text("status") in _STATUSES else ""
    found = Matches(Scope.of(ctx)).newest(paging.position(ctx), PAGE_ROWS + 1, filter_in_query(ctx), status)
    return ctx.page(
        "finance/matches.html", page=paging.by_key(found, lambda one: one.row.number), RULES=RULES,
        statuses={key: ctx.say(label) for key, label in _STATUSES.items()}, currencies=ctx.currencies,
    )  # fmt: skip


@pages.get("/trust/matches/{number}", _ROLES)
def _match(ctx: RequestContext) -> Response:
    row = ctx.parts.records.required(settlements.select().filter_by(number=number_in_path(ctx)))
    match = Matches(Scope.of(ctx, currency_of(row.currency))).numbered(row.number)
    return ctx.page("finance/match.html", match=match, RULES=RULES)


@pages.post("/trust/reopen", _ROLES, back=_matches)
def _undo_match(ctx: RequestContext) -> Response:
    Matches(Scope.of(ctx)).undo(ctx.number("settlement", high=(1 << 63) - 1), ctx.reason)
    return ctx.done(f"/trust?currency={ctx.currency.letters}", N_("The items are unmatched again."))


@pages.get("/trust/adjustments", _ROLES)
def _adjustments(ctx: RequestContext) -> Response:
    found, now_ns = Adjustments(Scope.of(ctx)).newest(paging.position(ctx), PAGE_ROWS + 1), ctx.parts.time_ns()
    return ctx.page(
        "finance/adjustments.html", page=paging.by_key(found, lambda one: one.number), KINDS=ADJUSTMENT_KINDS,
        states={one.number: _STATES[adjustments.state_of(one, now_ns)] for one in found},
        currencies=ctx.currencies,
    )  # fmt: skip


@pages.get("/trust/adjustments/{number}", APPROVERS)
def _adjustment(ctx: RequestContext) -> Response:
    found = adjustments.numbered(ctx.parts.records, number_in_path(ctx))
    state = adjustments.state_of(found, ctx.parts.time_ns())
    return ctx.page(
        "finance/adjustment.html", adjustment=found, title=ADJUSTMENT_KINDS[found.kind], state=_STATES[state],
        is_pending=state == adjustments.PENDING, is_own=adjustments.is_same_person(found.maker, ctx.login.name),
        lines=adjustments.items_in(found, "lines"), entries=adjustments.items_in(found, "entries"),
    )  # fmt: skip


@pages.post("/trust/adjustments/{number}", APPROVERS, back=_adjustment)
def _decide_adjustment(ctx: RequestContext) -> Response:
    found, approve = adjustments.numbered(ctx.parts.records, number_in_path(ctx)), ctx.text("decision") == "approve"
    if not approve and not adjustments.is_same_person(found.maker, ctx.login.name):
        ctx.require_reason()
    Adjustments(Scope.of(ctx, currency_of(found.currency))).decide(found.number, approve=approve, comment=ctx.reason)
    said = N_("The change has been applied.") if approve else N_("The request was rejected.")
    return ctx.done(f"/trust/adjustments/{found.number}", said)


@pages.get("/trust/reports", _ROLES)
def _report_days(ctx: RequestContext) -> Response:
    scope = Scope.of(ctx)
    reports, accounts = Reports(scope), BankAccounts(scope)
    first = min((one.first_day for one in (*accounts.listed(), *accounts.listed(removed=True))), default=ctx.today)
    days = (ctx.today - timedelta(days=ago) for ago in range(1, (ctx.today - first).days + 1))
    page = paging.by_offset(ctx, days, size=_DAYS_SHOWN)
    newest = ((day, next(iter(reports.signed(day)), None)) for day in page.rows)
    rows = [(day, signed, signed is not None and reports.has_changed(signed)) for day, signed in newest]
    return ctx.page("finance/reports.html", page=page, rows=rows, currencies=ctx.currencies)


def _obligation(ctx: RequestContext, day: date) -> Obligation:
    Scope.of(ctx).require_index(day)
    return obligation_of(balance_rows(ctx, day, day))


@pages.get("/trust/report", _ROLES, back=_report_days)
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
        sheet = _report_sheet(ctx, shown, signed, is_changed)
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


def _report_sheet(ctx: RequestContext, report: BankReport, signed: Signed | None, is_changed: bool) -> Sheet:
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
def _sign_report(ctx: RequestContext) -> Response:
    day = min(ctx.day("day"), ctx.today)
    Reports(Scope.of(ctx)).sign(day, _obligation(ctx, day), ctx.text("digest"), ctx.short("note"))
    return ctx.done(f"/trust/report?currency={ctx.currency.letters}&day={day}", N_("The report was signed."))
