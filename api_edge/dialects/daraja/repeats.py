"""Handles Daraja requests that have no idempotency key, which most client libraries cannot send.

An equal request may be a retry after a time-out or a second payment that the business intends. The API key's `repeats`
setting decides how it is treated. The idempotency key is the content's hash and a serial number, and the next number is
only taken when the ledger shows that the previous operation is over, so concurrent edges agree.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import Awaitable, Callable
from time import time_ns

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.callbacks_pb2 import DELIVERY_STATE_DELIVERED, Delivery, ListDeliveriesRequest
from kibubu.business.v1.keys_pb2 import REPEATS_PAY, REPEATS_REFUSE
from kibubu.business.v1.operations_pb2 import STATE_FAILED, STATE_PENDING, WAIT_CUSTOMER, Answer, Operation

from api_edge.dialects.daraja.formats import checkout_id, conversation_id
from api_edge.fields import Fields
from api_edge.refusals import RefusedError, refused
from api_edge.request import KEY_HEADER, Request, raise_refusal

RETRY_S = 600  # how long after a payment an equal request can count as a retry
DUPLICATE_S = 24 * 3_600  # how long after a payment an equal request can be refused
# A business may send its next request before the ledger has recorded that it acknowledged the previous result.
DELIVERY_POLL_S, DELIVERY_POLLS_MAX = 0.1, 15
DELIVERY_PAGES_MAX, _DELIVERIES_PER_PAGE = 10, 100
_NS = 1_000_000_000

Submit = Callable[..., Awaitable[Answer]]
"""`Request.submit` with all of its arguments but the idempotency key and the attempt ID."""
IsRetry = Callable[[Request, Operation], Awaitable[bool]]
"""Decides whether a request is a retry of an earlier equal operation (True) or a new one.

Raises RefusedError to refuse it.
"""


def given_key(request: Request, fields: Fields) -> str:
    return fields.text("OriginatorConversationID", "", or_number=True) or request.idempotency_key("")


def content_key(content: bytes, serial: int = 1) -> str:
    return f"{hashlib.sha256(content).hexdigest()[:32]}-{serial}"


async def submit_once(request: Request, key: str, content: bytes, submit: Submit, is_retry: IsRetry) -> Operation:
    """Returns the operation that the request created, or the earlier one of which it is a retry.

    `key` is the caller's own idempotency key. Without one, `content` identifies the request.

    The client repeats a call to the nodes after a change of leader, and then gets its own operation as a duplicate.
    The attempt ID distinguishes that case from an earlier request.
    """
    if key:
        return (await submit(key)).operation
    serial, attempt_id = 1, os.urandom(8)
    while True:
        answer = await submit(content_key(content, serial), attempt_id=attempt_id)
        if not answer.duplicate or answer.operation.attempt_id == attempt_id:
            return answer.operation
        request.has_submitted = False  # this call only found an earlier operation
        newest = await _newest_serial(request, content, serial)
        if newest == serial and await is_retry(request, answer.operation):
            return answer.operation
        serial = max(newest, serial + 1)


async def is_retry_of_push(request: Request, earlier: Operation) -> bool:
    """Return whether an STK push is a retry of an earlier equal one.

    Only a push that the customer has not answered counts, because a new prompt needs the PIN and so cannot pay twice.
    """
    if earlier.wait != WAIT_CUSTOMER:
        return False
    if request.key.repeats in (REPEATS_REFUSE, REPEATS_PAY):
        raise _duplicate(KEY_HEADER, f"the customer has not yet answered the equal push {checkout_id(earlier)}")
    return True


async def is_retry_of_payment(arrival_ns: int, request: Request, earlier: Operation) -> bool:
    """Return whether a payment request is a retry of an earlier equal one, or raise RefusedError for a duplicate.

    `arrival_ns` is when the request reached this edge. A result that was sent later cannot have prompted the request.
    """
    repeats = request.key.repeats
    accepts_retries = repeats not in (REPEATS_REFUSE, REPEATS_PAY)  # a node of release 0.2.0 reports no setting
    if earlier.state == STATE_PENDING:
        if accepts_retries:
            return True
        raise _duplicate("OriginatorConversationID", f"the equal request {conversation_id(earlier)} is still pending")
    age_s = (time_ns() - earlier.end_time_ns) // _NS
    if earlier.state == STATE_FAILED or age_s > DUPLICATE_S:
        return False
    if repeats == REPEATS_PAY or (accepts_retries and age_s <= RETRY_S):
        delivery = await _attempted_delivery(request, earlier)
        is_acknowledged = (
            delivery is not None
            and delivery.state == DELIVERY_STATE_DELIVERED
            and delivery.last_attempt.send_time_ns < arrival_ns
        )
        if is_acknowledged and repeats == REPEATS_PAY:
            return False
        if delivery is not None and not is_acknowledged and accepts_retries:
            return True
    paid = f"the equal request {conversation_id(earlier)} was paid with the receipt {earlier.transaction.receipt}"
    raise _duplicate("OriginatorConversationID", paid)


def _duplicate(field: str, why: str) -> RefusedError:
    advice = "This request was not carried out. To send a second one, give it an ID of its own"
    return refused(common.REASON_DUPLICATE, field, f"{why}. {advice}")


async def _attempted_delivery(request: Request, operation: Operation) -> Delivery | None:
    """Returns a finished operation's callback, or None if no attempt to send it is recorded within a short time."""
    for _ in range(DELIVERY_POLLS_MAX):
        delivery = await _delivery(request, operation)
        if delivery is not None and delivery.attempts:
            return delivery
        await asyncio.sleep(DELIVERY_POLL_S)
    return None


async def _delivery(request: Request, operation: Operation) -> Delivery | None:
    """Find an operation's callback delivery.

    It is queued when the operation ends, so the search starts at that time.
    """
    query = ListDeliveriesRequest(
        credential=request.credential, since_time_ns=operation.end_time_ns, page_size=_DELIVERIES_PER_PAGE
    )
    for _ in range(DELIVERY_PAGES_MAX):
        page = raise_refusal(await request.client.list_deliveries(query))
        for delivery in page.deliveries:
            if delivery.event.operation.operation_id == operation.operation_id:
                return delivery
        if not page.next_after_number:
            break
        query.after_number = page.next_after_number
    return None


async def _newest_serial(request: Request, content: bytes, serial: int) -> int:
    """Return the highest serial number used for this content, at least `serial`.

    Serial numbers have no gaps, so an exponential search finds it.
    """
    step = 1
    while await _exists(request, content_key(content, serial + step)):
        serial, step = serial + step, 2 * step
    while step := step // 2:
        if await _exists(request, content_key(content, serial + step)):
            serial += step
    return serial


async def _exists(request: Request, key: str) -> bool:
    try:
        await request.operation(idempotency_key=key)
    except RefusedError:
        return False  # if the operation exists but this key cannot read it, submitting still finds it
    return True
