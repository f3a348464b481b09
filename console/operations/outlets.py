"""This module lists the agents, tills and paybills with their float, proposes new ones, and prints their posters.

A business prints its own posters, and operations staff print any.

A new account opens after approval, and customer care issues its first PIN.
"""

from __future__ import annotations

from collections.abc import Iterator

import segno
from kibubu.business.v1.common_pb2 import REASON_CURRENCY_NOT_SUPPORTED, REASON_NOT_FOUND, Party
from kibubu.ledger.v1 import ledger_pb2
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest
from starlette.responses import Response

from console.business.accounts import accepted, own_account, party_of
from console.errors import RefusedError, refused_by_ledger
from console.finance.floats import OUTLETS
from console.index import queries
from console.index.writer import handle_of
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import BUSINESS, FINANCE, OPERATIONS
from kibubu_shared.admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind
from node.ledger.columns import AccountFlag

pages = Pages()
_NAME_BYTES_MAX, _DIGITS_MAX = 64, 8
_EXPORT_PAGE_ROWS = 500


@pages.get("/outlets", (OPERATIONS, FINANCE))
def _listed(ctx: RequestContext) -> Response:
    kind = ctx.text("of") if ctx.text("of") in OUTLETS else "agent"
    if ctx.text("as"):
        titles = N_("Name"), N_("Number"), N_("Status"), N_("On hold"), N_("Available")
        heading = f"{ctx.say(OUTLETS[kind])}: {ctx.say(N_('Float'))}, {ctx.currency.letters}, {ctx.today}"
        return ctx.export(f"{kind}-float-{ctx.today}", heading, titles, _exported(ctx, kind), "/outlets", heading)
    found = _outlets(ctx, kind, paging.position(ctx), PAGE_ROWS + 1)
    ctx.record("looked", "/outlets")
    return ctx.page(
        "operations/outlets.html", kinds=OUTLETS, shown=kind, handle_of=handle_of,
        outlets=paging.by_key(found, lambda one: one.account_number), state_of=_state_of,
    )  # fmt: skip


def _outlets(ctx: RequestContext, kind: str, after: int, count: int) -> list[ledger_pb2.Account]:
    """Return the next outlets in the search index, with their current balances from the ledger."""
    with ctx.parts.index.reading() as db:
        rows = queries.accounts_of_kind(db, ctx.currency.number, AccountKind[kind.upper()], after=after, count=count)
    request = ledger_pb2.LookupAccountsRequest(account_numbers=[row["number"] for row in rows])
    return [*ctx.ask(request).accounts] if rows else []


def _state_of(account: ledger_pb2.Account) -> tuple[str, str]:
    if account.flags & AccountFlag.CLOSED:
        return N_("Closed"), ""
    if account.flags & AccountFlag.FROZEN:
        return N_("Frozen"), "bad"
    is_dry = account.kind == AccountKind.AGENT and account.available_minor <= 0
    return (N_("No float"), "wait") if is_dry else (N_("Active"), "good")


def _exported(ctx: RequestContext, kind: str) -> Iterator[list[Cell]]:
    after = 0
    while found := _outlets(ctx, kind, after, _EXPORT_PAGE_ROWS):
        for one in found:
            amounts = (Amount(minor, ctx.currency) for minor in (one.debits_pending_minor, one.available_minor))
            yield [one.name, handle_of(one), ctx.say(_state_of(one)[0]), *amounts]
        after = found[-1].account_number


@pages.post("/outlets", (OPERATIONS,), back=_listed)
def _propose(ctx: RequestContext) -> Response:
    currency, number, kind = ctx.currency, ctx.needed("number").replace(" ", ""), ctx.choice("kind", OUTLETS)
    if not (number.isascii() and number.isdecimal() and len(number) <= _DIGITS_MAX):
        raise RefusedError(N_("Enter at most {count} digits."), field="number", count=_DIGITS_MAX)
    name = ctx.needed("name", _NAME_BYTES_MAX)
    handles = {"number": ledger_pb2.Handle(key=kind, value=number, ledger=currency.number)}
    if ctx.text("phone"):
        handles["phone"] = ledger_pb2.Handle(key="msisdn", value=ctx.phone(currency.letters), ledger=currency.number)
    taken = ctx.ask(ledger_pb2.LookupAccountsRequest(handles=handles.values()))
    for field, account in zip(handles, taken.accounts, strict=True):
        if account.account_number:
            raise RefusedError(N_("This number already belongs to {name}."), field=field, name=account.name)
    new = ledger_pb2.NewAccount(
        request_id=ctx.request_id, ledger=currency.number, kind=AccountKind[kind.upper()],
        flags=DEBITS_MUST_NOT_EXCEED_CREDITS, name=name, handles=handles.values(),
    )  # fmt: skip
    (result,) = ctx.ask(ledger_pb2.CreateAccountsRequest(accounts=[new])).results
    if not result.proposal_id:
        raise refused_by_ledger(result.status_name)
    return ctx.proposed(result.proposal_id, ctx.reason)


@pages.get("/business/poster", (BUSINESS,))
def _own_poster(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    request = GetQrCodeRequest(credential=ctx.credential, account=party_of(account), currency=account.currency)
    return _poster(ctx, request, key=key, account=account)


@pages.get("/outlets/poster", (OPERATIONS,))
def _outlet_poster(ctx: RequestContext) -> Response:
    outlet = Party(kind=ctx.text("kind"), number=ctx.needed("number", 32))
    return _poster(ctx, GetQrCodeRequest(account=outlet, currency=ctx.currency.letters), key=None)


def _poster(ctx: RequestContext, request: GetQrCodeRequest, **fields: object) -> Response:
    made = ctx.ask(request)
    if made.refusal.reason == REASON_NOT_FOUND:
        raise RefusedError(N_("There is no such account in {currency}."), status=404, currency=request.currency)
    if made.refusal.reason == REASON_CURRENCY_NOT_SUPPORTED:
        return ctx.page("business/poster.html", made=None, **fields)
    symbol = segno.make_qr(accepted(made).code, error="q")  # A poster gets scratched, so it has more redundancy.
    ctx.record("looked", f"/accounts/{made.payee.account_number}", "QR poster")
    return ctx.page("business/poster.html", made=made, picture=symbol.png_data_uri(scale=20), **fields)
