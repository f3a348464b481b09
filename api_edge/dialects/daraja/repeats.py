"""Most of Daraja's requests have no idempotency key. Where the caller gives none, the content stands for it.

The same salary is rightly paid again next month, so a key is the content's hash and a serial number. The next number
is taken only when the ledger shows that the operation before it is over. Edges that ask at once therefore agree.
"""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable
from time import time_ns

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.operations_pb2 import STATE_FAILED, STATE_PENDING, Answer, Operation

from api_edge.fields import Fields
from api_edge.refusals import RefusedError, refused
from api_edge.request import Request

RETRY_S = 600  # for so long after a payment, the same content is a retry
DUPLICATE_S = 24 * 3_600  # until then it could be either, and is refused
_HEADER = "Idempotency-Key"
_NS = 1_000_000_000


def given_key(request: Request, fields: Fields) -> str:
    headers = Fields({_HEADER: request.header(_HEADER)})
    return fields.text("OriginatorConversationID", "", or_number=True) or headers.text(_HEADER, "")


def content_key(content: bytes, serial: int = 1) -> str:
    return f"{hashlib.sha256(content).hexdigest()[:32]}-{serial}"


async def submit_once(request: Request, content: bytes, submit: Callable[[str], Awaitable[Answer]]) -> Operation:
    serial = 1
    while True:
        answer = await submit(content_key(content, serial))
        if not answer.duplicate or _is_retry_of(answer.operation):
            return answer.operation
        serial = await _newest_serial(request, content, serial + 1)


def _is_retry_of(earlier: Operation) -> bool:
    if earlier.state == STATE_PENDING:
        return True
    age_s = (time_ns() - earlier.end_time_ns) // _NS
    if earlier.state == STATE_FAILED or age_s > DUPLICATE_S:
        return False
    if age_s > RETRY_S:
        rule = f"the same was paid within a day as {earlier.transaction.receipt}; to pay again, give one of your own"
        raise refused(common.REASON_DUPLICATE, "OriginatorConversationID", rule)
    return True


async def _newest_serial(request: Request, content: bytes, serial: int) -> int:
    """At least `serial`. They have no gaps, so steps that double and then halve find it."""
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
        return False  # if it is only hidden from this key, submitting finds it
    return True
