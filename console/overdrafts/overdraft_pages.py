"""Serves one customer's overdraft, the report of all debts, and the lender's upload of limits."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from starlette.responses import Response

from console.business.accounts import account_in_form, credential_of, own_key
from console.care.accounts import account_in_path
from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.languages import N_
from console.navigation import READERS
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.paging import by_offset
from console.web.routes import Pages
from console.web.uploads import as_file, saved_as
from kibubu_admin import overdrafts
from kibubu_admin.access.console_users import BUSINESS, FINANCE
from kibubu_client.currencies import Currency, currency_of
from kibubu_tables.problems import TableError

pages = Pages()
_OF_LENDER = "/business/overdrafts"
_TITLES = (
    N_("Phone"),
    N_("Name"),
    N_("Limit"),
    N_("Borrowed"),
    N_("Fees"),
    N_("Outstanding"),
    N_("Overdue"),
    N_("Due"),
)


@pages.get("/accounts/{number}/overdraft", READERS)
def _of_customer(ctx: RequestContext) -> Response:
    number = account_in_path(ctx).account_number
    own = ctx.ask(pb.GetOverdraftRequest(account_number=number)).overdraft
    ctx.record("looked", f"/accounts/{number}", "overdraft")
    return ctx.page("overdrafts/customer.html", own=own)


@pages.get("/overdrafts", (FINANCE,))
def _for_finance(ctx: RequestContext) -> Response:
    kept = {"currency": ctx.currency.letters}
    return _report(ctx, "/overdrafts", ctx.currency, None, kept=kept, currencies=currencies_in_use(ctx))


@pages.get(_OF_LENDER, (BUSINESS,))
def _for_lender(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account = account_in_form(ctx, key)
    kept, may_set = {"account": account.account_number}, RIGHT_PAY_OUT in key.rights
    return _report(ctx, _OF_LENDER, currency_of(account.currency), credential_of(ctx), kept=kept, may_set=may_set)


def _report(
    ctx: RequestContext, path: str, currency: Currency, credential: Credential | None, **fields: object
) -> Response:
    found = overdrafts.report(ctx.ask, currency.letters, credential)
    if not ctx.text("as"):
        ctx.record("looked", path, currency.letters)
        rows, shown = by_offset(ctx, found.overdrafts), {"currencies": (), "may_set": False} | fields
        return ctx.page("overdrafts/report.html", found=found, rows=rows, letters=currency.letters, path=path, **shown)
    name, cells = f"overdrafts-{currency.letters}-{ctx.today}", (_cells(one, currency) for one in found.overdrafts)
    response = download(Sheet(name, ctx.say(N_("Overdrafts")), [*map(ctx.say, _TITLES)], cells), ctx.text("as"))
    ctx.record("downloaded", path, currency.letters)
    return response


def _cells(one: pb.Overdraft, currency: Currency) -> list[Cell]:
    amounts = one.limit_minor, one.borrowed_minor, one.fees_minor, one.owed_minor, one.owed_minor * one.is_overdue
    due = str(currency.clock.date_of(one.due_time_ns - 1)) if one.due_time_ns else ""
    return [one.msisdn, one.name, *(Amount(minor, currency) for minor in amounts), due]


@pages.post(_OF_LENDER, (BUSINESS,), back=_for_lender, takes_file=True)
def _set_limits(ctx: RequestContext) -> Response:
    account, upload, credential = account_in_form(ctx, own_key(ctx)), ctx.file(), credential_of(ctx)
    try:
        with as_file(upload) as path:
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
