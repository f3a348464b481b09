"""The trust account against the e-money that is out, and the list of what does not match."""

from __future__ import annotations

from starlette.responses import Response

from cluster.operations import books
from cluster.setup.people import FINANCE
from cluster.vocabulary import AccountKind
from console.care.search import currencies_in_use
from console.finance.bank.camt import is_xml, read_camt
from console.finance.bank.matching import Reconciliation
from console.finance.bank.statement import Statement, account_form
from console.finance.bank.table import read_bank_table
from console.limits import ROWS_SHOWN_MAX
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.routes import Pages
from console.web.sheets import Amount, Cell, Sheet, download
from console.web.uploads import as_file, saved_as
from console.web.visit import Visit

pages = Pages()
_ROLES = (FINANCE,)


def _reconciliation(visit: Visit) -> Reconciliation:
    return Reconciliation(visit.parts.records, visit.parts.index, visit.currency.letters, visit.parts.time_ns)


def _here(visit: Visit) -> str:
    return f"/trust?currency={visit.currency.letters}"


@pages.get("/trust", _ROLES)
def _trust(visit: Visit) -> Response:
    """At the end of the last day for which every bank has sent its statement."""
    currency, reconciliation = visit.currency, _reconciliation(visit)
    accounts, lines, issues = reconciliation.accounts(), reconciliation.open_lines(), reconciliation.open_issues()
    if ending := visit.text("as"):
        sides = ((N_("Bank"), lines), (N_("Ledger"), issues))
        rows: list[list[Cell]] = [
            [visit.say(side), str(one.day), one.reference, one.text, Amount(one.amount_minor, currency)]
            for side, items in sides for one in items
        ]  # fmt: skip
        titles = [visit.say(one) for one in (N_("Side"), N_("Day"), N_("Reference"), N_("Details"), N_("Amount"))]
        visit.record("downloaded", "/trust", currency.letters)
        return download(
            Sheet(f"unmatched-{currency.letters}", f"{visit.say(N_('Not matched'))}, {currency.letters}", titles, rows),
            ending,
        )
    day = min((one.last_day for one in accounts), default=visit.today)
    rows_of_day = books.trial_balance(visit.caller, day if day < visit.today else None, {currency.number})
    issued_minor = -sum(one.balance_minor for one in rows_of_day if one.kind == AccountKind.ISSUANCE)
    settlements, explained_minor = reconciliation.settlements(ROWS_SHOWN_MAX)
    return visit.page(
        "finance/trust.html", currencies=currencies_in_use(visit), accounts=accounts, day=day, lines=lines,
        issues=issues,
        bank_minor=sum(reconciliation.balance_minor(one, day) for one in accounts), issued_minor=issued_minor,
        settlements=settlements, explained_minor=explained_minor,
    )  # fmt: skip


@pages.post("/trust/statement", _ROLES, back=_trust, takes_file=True)
def _take_in(visit: Visit) -> Response:
    """A file with several currencies is read in once for each."""
    reconciliation, statements = _reconciliation(visit), _statements(visit)
    own = [one for one in statements if one.currency == visit.currency.letters]
    if not own:
        raise RefusedError(N_("This statement is in {currency}."), field="file", currency=statements[0].currency)
    new = reconciliation.take_in(own, visit.login.name)
    visit.record("uploaded", "/trust", visit.file().name[:200])
    return visit.done(
        _here(visit), N_("New lines: {new}. Matched now: {matched}."), new=new, matched=reconciliation.match()
    )


def _statements(visit: Visit) -> list[Statement]:
    upload = visit.file()
    if is_xml(upload.content):
        return read_camt(upload.content)
    account = account_form(visit.needed("bank_account", 64))
    if not account:
        raise RefusedError(N_("This must be filled in."), field="bank_account")
    order = visit.text("order") if visit.text("order") in ("day", "month") else ""
    with as_file(upload) as path:
        return [read_bank_table(path, account, visit.currency.letters, saved_as(visit), order)]


@pages.post("/trust/match", _ROLES, back=_trust)
def _match(visit: Visit) -> Response:
    return visit.done(_here(visit), N_("Matched now: {matched}."), matched=_reconciliation(visit).match())


@pages.post("/trust/settle", _ROLES, back=_trust)
def _settle(visit: Visit) -> Response:
    lines, issues = (
        {name.removeprefix(side) for name in visit.form if name.startswith(side)} for side in ("line:", "issue:")
    )
    _reconciliation(visit).settle(lines, issues, visit.login.name, visit.short("note"))
    visit.record("settled", "/trust", visit.text("note"))
    return visit.done(_here(visit), N_("It is settled."))


@pages.post("/trust/remove", _ROLES, back=_trust)
def _remove(visit: Visit) -> Response:
    name = visit.needed("name")
    remark = N_("What was settled with their lines is on the list again.")
    visit.confirm(N_("Remove all statements of this account?"), [(N_("Account"), name)], _here(visit), remark=remark)
    _reconciliation(visit).remove(name)
    visit.record("withdrew", "/trust", name)
    return visit.done(_here(visit), N_("It is done."))


@pages.post("/trust/reopen", _ROLES, back=_trust)
def _reopen(visit: Visit) -> Response:
    _reconciliation(visit).reopen(number := visit.number("settlement"))
    visit.record("reopened", "/trust", str(number))
    return visit.done(_here(visit), N_("It is on the list again."))
