"""This module serves the form that proposes a new till, paybill or agent.

The account opens after approval, and customer care issues its first PIN.
"""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError, refused_by_ledger
from console.finance.floats import OUTLETS
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import OPERATIONS
from kibubu_admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, AccountKind

pages = Pages()
_NAME_BYTES_MAX, _DIGITS_MAX = 64, 8


@pages.get("/outlets", (OPERATIONS,))
def _form(ctx: RequestContext) -> Response:
    return ctx.page("operations/outlets.html", kinds=OUTLETS, currencies=currencies_in_use(ctx))


@pages.post("/outlets", (OPERATIONS,), back=_form)
def _propose(ctx: RequestContext) -> Response:
    currency, kind, number = ctx.currency, ctx.text("kind"), ctx.needed("number").replace(" ", "")
    if kind not in OUTLETS:
        raise RefusedError(N_("Choose an option from the list."), field="kind")
    if not (number.isascii() and number.isdecimal() and len(number) <= _DIGITS_MAX):
        raise RefusedError(N_("Enter at most {count} digits."), field="number", count=_DIGITS_MAX)
    name, handles = (
        ctx.needed("name", _NAME_BYTES_MAX),
        {"number": ledger_pb2.Handle(key=kind, value=number, ledger=currency.number)},
    )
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
    ctx.record("proposed", f"/proposals/{result.proposal_id}", ctx.reason)
    return ctx.done(f"/proposals/{result.proposal_id}", N_("The request is pending approval."))
