"""This module serves a customer's overdraft and its write-off, the reports of all debts, and the lender's limits."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from starlette.responses import Response

from console.business.accounts import own_account
from console.care.accounts import account_in_path
from console.errors import RefusedError
from console.languages import N_
from console.navigation import READERS
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.downloads import Amount, Cell
from console.web.paging import by_offset
from console.web.routes import Pages
from kibubu_client.currencies import Currency, currency_of
from kibubu_client.overdrafts import LOAN_BOOK_AMOUNTS
from kibubu_shared.admin import overdrafts
from kibubu_shared.admin.access.console_users import BUSINESS, FINANCE
from kibubu_shared.tables.problems import TableError

pages = Pages()
_OF_LENDER = "/business/overdrafts"
_TITLES = (
    N_("Phone"), N_("Name"), N_("Limit"), N_("Borrowed"), N_("Fees"), N_("Outstanding"), N_("Overdue"), N_("Due"),
    N_("Days overdue"), N_("Written off"), N_("Wallet customer ID"),
)  # fmt: skip
_BOOK_AMOUNTS = (
    N_("Opening"), N_("Borrowed"), N_("Fees"), N_("Repaid"), N_("Written off"), N_("Corrections"), N_("Closing"),
)  # fmt: skip
_BOOK_TITLES = (N_("Wallet customer ID"), N_("Phone"), N_("Name"), N_("Lender"), *_BOOK_AMOUNTS, N_("Days overdue"))
_CAUSES = {"CAUSE_UNRECOVERABLE": N_("Unrecoverable"), "CAUSE_DEATH": N_("Death"), "CAUSE_FRAUD": N_("Fraud")}


@pages.get("/accounts/{number}/overdraft", READERS)
def _of_customer(ctx: RequestContext) -> Response:
    number = account_in_path(ctx).account_number
    own = ctx.ask(pb.GetOverdraftRequest(account_number=number)).overdraft
    ctx.record("looked", f"/accounts/{number}", "overdraft")
    causes = {name: ctx.say(label) for name, label in _CAUSES.items() if ctx.role == FINANCE}
    return ctx.page("overdrafts/customer.html", own=own, causes=causes)


@pages.post("/accounts/{number}/overdraft", (FINANCE,), back=_of_customer)
def _write_off(ctx: RequestContext) -> Response:
    number, cause = account_in_path(ctx).account_number, pb.Cause.Value(ctx.choice("cause", _CAUSES))
    request = pb.ProposeWriteOffRequest(request_id=ctx.request_id, account_number=number, cause=cause)
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, f"write-off of the overdraft of account {number}")
    return ctx.done(there)


def _scope(ctx: RequestContext) -> tuple[Currency, Credential | None, dict[str, object], bool]:
    """Return the currency, the lender's credential, the query that selects both, and whether the user may set limits.

    Finance sees all debts of a currency, and a lender sees its own.
    """
    if ctx.role != BUSINESS:
        return ctx.currency, None, {"currency": ctx.currency.letters}, False
    key, account = own_account(ctx)
    may_set = RIGHT_PAY_OUT in key.rights
    return currency_of(account.currency), ctx.credential, {"account": account.account_number}, may_set


@pages.get("/overdrafts", (FINANCE,))
@pages.get(_OF_LENDER, (BUSINESS,))
def _report(ctx: RequestContext) -> Response:
    currency, credential, kept, may_set = _scope(ctx)
    letters, path = currency.letters, ctx.request.url.path
    found = overdrafts.report(ctx.ask, letters, credential)
    if ctx.text("as"):
        name, cells = f"overdrafts-{letters}-{ctx.today}", (_cells(one, currency) for one in found.overdrafts)
        return ctx.export(name, ctx.say(N_("Overdrafts")), _TITLES, cells, path, letters)
    ctx.record("looked", path, letters)
    return ctx.page(
        "overdrafts/report.html", found=found, rows=by_offset(ctx, found.overdrafts), letters=letters, path=path,
        kept=kept, may_set=may_set, currencies=ctx.currencies if credential is None else (),
    )  # fmt: skip


def _cells(one: pb.Overdraft, currency: Currency) -> list[Cell]:
    amounts = one.limit_minor, one.borrowed_minor, one.fees_minor, one.owed_minor, one.owed_minor * one.is_overdue
    due = str(currency.clock.date_of(one.due_time_ns - 1)) if one.due_time_ns else ""
    return [
        one.msisdn, one.name, *(Amount(minor, currency) for minor in amounts), due, one.days_overdue,
        Amount(one.written_off_minor, currency), str(one.account_number),
    ]  # fmt: skip


@pages.get("/overdrafts/loan-book", (FINANCE,))
@pages.get(f"{_OF_LENDER}/loan-book", (BUSINESS,))
def _loan_book(ctx: RequestContext) -> Response:
    currency, credential, kept, _ = _scope(ctx)
    today, letters, path = currency.clock.date_of(ctx.parts.time_ns()), currency.letters, ctx.request.url.path
    first, last = ctx.period(today, days=today.day)
    book, name = overdrafts.loan_book(ctx.ask, letters, first, last, credential), f"loan-book-{letters}-{first}-{last}"
    if not ctx.text("as"):
        totals = zip(map(ctx.say, _BOOK_AMOUNTS), book.totals_minor.values(), strict=True)
        return ctx.page(
            "overdrafts/loan_book.html", totals=[*totals], arrears=book.arrears, first=first, last=last,
            letters=letters, path=path, kept=kept,
        )  # fmt: skip
    cells, heading = (_book_cells(one, currency) for one in book.lines), f"{ctx.say(N_('Loan book'))}, {first} – {last}"
    return ctx.export(name, heading, _BOOK_TITLES, cells, path, name)


def _book_cells(one: pb.LoanBookLine, currency: Currency) -> list[Cell]:
    amounts = (Amount(getattr(one, f"{name}_minor"), currency) for name in LOAN_BOOK_AMOUNTS)
    return [str(one.account_number), one.msisdn, one.name, one.lender_name, *amounts, one.days_overdue]


@pages.post(_OF_LENDER, (BUSINESS,), back=_report, takes_file=True)
def _set_limits(ctx: RequestContext) -> Response:
    _, account = own_account(ctx)
    upload, credential = ctx.file(), ctx.credential
    try:
        with upload_as_file(upload) as path:
            table, rows = overdrafts.check_limits(ctx.ask, path, saved_as(ctx), account.currency, credential)
        table.check()
    except TableError as error:
        problems = "; ".join(str(error).splitlines())
        raise RefusedError(N_("No limit was changed. {problems}"), field="file", problems=problems) from error
    ctx.record("uploaded", f"/accounts/{account.account_number}", f"overdraft limits: {upload.name[:200]}")
    try:
        changed = overdrafts.set_limits(ctx.ask, table, rows, account.currency, credential)
    except TableError as error:
        raise RefusedError("{problems}", field="file", problems=str(error)) from error
    return ctx.done(f"{_OF_LENDER}?account={account.account_number}", N_("Limits changed: {count}."), count=changed)
