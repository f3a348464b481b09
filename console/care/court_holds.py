"""This module serves the forms that place and end a court hold. The account's page shows them."""

from __future__ import annotations

from kibubu.holdings.v1 import holdings_pb2 as pb
from starlette.responses import Response

from console.care.accounts import COURT_HOLD_ROLES, account_in_path, account_page
from console.index.writer import handle_of
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.money import money

pages = Pages()
_REFERENCE_BYTES_MAX = 32


@pages.post("/accounts/{number}/court-hold", COURT_HOLD_ROLES, back=account_page)
def _place(ctx: RequestContext) -> Response:
    account, reference = account_in_path(ctx), ctx.needed("court_reference", _REFERENCE_BYTES_MAX)
    number, currency = account.account_number, currency_of_ledger(account.ledger)
    amount_minor, here = ctx.amount_minor("court_amount", currency), f"/accounts/{number}"
    facts = [
        (N_("Account"), f"{account.name} {handle_of(account)}"), (N_("Reference"), reference),
        (N_("Amount"), wanted := money(currency.letters, amount_minor)),
    ]  # fmt: skip
    ctx.confirm(N_("Hold money for a court order"), facts, here)
    request = pb.PlaceCourtHoldRequest(
        request_id=ctx.request_id, account_number=number, reference=reference, amount_minor=amount_minor
    )
    held = money(currency.letters, ctx.ask(request).held_minor)
    ctx.record("held_for_court", here, f"{reference}: {held}")
    return ctx.done(here, N_("{held} of {amount} is on hold."), held=held, amount=wanted)


@pages.post("/accounts/{number}/court-hold/end", COURT_HOLD_ROLES, back=account_page)
def _end(ctx: RequestContext) -> Response:
    number, reference = account_in_path(ctx).account_number, ctx.needed("hold")
    request = pb.ProposeCourtHoldEndRequest(
        request_id=ctx.request_id, account_number=number, reference=reference,
        pays_out=ctx.choice("end", ("release", "pay")) == "pay",
    )  # fmt: skip
    proposal = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", proposal, reference, about=[number])
    return ctx.done(proposal, N_("The request is pending approval."))
