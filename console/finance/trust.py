"""This module serves the reconciliation of the trust account with the e-money issued, and the unmatched items."""

from __future__ import annotations

from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.finance.bank.camt import is_xml, read_camt
from console.finance.bank.matching import Reconciliation
from console.finance.bank.statement import Statement, account_form
from console.finance.bank.table import read_bank_table
from console.languages import N_
from console.limits import ROWS_SHOWN_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from kibubu_admin.access.console_users import FINANCE
from kibubu_admin.reports import books
from kibubu_admin.vocabulary import AccountKind

pages = Pages()
_ROLES = (FINANCE,)


def _reconciliation(ctx: RequestContext) -> Reconciliation:
    return Reconciliation(ctx.parts.records, ctx.parts.index, ctx.currency.letters, ctx.parts.time_ns)


def _here(ctx: RequestContext) -> str:
    return f"/trust?currency={ctx.currency.letters}"


@pages.get("/trust", _ROLES)
def _trust(ctx: RequestContext) -> Response:
    """Serve the reconciliation as of the last day that the statements of every bank account cover."""
    currency, reconciliation = ctx.currency, _reconciliation(ctx)
    accounts, lines, issues = reconciliation.accounts(), reconciliation.open_lines(), reconciliation.open_issues()
    if ending := ctx.text("as"):
        sides = ((N_("Bank"), lines), (N_("Ledger"), issues))
        rows: list[list[Cell]] = [
            [ctx.say(side), str(one.day), one.reference, one.text, Amount(one.amount_minor, currency)]
            for side, items in sides for one in items
        ]  # fmt: skip
        titles = [ctx.say(one) for one in (N_("Side"), N_("Day"), N_("Reference"), N_("Details"), N_("Amount"))]
        ctx.record("downloaded", "/trust", currency.letters)
        return download(
            Sheet(
                f"unmatched-{currency.letters}",
                f"{ctx.say(N_('Reconciliation: unmatched items'))}, {currency.letters}",
                titles,
                rows,
            ),
            ending,
        )
    day = min((one.last_day for one in accounts), default=ctx.today)
    rows_of_day = books.trial_balance(ctx.caller, day if day < ctx.today else None, {currency.number})
    issued_minor = -sum(one.balance_minor for one in rows_of_day if one.kind == AccountKind.ISSUANCE)
    settlements, explained_minor = reconciliation.settlements(ROWS_SHOWN_MAX)
    return ctx.page(
        "finance/trust.html", currencies=currencies_in_use(ctx), accounts=accounts, day=day, lines=lines,
        issues=issues,
        bank_minor=sum(reconciliation.balance_minor(one, day) for one in accounts), issued_minor=issued_minor,
        settlements=settlements, explained_minor=explained_minor,
    )  # fmt: skip


@pages.post("/trust/statement", _ROLES, back=_trust, takes_file=True)
def _take_in(ctx: RequestContext) -> Response:
    """Import a statement file. A file with several currencies must be imported once for each."""
    reconciliation, statements = _reconciliation(ctx), _statements(ctx)
    own = [one for one in statements if one.currency == ctx.currency.letters]
    if not own:
        raise RefusedError(N_("This statement is in {currency}."), field="file", currency=statements[0].currency)
    new = reconciliation.take_in(own, ctx.login.name)
    ctx.record("uploaded", "/trust", ctx.file().name[:200])
    return ctx.done(
        _here(ctx), N_("New lines: {new}. Auto-matched: {matched}."), new=new, matched=reconciliation.match()
    )


def _statements(ctx: RequestContext) -> list[Statement]:
    upload = ctx.file()
    if is_xml(upload.content):
        return read_camt(upload.content)
    account = account_form(ctx.needed("bank_account", 64))
    if not account:
        raise RefusedError(N_("This field is required."), field="bank_account")
    order = ctx.text("order") if ctx.text("order") in ("day", "month") else ""
    with as_file(upload) as path:
        return [read_bank_table(path, account, ctx.currency.letters, saved_as(ctx), order)]


@pages.post("/trust/match", _ROLES, back=_trust)
def _match(ctx: RequestContext) -> Response:
    return ctx.done(_here(ctx), N_("Auto-matched: {matched}."), matched=_reconciliation(ctx).match())


@pages.post("/trust/settle", _ROLES, back=_trust)
def _settle(ctx: RequestContext) -> Response:
    lines, issues = (
        {name.removeprefix(side) for name in ctx.form if name.startswith(side)} for side in ("line:", "issue:")
    )
    _reconciliation(ctx).settle(lines, issues, ctx.login.name, ctx.short("note"))
    ctx.record("settled", "/trust", ctx.text("note"))
    return ctx.done(_here(ctx), N_("The items were matched."))


@pages.post("/trust/remove", _ROLES, back=_trust)
def _remove(ctx: RequestContext) -> Response:
    name = ctx.needed("name")
    remark = N_("Ledger entries that were matched with its lines become unmatched again.")
    ctx.confirm(N_("Remove all statements of this account?"), [(N_("Account"), name)], _here(ctx), remark=remark)
    _reconciliation(ctx).remove(name)
    ctx.record("withdrew", "/trust", name)
    return ctx.done(_here(ctx), N_("The change has been applied."))


@pages.post("/trust/reopen", _ROLES, back=_trust)
def _reopen(ctx: RequestContext) -> Response:
    _reconciliation(ctx).reopen(number := ctx.number("settlement"))
    ctx.record("reopened", "/trust", str(number))
    return ctx.done(_here(ctx), N_("The items are unmatched again."))
