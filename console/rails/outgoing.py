"""Serves the review queue of outgoing payments, and the page on which staff propose how one of them ends."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.errors import RefusedError
from console.labels import PARTNER_STATES
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import CARE, FINANCE, OPERATIONS

pages = Pages()
_RESOLVING = (FINANCE, OPERATIONS)
_EVIDENCE_BYTES_MAX = 200
RESOLUTIONS = {
    pb.RESOLUTION_DELIVERED: N_("It was delivered: charge the payer"),
    pb.RESOLUTION_REFUND: N_("It was not delivered: refund the payer"),
    pb.RESOLUTION_CLOSE: N_("It was corrected by hand: close the review"),
}


@pages.get("/outgoing", (CARE, *_RESOLVING))
def _queue(ctx: RequestContext) -> Response:
    found = ctx.ask(pb.ListOutgoingPaymentsRequest(only_review=True, page_token=ctx.text("after")))
    page = paging.Paged(found.payments, found.next_page_token)
    return ctx.page("rails/outgoing_queue.html", page=page, total=found.total, STATES=PARTNER_STATES)


@pages.get("/outgoing/{id}", (CARE, *_RESOLVING))
def _payment(ctx: RequestContext) -> Response:
    payment_id = ctx.id_in_path()
    found = ctx.ask(pb.GetOutgoingPaymentRequest(payment_id=payment_id))
    offered = found.payment.resolutions if ctx.role in _RESOLVING else ()
    ctx.record("looked", f"/outgoing/{payment_id.hex()}")
    return ctx.page(
        "rails/outgoing.html", payment=found.payment, changes=found.changes, STATES=PARTNER_STATES,
        choices={one: ctx.say(RESOLUTIONS[one]) for one in offered},
    )  # fmt: skip


@pages.post("/outgoing/{id}", _RESOLVING, back=_payment)
def _propose(ctx: RequestContext) -> Response:
    resolution = next((one for one in RESOLUTIONS if str(one) == ctx.text("resolution")), None)
    if resolution is None:
        raise RefusedError(N_("This field is required."), field="resolution")
    reason = ctx.needed("reason", _EVIDENCE_BYTES_MAX)
    request = pb.ProposeResolutionRequest(payment_id=ctx.id_in_path(), resolution=resolution, reason=reason)
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
