"""This module serves the analysts' queue of waiting payments, and the page on which they stop or release one."""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.care import protection
from console.errors import RefusedError
from console.fraud import cases, held
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import ANALYST
from kibubu_shared.admin.money import money

pages = Pages()
_BASE = "/waiting-payments"


@pages.get(_BASE, (ANALYST,))
def _queue(ctx: RequestContext) -> Response:
    found = ctx.ask(review_pb2.ListWaitingPaymentsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx)))
    return ctx.page(
        "fraud/waiting_queue.html", payments=paging.by_skip(ctx, found.payments, found.total),
        owners=cases.owners(ctx, (one.payment_id for one in found.payments)),
    )  # fmt: skip


def _details(ctx: RequestContext) -> review_pb2.GetHeldPaymentResponse:
    request = review_pb2.GetHeldPaymentRequest(payment_id=ctx.id_in_path(), is_waiting=True)
    details: review_pb2.GetHeldPaymentResponse = ctx.ask(request)
    if not details.found:
        raise RefusedError(
            N_("This payment is not waiting. It may have been reported, or its wait may have ended."), status=404
        )
    return details


@pages.get(_BASE + "/{id}", (ANALYST,))
def _payment(ctx: RequestContext) -> Response:
    return held.page_of(ctx, _details(ctx), "fraud/waiting_payment.html", _BASE)


@pages.post(_BASE + "/{id}/case", (ANALYST,), back=_payment)
def _take_or_return(ctx: RequestContext) -> Response:
    payment_id = _details(ctx).payment.payment_id
    cases.take_or_return(ctx, payment_id, here := f"{_BASE}/{payment_id.hex()}")
    return ctx.done(here)


@pages.post(_BASE + "/{id}/report", (ANALYST,), back=_payment)
def _report(ctx: RequestContext) -> Response:
    payment = _details(ctx).payment
    cases.require_free(ctx, payment.payment_id)
    request = fraud_reports_pb2.ReportFraudRequest(
        account_number=payment.payer.account_number, payment_id=payment.payment_id
    )
    facts = [(N_("Account"), payment.payer.name), (N_("Amount"), money(payment.currency, payment.amount_minor))]
    return protection.report(ctx, request, facts, f"{_BASE}/{payment.payment_id.hex()}", "fraud_kind")


@pages.post(_BASE + "/{id}/release", (ANALYST,), back=_payment)
def _propose_release(ctx: RequestContext) -> Response:
    payment = _details(ctx).payment
    cases.require_free(ctx, payment.payment_id)
    return protection.propose_release(ctx, payment.payment_id, held.accounts_of(payment))
