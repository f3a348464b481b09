"""Serves the list of incoming payments in the suspense account, and the form that proposes where one of them goes."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import CARE, FINANCE, OPERATIONS

pages = Pages()
ALLOCATING = (FINANCE, OPERATIONS)
EVIDENCE_BYTES_MAX = 200
OUTLETS = {"agent": N_("Agent"), "till": N_("Till"), "paybill": N_("Paybill")}
_TARGETS = {"msisdn": N_("Customer"), **OUTLETS, "partner": N_("Partner"), "sender": N_("Returned to the sender")}


def account_in_form(ctx: RequestContext, kind: str) -> ledger_pb2.Account:
    """Return the account whose number is in the field `number`. `kind` is a kind of handle, or "partner"."""
    letters, value = ctx.currency.letters, ctx.needed("number", 32)
    if kind == "partner":
        kind, value = "system", f"{letters}/partner-{value}"
    value = normalised(value, letters) if kind == "msisdn" else value.replace(" ", "")
    handles = [ledger_pb2.Handle(key=kind, value=value, ledger=ctx.currency.number)]
    found = ctx.ask(ledger_pb2.LookupAccountsRequest(handles=handles)).accounts[0] if value else ledger_pb2.Account()
    if not found.account_number:
        raise RefusedError(N_("There is no such account in {currency}."), field="number", currency=letters)
    return found


@pages.get("/suspense", (CARE, *ALLOCATING))
def _list(ctx: RequestContext) -> Response:
    request = pb.ListIncomingPaymentsRequest(currency=ctx.currency.letters, page_token=ctx.text("after"))
    while not (found := ctx.ask(request)).payments and found.next_page_token:  # Those pages are all allocated.
        request.page_token = found.next_page_token
    return ctx.page(
        "rails/suspense.html", page=paging.Paged(found.payments, found.next_page_token),
        currencies=currencies_in_use(ctx), targets=_TARGETS if ctx.role in ALLOCATING else {},
    )  # fmt: skip


@pages.post("/suspense", ALLOCATING, back=_list)
def _propose(ctx: RequestContext) -> Response:
    if (kind := ctx.text("kind")) not in _TARGETS:
        raise RefusedError(N_("Choose an option from the list."), field="kind")
    account = account_in_form(ctx, kind).account_number if kind != "sender" else 0
    reason = ctx.needed("reason", EVIDENCE_BYTES_MAX)
    request = pb.ProposeAllocationRequest(incoming_id=ctx.text("incoming_id"), account_number=account, reason=reason)
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
