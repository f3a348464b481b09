"""A reversal that has the receiver's money reserved, as the second person sees it."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from kibubu.payments.v1.payments_pb2_grpc import PaymentsServiceStub
from kibubu.review.v1 import review_pb2
from kibubu.review.v1.review_pb2_grpc import ReviewServiceStub
from starlette.responses import Response

from cluster.money import currency_named
from cluster.setup.people import CARE, FINANCE, OPERATIONS
from console.approvals.allowances import allowances_minor
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.routes import Pages
from console.web.visit import Visit
from node.ledger.statuses import Status

pages = Pages()
_DECIDING = (CARE, FINANCE)


@pages.get("/reversals/{id}", (*_DECIDING, OPERATIONS))
def _reversal(visit: Visit) -> Response:
    payment_id = visit.id_in_path()
    request = review_pb2.ListReversalsRequest(payment_id=payment_id)
    waiting = visit.ask(ReviewServiceStub, "ListReversals", request).reversals
    if not waiting:
        if visit.problem:
            raise RefusedError(N_("It was decided before. Nothing was changed."))
        return visit.done(f"/stories/{payment_id.hex()}")
    reversal, here = waiting[0], f"/reversals/{payment_id.hex()}"
    wanted = payments_pb2.LookupPaymentRequest(payment_id=reversal.original_payment_id)
    original = visit.ask(PaymentsServiceStub, "LookupPayment", wanted)
    reasons = visit.parts.trail.newest(subject=here, action="proposed", count=1)
    is_own = reversal.maker == visit.login.name
    alone_minor = allowances_minor(visit, currency_named(reversal.currency))["reversal"] if is_own else 0
    if original.payment.payee_currency:  # the reversal of a remittance always needs two people
        alone_minor = 0
    back_minor = reversal.amount_minor + reversal.fee_minor
    visit.record("looked", here)
    return visit.page(
        "approvals/reversal.html", reversal=reversal, original=original, reason=reasons[0]["detail"] if reasons else "",
        is_own=is_own, may_decide=visit.role in _DECIDING and (not is_own or alone_minor >= back_minor),
        approvals=visit.parts.trail.newest(subject=here, action="approved", count=1),
        refused=review_pb2.REVIEW_STATE_REFUSED,
    )  # fmt: skip


@pages.post("/reversals/{id}", _DECIDING, back=_reversal)
def _decide(visit: Visit) -> Response:
    payment_id, approve = visit.id_in_path(), visit.text("decision") == "approve"
    verdict = review_pb2.VERDICT_RELEASE if approve else review_pb2.VERDICT_REFUSE
    request = review_pb2.DecideReversalRequest(payment_id=payment_id, verdict=verdict)
    status, here = visit.ask(ReviewServiceStub, "DecideReversal", request).status, f"/reversals/{payment_id.hex()}"
    if status not in (Status.OK, Status.WAITS_FOR_ANOTHER_PERSON):
        raise RefusedError(N_("It was decided before. Nothing was changed."))
    visit.record("approved" if approve else "refused", here)
    if status == Status.WAITS_FOR_ANOTHER_PERSON:  # the payer has asked, and is not one of the two
        return visit.done(here, N_("It waits for a second person."))
    done = N_("The money has gone back.") if approve else N_("The money stays with the receiver.")
    return visit.done(f"/stories/{payment_id.hex()}", done)
