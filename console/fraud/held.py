"""This module serves the analysts' queue and the page of a held payment, and records their decisions."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.errors import RefusedError
from console.fraud import cases, charts
from console.fraud.findings import LISTS
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import BY_TOKEN
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from fraud import words as fraud_words
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.console_users import ANALYST
from kibubu_shared.admin.money import money

pages = Pages()
ROLES = (ANALYST, BY_TOKEN)
VERDICTS = {"release": review_pb2.VERDICT_RELEASE, "refuse": review_pb2.VERDICT_REFUSE}
STATES = {
    review_pb2.REVIEW_STATE_WAITING: (N_("Pending review"), "wait"),
    review_pb2.REVIEW_STATE_RELEASED: (N_("Released"), "good"),
    review_pb2.REVIEW_STATE_REFUSED: (N_("Rejected"), "bad"),
    review_pb2.REVIEW_STATE_EXPIRED: (N_("Expired"), ""),
}


def reason_of(name: str) -> str:
    return fraud_words.WORDS.get(name, name.replace("_", " "))


def accounts_of(held: review_pb2.HeldPayment) -> list[int]:
    return [party.account_number for party in (held.payer, held.payee) if party.account_number]


@pages.get("/payments", ROLES)
def queue(ctx: RequestContext) -> Response:
    held = ctx.ask(review_pb2.ListHeldPaymentsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx)))
    return ctx.page(
        "fraud/queue.html", payments=paging.by_skip(ctx, held.payments, held.waiting_total), total=held.waiting_total,
        reason_of=reason_of, owners=cases.owners(ctx, (one.payment_id for one in held.payments)),
    )  # fmt: skip


@pages.get("/payments/{id}", ROLES)
def _payment(ctx: RequestContext) -> Response:
    request = review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path())
    details = ctx.ask(request)
    if not details.found:
        raise RefusedError(N_("No held payment has this ID."), status=404)
    return page_of(ctx, details, "fraud/payment.html", "/payments")


def page_of(ctx: RequestContext, details: review_pb2.GetHeldPaymentResponse, template: str, base: str) -> Response:
    held = details.payment
    here = f"{base}/{held.payment_id.hex()}"
    ctx.record("looked", here, f"{held.payer.name} → {held.payee.name}", about=accounts_of(held))
    return ctx.page(
        template, here=here, details=details, held=held, pictures=charts, reason_of=reason_of, fraud=fraud_words,
        state=STATES.get(held.state, ("?", "")), waits=held.state == review_pb2.REVIEW_STATE_WAITING,
        RELEASE=review_pb2.VERDICT_RELEASE, owner=cases.owners(ctx, [held.payment_id]).get(held.payment_id, ""),
        listed=_lists_of(ctx, held),
    )  # fmt: skip


def _lists_of(ctx: RequestContext, held: review_pb2.HeldPayment) -> dict[str, tuple[str, str]]:
    """Return the badge of each listed phone number, so that the page shows which party a list names."""
    if not any(name.endswith("_list") for name in held.reasons):
        return {}
    return {one.msisdn: LISTS[one.verdict] for one in ctx.ask(config_pb2.GetFraudListsRequest()).entries}


@pages.post("/payments/{id}/case", ROLES, back=_payment)
def _take_or_release(ctx: RequestContext) -> Response:
    held = ctx.ask(review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path())).payment
    if held.state != review_pb2.REVIEW_STATE_WAITING:
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    cases.take_or_return(ctx, held.payment_id, here := f"/payments/{held.payment_id.hex()}")
    return ctx.done(here)


@pages.post("/payments/{id}", ROLES, back=_payment)
def _decide(ctx: RequestContext) -> Response:
    """Record an analyst's decision, which the node attributes by the analyst's own certificate.

    The response is the page itself, not a redirect, as in release 0.1.0.
    """
    name = ctx.text("verdict")
    if name not in VERDICTS:
        raise RefusedError(N_("Choose Release or Reject."))
    request = review_pb2.DecideHeldPaymentRequest(
        payment_id=ctx.id_in_path(), verdict=VERDICTS[name], comment=ctx.short("comment")
    )
    held = ctx.ask(review_pb2.GetHeldPaymentRequest(payment_id=request.payment_id)).payment
    cases.require_free(ctx, held.payment_id)
    response = ctx.ask(request)
    if response.status:
        raise RefusedError(N_("This has already been decided. Nothing was changed."), status=200)
    ctx.parts.verdicts.labels(name).inc()
    cases.release(ctx, held.payment_id)  # a second analyst may have to agree
    detail = f"{money(held.currency, held.amount_minor)}, {held.payer.name} → {held.payee.name}: {request.comment}"
    ctx.record(
        "approved" if name == "release" else "refused",
        f"/payments/{request.payment_id.hex()}",
        detail.rstrip(": "),
        Outcome.PENDING if response.analysts_missing else Outcome.DONE,
        about=accounts_of(held),
    )
    done = N_("The payment was released.") if name == "release" else N_("The payment was rejected.")
    waits = N_("Your review was recorded. Another analyst must agree.")
    ctx.login.notice = ctx.say(waits if response.analysts_missing else done), ""
    ctx.form = {}
    try:
        return _payment(ctx)
    except KibubuError:  # the error page would wrongly say that nothing was changed
        return ctx.done(f"/payments/{request.payment_id.hex()}")
