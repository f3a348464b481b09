"""Adds an API operation to the payment requests that await a customer's approval on the phone."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import REASON_PAYER_BUSY, REASON_UNAVAILABLE
from kibubu.business.v1.operations_pb2 import WAIT_CUSTOMER, Operation
from kibubu.payments.v1.payments_pb2 import PAY_REQUEST_STATE_OPEN, OpenPayRequests

from node.ledger.tiers import NS
from node.products.pay_requests.requests import OPEN, OPEN_REQUESTS_MAX, PayRequests, list_claim
from node.service.operations.draft import Draft
from node.service.operations.operation_limits import ANSWER_S_DEFAULT, REQUESTS_OF_BUSINESS_MAX
from node.service.operations.refusals import RefusedError


def ask(draft: Draft, requests: PayRequests, operation: Operation) -> None:
    account = operation.transaction.payer.account_number
    if not draft.claim(list_claim(account)):
        sentence = "another request to this customer is being stored; nothing was applied, so try again"
        raise RefusedError(REASON_UNAVAILABLE, "payer", sentence, retry_after_s=1)
    before = draft.read(OPEN, account)
    askers = _others(draft, requests, before, operation) if before is not None else {}
    askers[operation.operation_id] = operation.business
    listed = OpenPayRequests(pay_request_ids=[*askers], businesses=[*askers.values()])
    draft.append(OPEN, account, listed)
    operation.wait, operation.request_number = WAIT_CUSTOMER, draft.version(OPEN, account)
    operation.expire_time_ns = draft.now_ns + (operation.order.pay.expire_s or ANSWER_S_DEFAULT) * NS


def _others(draft: Draft, requests: PayRequests, listed: OpenPayRequests, operation: Operation) -> dict[bytes, str]:
    """Return the requests that stay on the customer's list. Raise RefusedError if there is no space for another.

    The requests themselves are read only if the list alone does not show that there is space.
    """
    business = operation.business
    if (businesses := listed.businesses[:]) and all(businesses):
        pairs = zip(listed.pay_request_ids[:], businesses, strict=True)
        askers = {request_id: asker for request_id, asker in pairs if draft.may_be_open(request_id)}
        if _has_room(askers, business):
            return askers
    expired = requests.expired_ids(operation.transaction.payer.account_number)
    askers = _still_open(draft, requests, [one for one in listed.pay_request_ids if one not in expired])
    # Requests that the same account has made from its phone count as the business's too.
    by_phone = (requests.find(request_id) for request_id, asker in askers.items() if not asker)
    own = [one for one in by_phone if one is not None and requests.merchant_account(one) == operation.account_number]
    if not _has_room(askers | {one.pay_request_id: business for one in own}, business):
        raise RefusedError(REASON_PAYER_BUSY, "payer", "this customer has too many unanswered payment requests")
    return askers


def _has_room(askers: dict[bytes, str], business: str) -> bool:
    return len(askers) < OPEN_REQUESTS_MAX and [*askers.values()].count(business) < REQUESTS_OF_BUSINESS_MAX


def _still_open(draft: Draft, requests: PayRequests, request_ids: list[bytes]) -> dict[bytes, str]:
    """Map each open request's ID to the requesting business, or to "" if it was not made through the API."""
    askers = {}
    for request_id in request_ids:
        if (operation := draft.operation(request_id)) is not None:
            if operation.wait == WAIT_CUSTOMER and draft.now_ns < operation.expire_time_ns:
                askers[request_id] = operation.business
        elif (request := requests.find(request_id)) is not None and requests.state(request) == PAY_REQUEST_STATE_OPEN:
            askers[request_id] = ""
    return askers
