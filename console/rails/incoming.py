"""Serves the incoming payments that are overdue or were taken back, and the form that proposes how they are settled."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.languages import N_
from console.rails.suspense import ALLOCATING, EVIDENCE_BYTES_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import CARE

pages = Pages()
_REASONS = {
    "overdue": N_("Not confirmed in time"),
    "taken_back": N_("Reversed by the partner"),
    "unmatched": N_("The partner's message does not match"),
}
_RESOLUTIONS = {
    pb.INCOMING_RESOLUTION_RELEASE: N_("Credit the payment"),
    pb.INCOMING_RESOLUTION_CANCEL: N_("Cancel the payment"),
    pb.INCOMING_RESOLUTION_RECOVER: N_("Recover from the payee"),
    pb.INCOMING_RESOLUTION_WRITE_OFF: N_("Write off the shortfall"),
    pb.INCOMING_RESOLUTION_CLOSE: N_("Close without moving money"),
}


@pages.get("/incoming", (CARE, *ALLOCATING))
def _list(ctx: RequestContext) -> Response:
    found = ctx.ask(
        pb.ListIncomingPaymentsRequest(currency=ctx.currency.letters, page_token=ctx.text("after"), only_review=True)
    )
    return ctx.page(
        "rails/incoming.html", page=paging.Paged(found.payments, found.next_page_token), reasons=_REASONS,
        currencies=currencies_in_use(ctx), resolutions=_RESOLUTIONS if ctx.role in ALLOCATING else {},
    )  # fmt: skip


@pages.post("/incoming", ALLOCATING, back=_list)
def _propose(ctx: RequestContext) -> Response:
    incoming_id, _, chosen = ctx.text("choice").partition("/")
    if (resolution := next((one for one in _RESOLUTIONS if str(one) == chosen), None)) is None:
        raise RefusedError(N_("Choose an option from the list."), field="choice")
    reason = ctx.needed("reason", EVIDENCE_BYTES_MAX)
    request = pb.ProposeIncomingResolutionRequest(
        incoming_id=incoming_id, resolution=resolution, reason=reason, deposit_reference=ctx.short("deposit_reference")
    )
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
