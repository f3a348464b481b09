"""Serves the review queue of outgoing payments, and the forms with which staff resolve or cancel them."""

from __future__ import annotations

import re

from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.errors import RefusedError
from console.labels import PARTNER_STATES
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import CARE, FINANCE, OPERATIONS

pages = Pages()
_RESOLVING = (FINANCE, OPERATIONS)
_EVIDENCE_BYTES_MAX = 200
_TICK = re.compile(r"payment:([0-9a-f]{32})")
RESOLUTIONS = {
    pb.RESOLUTION_DELIVERED: N_("It was delivered: charge the payer"),
    pb.RESOLUTION_REFUND: N_("It was not delivered: refund the payer"),
    pb.RESOLUTION_CLOSE: N_("It was corrected by hand: close the review"),
}


@pages.get("/outgoing", (CARE, *_RESOLVING))
def _queue(ctx: RequestContext) -> Response:
    found = ctx.ask(pb.ListOutgoingPaymentsRequest(only_review=not ctx.text("all"), page_token=ctx.text("after")))
    page = paging.Paged(found.payments, found.next_page_token)
    offered = {one for payment in found.payments for one in payment.resolutions if ctx.role in _RESOLVING}
    choices = {one: ctx.say(RESOLUTIONS[one]) for one in sorted(offered)}
    return ctx.page("rails/outgoing_queue.html", page=page, total=found.total, STATES=PARTNER_STATES, choices=choices)


@pages.post("/outgoing", _RESOLVING, back=_queue)
def _resolve_selected(ctx: RequestContext) -> Response:
    if not (ids := [bytes.fromhex(tick[1]) for tick in map(_TICK.fullmatch, ctx.form) if tick]):
        raise RefusedError(N_("Select at least one payment."))
    return _propose(ctx, ids)


@pages.get("/outgoing/{id}", (CARE, *_RESOLVING))
def _payment(ctx: RequestContext) -> Response:
    payment_id = ctx.id_in_path()
    found = ctx.ask(pb.GetOutgoingPaymentRequest(payment_id=payment_id))
    offered = found.payment.resolutions if ctx.role in _RESOLVING else ()
    ctx.record("looked", f"/outgoing/{payment_id.hex()}")
    return ctx.page(
        "rails/outgoing.html", payment=found.payment, changes=found.changes, STATES=PARTNER_STATES,
        choices={one: ctx.say(RESOLUTIONS[one]) for one in offered}, delivered=pb.RESOLUTION_DELIVERED,
        takes_tokens=found.payment.takes_tokens and ctx.role in _RESOLVING,
    )  # fmt: skip


@pages.post("/outgoing/{id}", _RESOLVING, back=_payment)
def _resolve(ctx: RequestContext) -> Response:
    return _propose(ctx, [ctx.id_in_path()])


@pages.post("/outgoing/{id}/cancel", (CARE, *_RESOLVING), back=_payment)
def _cancel(ctx: RequestContext) -> Response:
    payment_id, reason = ctx.id_in_path(), ctx.needed("reason", _EVIDENCE_BYTES_MAX)
    ctx.ask(pb.CancelOutgoingPaymentRequest(payment_id=payment_id, reason=reason))
    ctx.record("changed", here := f"/outgoing/{payment_id.hex()}", f"cancelled: {reason}")
    return ctx.done(here, N_("The payment was cancelled."))


def _propose(ctx: RequestContext, ids: list[bytes]) -> Response:
    resolution = next((one for one in RESOLUTIONS if str(one) == ctx.text("resolution")), None)
    if resolution is None:
        raise RefusedError(N_("This field is required."), field="resolution")
    reason = ctx.needed("reason", _EVIDENCE_BYTES_MAX)
    tokens = filter(None, map(str.strip, ctx.text("tokens").split(",")))
    request = pb.ProposeResolutionRequest(
        payment_id=ids[0], more_payment_ids=ids[1:], tokens=tokens, resolution=resolution, reason=reason
    )
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
