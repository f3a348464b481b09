"""This module serves the analysts' queues and pages of held and waiting payments, and records their decisions.

It also records which analyst is working on a payment, so that two do not call the same customer.
"""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.config.v1 import config_pb2
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ReportFraudRequest
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.care import accounts
from console.database.columns import upsert
from console.database.tables.care import fraud_cases
from console.errors import RefusedError, already_decided
from console.fraud import charts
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

_CASE_KEPT_NS = 7 * 86_400 * 10**9  # far longer than a payment stays on hold
_c = fraud_cases.c
pages = Pages()
ROLES = (ANALYST, BY_TOKEN)
VERDICTS = {"release": review_pb2.VERDICT_RELEASE, "refuse": review_pb2.VERDICT_REFUSE}
STATES = {
    review_pb2.REVIEW_STATE_WAITING: (N_("Pending review"), "wait"),
    review_pb2.REVIEW_STATE_RELEASED: (N_("Released"), "good"),
    review_pb2.REVIEW_STATE_REFUSED: (N_("Rejected"), "bad"),
    review_pb2.REVIEW_STATE_EXPIRED: (N_("Expired"), ""),
}
_WAITING = "/waiting-payments"


def _case_owners(ctx: RequestContext, payment_ids: Iterable[bytes]) -> dict[bytes, str]:
    rows = ctx.parts.records.mappings(fraud_cases.select().where(_c.payment_id.in_([*payment_ids])))
    return {row["payment_id"]: row["analyst"] for row in rows}


def _require_free_case(ctx: RequestContext, payment_id: bytes, *, but_for: str = "") -> None:
    """Raise RefusedError if the case belongs to an analyst other than the user and `but_for`."""
    owner = _case_owners(ctx, [payment_id]).get(payment_id, "")
    if owner not in ("", ctx.login.name, but_for):
        raise RefusedError(N_("{name} has taken this case. Nothing was changed."), name=owner)


def _take_or_return_case(ctx: RequestContext, payment_id: bytes, base: str) -> Response:
    """Apply the form with which an analyst takes a case or returns it to the queue.

    A case is taken from another analyst only if the form showed that analyst's name.
    """
    page, now_ns = f"{base}/{payment_id.hex()}", ctx.parts.time_ns()
    if ctx.choice("case", ("take", "return")) == "take":
        with ctx.parts.records.transaction("fraud cases") as db:
            _require_free_case(ctx, payment_id, but_for=ctx.text("owner"))
            db.execute(fraud_cases.delete().where(_c.time_ns < now_ns - _CASE_KEPT_NS))
            upsert(db, fraud_cases, {"payment_id": payment_id, "analyst": ctx.login.name, "time_ns": now_ns})
            ctx.record("took_case", page, ctx.text("owner"))
    else:
        _require_free_case(ctx, payment_id)
        _release_case(ctx, payment_id)
        ctx.record("released_case", page)
    return ctx.done(page)


def _release_case(ctx: RequestContext, payment_id: bytes) -> None:
    """Put the case back into the queue, if it is the user's."""
    own = fraud_cases.delete().where(_c.payment_id == payment_id, _c.analyst == ctx.login.name)
    ctx.parts.records.write(own, "fraud cases")


def reason_of(name: str) -> str:
    return fraud_words.WORDS.get(name, name.replace("_", " "))


def _accounts_of(held: review_pb2.HeldPayment) -> list[int]:
    return [party.account_number for party in (held.payer, held.payee) if party.account_number]


@pages.get("/payments", ROLES)
def queue(ctx: RequestContext) -> Response:
    held = ctx.ask(review_pb2.ListHeldPaymentsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx)))
    return ctx.page(
        "fraud/queue.html", payments=paging.by_skip(ctx, held.payments, held.waiting_total), total=held.waiting_total,
        reason_of=reason_of, owners=_case_owners(ctx, (one.payment_id for one in held.payments)),
    )  # fmt: skip


@pages.get("/payments/{id}", ROLES)
def _held_payment(ctx: RequestContext) -> Response:
    details = ctx.ask(review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path()))
    if not details.found:
        raise RefusedError(N_("No held payment has this ID."), status=404)
    return _page_of(ctx, details, "fraud/payment.html", "/payments")


def _page_of(ctx: RequestContext, details: review_pb2.GetHeldPaymentResponse, template: str, base: str) -> Response:
    held = details.payment
    here = f"{base}/{held.payment_id.hex()}"
    ctx.record("looked", here, f"{held.payer.name} → {held.payee.name}", about=_accounts_of(held))
    return ctx.page(
        template, here=here, details=details, held=held, pictures=charts, reason_of=reason_of, fraud=fraud_words,
        state=STATES.get(held.state, ("?", "")), waits=held.state == review_pb2.REVIEW_STATE_WAITING,
        RELEASE=review_pb2.VERDICT_RELEASE, owner=_case_owners(ctx, [held.payment_id]).get(held.payment_id, ""),
        listed=_lists_of(ctx, held),
    )  # fmt: skip


