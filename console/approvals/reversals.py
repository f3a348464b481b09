"""This module serves the page on which a checker decides a reversal whose amount is on hold."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.errors import RefusedError
from console.languages import N_
from console.web.allowances import allowances_minor
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import CARE, FINANCE, OPERATIONS
from node.ledger.statuses import Status

pages = Pages()
_DECIDING = (CARE, FINANCE)


@pages.get("/reversals/{id}", (*_DECIDING, OPERATIONS))
def _reversal(ctx: RequestContext) -> Response:
    payment_id = ctx.id_in_path()
    request = review_pb2.ListReversalsRequest(payment_id=payment_id)
    waiting = ctx.ask(request).reversals
    if not waiting:
        if ctx.problem:
            raise RefusedError(N_("This has already been decided. Nothing was changed."))
        return ctx.done(f"/stories/{payment_id.hex()}")
    reversal, here = waiting[0], f"/reversals/{payment_id.hex()}"
    wanted = payments_pb2.LookupPaymentRequest(payment_id=reversal.original_payment_id)
    original = ctx.ask(wanted)
    reasons = ctx.parts.audit_log.newest(subject=here, action="proposed", count=1)
    is_own = reversal.maker == ctx.login.name
    alone_minor = allowances_minor(ctx, currency_of(reversal.currency))["reversal"] if is_own else 0
    if original.payment.payee_currency:  # the reversal of a remittance always needs a second approver
        alone_minor = 0
    back_minor = reversal.amount_minor + reversal.fee_minor
    ctx.record("looked", here)
    return ctx.page(
        "approvals/reversal.html", reversal=reversal, original=original, reason=reasons[0]["detail"] if reasons else "",
        is_own=is_own, may_decide=ctx.role in _DECIDING and (not is_own or alone_minor >= back_minor),
        approvals=ctx.parts.audit_log.newest(subject=here, action="approved", count=1),
        refused=review_pb2.REVIEW_STATE_REFUSED,
    )  # fmt: skip


@pages.post("/reversals/{id}", _DECIDING, back=_reversal)
def _decide(ctx: RequestContext) -> Response:
    payment_id, approve = ctx.id_in_path(), ctx.text("decision") == "approve"
    if not approve:
        ctx.require_reason()
    verdict = review_pb2.VERDICT_RELEASE if approve else review_pb2.VERDICT_REFUSE
    request = review_pb2.DecideReversalRequest(payment_id=payment_id, verdict=verdict)
    status, here = ctx.ask(request).status, f"/reversals/{payment_id.hex()}"
    if status not in (Status.OK, Status.WAITS_FOR_ANOTHER_PERSON):
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    outcome = Outcome.DONE if status == Status.OK else Outcome.PENDING
    ctx.record("approved" if approve else "refused", here, ctx.reason, outcome)
    if status == Status.WAITS_FOR_ANOTHER_PERSON:  # the payer requested it, so two members of staff must approve
        return ctx.done(here, N_("The request is pending approval."))
    done = N_("The money was returned to the payer.") if approve else N_("The money stays with the recipient.")
    return ctx.done(f"/stories/{payment_id.hex()}", done)
