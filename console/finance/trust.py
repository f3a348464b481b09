"""This module serves the reconciliation of the trust account with the e-money issued, and the unmatched items."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import sqlalchemy as sa
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.database.tables.bank import bank_files
from console.errors import not_found
from console.finance.balances import balance_rows, obligation_of
from console.finance.bank import matching
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.coverage import latest_position
from console.finance.bank.matches import EVERYTHING, Matches
from console.finance.bank.matching import Item
from console.finance.bank.merging import BankAccount
from console.finance.bank.scope import Scope
from console.finance.bank.statement import Statement
from console.finance.cover import Queues, cover_of
from console.finance.match_pages import APPROVERS, filter_in_query, number_in_path
from console.languages import N_
from console.limits import PAGE_ROWS, SHEET_ROWS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, attachment, download
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import FINANCE

pages = Pages()
_ROLES = (FINANCE,)


class ImportedFile(NamedTuple):
    new: int  # bank lines
    matched: int


def import_statements(
    ctx: RequestContext, statements: Sequence[Statement], file_name: str, content: bytes
) -> ImportedFile:
    """Store a file and its statements in one transaction, and then match what is certain. Raises TableError.

    A repeat adds no lines, and finishes the matching if the console stopped before it.
    """
    scope = Scope.of(ctx)
    return ImportedFile(BankAccounts(scope).import_file(statements, file_name, content), Matches(scope).auto_match())


def bank_accounts(ctx: RequestContext) -> list[BankAccount]:
    return BankAccounts(Scope.of(ctx)).listed()


def _here(ctx: RequestContext) -> str:
    return f"/trust?currency={ctx.currency.letters}"


@pages.get("/trust", _ROLES)
def trust_page(ctx: RequestContext) -> Response:
    scope = Scope.of(ctx)
    # After a refused form, the fields are that form's and not the filter's.
    matches, wanted = Matches(scope), filter_in_query(ctx) if ctx.request.method == "GET" else EVERYTHING
    matches.match_requested_float()
    all_entries = matches.open_entries()
    entries = [one for one in all_entries if wanted.admits(one)]
    if ctx.text("as"):
        return _download(ctx, matches.open_lines(wanted, count=SHEET_ROWS_MAX + 1), entries)
    skipped = paging.position(ctx, "bank_after")
    lines = paging.by_key(
        matches.open_lines(wanted, skip=skipped, count=PAGE_ROWS + 1), lambda _: skipped + PAGE_ROWS, "bank_after"
    )
    position = latest_position(scope)
    rows, cover = balance_rows(ctx, position.day, position.day), None
    if position.balances:
        of_today = rows if position.day == ctx.today else balance_rows(ctx, ctx.today, ctx.today)
        cover = cover_of(position, of_today, matches, all_entries, Queues(ctx.ask, scope.letters))
    written_off_minor, to_review = matches.totals()
    return ctx.page(
        "finance/trust.html", currencies=currencies_in_use(ctx), accounts=bank_accounts(ctx), position=position,
        owed=obligation_of(rows), cover=cover, lines=lines,
        lines_count=matches.open_lines_total(wanted)[0], entries=paging.by_offset(ctx, entries, "ledger_after"),
        entries_count=len(entries), suggestions=matching.suggestions(lines.rows, all_entries),
        is_filtered=wanted != EVERYTHING, written_off_minor=written_off_minor, to_review=to_review,
    )  # fmt: skip


def _download(ctx: RequestContext, lines: Sequence[Item], entries: Sequence[Item]) -> Response:
    currency = ctx.currency
    Scope.of(ctx).require_index(ctx.today)
    rows: list[list[Cell]] = [
        [ctx.say(side), str(one.day), one.reference, one.text, Amount(one.amount_minor, currency)]
        for side, items in ((N_("Bank"), lines), (N_("Ledger"), entries))
        for one in items
    ]
    titles = [ctx.say(one) for one in (N_("Side"), N_("Day"), N_("Reference"), N_("Details"), N_("Amount"))]
    heading = f"{ctx.say(N_('Reconciliation: unmatched items'))}, {currency.letters}"
    ctx.record("downloaded", "/trust", currency.letters)
    return download(Sheet(f"unmatched-{currency.letters}", heading, titles, rows), ctx.text("as"))


@pages.post("/trust/match", _ROLES, back=trust_page)
def _match(ctx: RequestContext) -> Response:
    return ctx.done(_here(ctx), N_("Auto-matched: {matched}."), matched=Matches(Scope.of(ctx)).auto_match())


def _made_or_requested(ctx: RequestContext, adjustment: int, said: str) -> Response:
    if adjustment:
        return ctx.done(f"/trust/adjustments/{adjustment}", N_("The request is pending approval."))
    return ctx.done(_here(ctx), said)


@pages.post("/trust/settle", _ROLES, back=trust_page)
def _settle(ctx: RequestContext) -> Response:
    lines, entries = (
        {name.removeprefix(side) for name in ctx.form if name.startswith(side)} for side in ("line:", "issue:")
    )
    adjustment = Adjustments(Scope.of(ctx)).match(ctx.request_id, lines, entries, ctx.short("note"))
    return _made_or_requested(ctx, adjustment, N_("The items were matched."))


@pages.post("/trust/remove", _ROLES, back=trust_page)
def _remove(ctx: RequestContext) -> Response:
    scope, name = Scope.of(ctx), ctx.needed("name")
    ctx.confirm(
        N_("Remove all statements of this account?"), [(N_("Account"), name)], _here(ctx), asks_reason=True,
        remark=N_("Another person must approve this. The account's matches are then undone, and its files are kept."),
    )  # fmt: skip
    return _made_or_requested(ctx, Adjustments(scope).remove(ctx.request_id, name, ctx.reason), "")


@pages.get("/trust/close", _ROLES)
def _closing_form(ctx: RequestContext) -> Response:
    return ctx.page("finance/close.html", account=BankAccounts(Scope.of(ctx)).named(ctx.text("name")))


@pages.post("/trust/close", _ROLES, back=_closing_form)
def _close(ctx: RequestContext) -> Response:
    adjustment = Adjustments(Scope.of(ctx)).close(ctx.request_id, ctx.text("name"), ctx.day("day"), ctx.short("note"))
    return _made_or_requested(ctx, adjustment, N_("The change has been applied."))


@pages.post("/trust/open", _ROLES, back=trust_page)
def _open_again(ctx: RequestContext) -> Response:
    BankAccounts(Scope.of(ctx)).set_closed(ctx.text("name"), None)
    return ctx.done(_here(ctx), N_("The change has been applied."))


@pages.get("/trust/files", _ROLES)
def _files(ctx: RequestContext) -> Response:
    accounts = BankAccounts(Scope.of(ctx))
    return ctx.page(
        "finance/files.html", removed=accounts.listed(removed=True), currencies=currencies_in_use(ctx),
        page=paging.by_key(accounts.files(paging.position(ctx), PAGE_ROWS + 1), lambda one: one.number),
    )  # fmt: skip


@pages.get("/trust/files/{number}", APPROVERS)
def _file(ctx: RequestContext) -> Response:
    """Serve a statement file exactly as it was uploaded. Approvers of float need it as evidence."""
    with ctx.parts.records.reading() as db:
        file = db.execute(sa.select(bank_files).filter_by(number=number_in_path(ctx))).one_or_none()
    if file is None:
        raise not_found()
    ctx.record("downloaded", "/trust/files", file.name)
    return attachment(file.content, "application/octet-stream", file.name)