def _lists_of(ctx: RequestContext, held: review_pb2.HeldPayment) -> dict[str, tuple[str, str]]:
    """Return the badge of each listed phone number, so that the page shows which party a list names."""
    if not any(name.endswith("_list") for name in held.reasons):
        return {}
    return {one.msisdn: LISTS[one.verdict] for one in ctx.ask(config_pb2.GetFraudListsRequest()).entries}


@pages.post("/payments/{id}/case", ROLES, back=_held_payment)
def _take_or_release(ctx: RequestContext) -> Response:
    held = ctx.ask(review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path())).payment
    if held.state != review_pb2.REVIEW_STATE_WAITING:
        raise already_decided()
    return _take_or_return_case(ctx, held.payment_id, "/payments")


@pages.post("/payments/{id}", ROLES, back=_held_payment)
def _decide(ctx: RequestContext) -> Response:
    """Record an analyst's decision, which the node attributes by the analyst's own certificate.

    The response is the page itself, not a redirect, as in release 0.1.0.
    """
    if (name := ctx.text("verdict")) not in VERDICTS:
        raise RefusedError(N_("Choose Release or Reject."))
    request = review_pb2.DecideHeldPaymentRequest(
        payment_id=ctx.id_in_path(), verdict=VERDICTS[name], comment=ctx.short("comment")
    )
    held = ctx.ask(review_pb2.GetHeldPaymentRequest(payment_id=request.payment_id)).payment
    _require_free_case(ctx, held.payment_id)
    response = ctx.ask(request)
    if response.status:
        raise already_decided(status=200)
    ctx.parts.verdicts.labels(name).inc()
    _release_case(ctx, held.payment_id)  # a second analyst may have to agree
    detail = f"{money(held.currency, held.amount_minor)}, {held.payer.name} → {held.payee.name}: {request.comment}"
    here = f"/payments/{request.payment_id.hex()}"
    outcome = Outcome.PENDING if response.analysts_missing else Outcome.DONE
    action = "approved" if name == "release" else "refused"
    ctx.record(action, here, detail.rstrip(": "), outcome, about=_accounts_of(held))
    done = N_("The payment was released.") if name == "release" else N_("The payment was rejected.")
    waits = N_("Your review was recorded. Another analyst must agree.")
    ctx.login.notice = ctx.say(waits if response.analysts_missing else done), ""
    ctx.form = {}
    try:
        return _held_payment(ctx)
    except KibubuError:  # the error page would wrongly say that nothing was changed
        return ctx.done(here)


@pages.get(_WAITING, (ANALYST,))
def _waiting_queue(ctx: RequestContext) -> Response:
    found = ctx.ask(review_pb2.ListWaitingPaymentsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx)))
    return ctx.page(
        "fraud/waiting_queue.html", payments=paging.by_skip(ctx, found.payments, found.total),
        owners=_case_owners(ctx, (one.payment_id for one in found.payments)),
    )  # fmt: skip


def _waiting_details(ctx: RequestContext) -> review_pb2.GetHeldPaymentResponse:
    request = review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path(), is_waiting=True)
    details: review_pb2.GetHeldPaymentResponse = ctx.ask(request)
    if not details.found:
        raise RefusedError(
            N_("This payment is not waiting. It may have been reported, or its wait may have ended."), status=404
        )
    return details


@pages.get(_WAITING + "/{id}", (ANALYST,))
def _waiting_payment(ctx: RequestContext) -> Response:
    return _page_of(ctx, _waiting_details(ctx), "fraud/waiting_payment.html", _WAITING)


@pages.post(_WAITING + "/{id}/case", (ANALYST,), back=_waiting_payment)
def _take_or_return_waiting(ctx: RequestContext) -> Response:
    return _take_or_return_case(ctx, _waiting_details(ctx).payment.payment_id, _WAITING)


@pages.post(_WAITING + "/{id}/report", (ANALYST,), back=_waiting_payment)
def _report_waiting(ctx: RequestContext) -> Response:
    payment = _waiting_details(ctx).payment
    _require_free_case(ctx, payment.payment_id)
    request = ReportFraudRequest(account_number=payment.payer.account_number, payment_id=payment.payment_id)
    facts = [(N_("Account"), payment.payer.name), (N_("Amount"), money(payment.currency, payment.amount_minor))]
    return accounts.report_fraud(ctx, request, facts, f"{_WAITING}/{payment.payment_id.hex()}", "fraud_kind")


@pages.post(_WAITING + "/{id}/release", (ANALYST,), back=_waiting_payment)
def _propose_release(ctx: RequestContext) -> Response:
    payment = _waiting_details(ctx).payment
    _require_free_case(ctx, payment.payment_id)
    return accounts.propose_release(ctx, payment.payment_id, _accounts_of(payment))
