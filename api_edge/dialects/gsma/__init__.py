"""Implements the GSMA Mobile Money API 1.2, and renders its callbacks. See docs/integrate/gsma.md.

A callback is sent with PUT to a request's X-Callback-URL when its operation ends.
"""

from __future__ import annotations

import time
from collections.abc import Callable

from kibubu.business.v1.callbacks_pb2 import Event
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_NO_CONSENT, Refusal
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.dialect_interface import Dialect, RenderedCallback, Response, json_bytes, json_response, non_empty
from api_edge.dialects.gsma.formats import ERROR_FIELDS, error_object, http_status, operation_id_of, reference_of
from api_edge.dialects.gsma.interface import NAME, Json
from api_edge.dialects.gsma.resources import accounts, batches, bills, consents, transactions
from api_edge.dialects.gsma.routes import ROUTES, TITLE, openapi_document
from api_edge.dialects.gsma.states import Resource, context_of, has_failed, request_state
from api_edge.fields import time_text
from api_edge.request import Request

_OBJECTS: dict[Resource, Callable[[Operation], Json]] = {
    "transaction": transactions.transaction_object,
    "quotation": transactions.quotation_object,
    "batch": batches.batch_object,
    "account": accounts.registered_account,
    "bill_payment": bills.bill_payment_object,
    "mandate": lambda operation: consents.mandate_object(operation.consent),
    "link": lambda operation: consents.link_object(operation.consent),
    "code": lambda operation: consents.code_object(operation.consent),
}


def render_callback(event: Event) -> RenderedCallback | None:
    """Render the callback for a finished operation, or return None for other events.

    The correlation IDs are repeated in the body, because the signature does not cover headers.
    """
    if not event.HasField("operation"):
        return None
    operation = event.operation
    context = context_of(operation)
    if has_failed(operation):
        # SDKs expect a request state with `error`, but the specification has the bare error. This body is both.
        body = request_state(operation)
        body |= body["error"]
    else:
        body = {"result": "success"} if context.is_patch else _OBJECTS[context.resource](operation)
    # Without X-CorrelationID, the edge generated a key that has no hyphens. That key is not reported.
    correlation_id = operation.idempotency_key if operation_id_of(operation.idempotency_key) else ""
    body |= non_empty(
        serverCorrelationId=reference_of(operation.operation_id),
        clientCorrelationId=correlation_id,
        requestingOrganisationTransactionReference=context.echo.get(transactions.CALLERS_REFERENCE),
        transactionReceipt=operation.transaction.receipt,
    )
    headers = non_empty(**{"X-Date": time_text(operation.end_time_ns), "X-CorrelationID": correlation_id})
    return RenderedCallback(json_bytes(body), "PUT", headers=tuple(headers.items()))


# GSMA's SDKs hard-code the simulator's two base paths and allow only the host to be changed.
PREFIXES = ("/v1.2/mm", "/simulator/v1.2/passthrough/mm", "/2/oauth/simulator/v1.2/mm")
_FIELDS = ERROR_FIELDS | {"reference": "billReference"}


def _refuse(refusal: Refusal, request: Request) -> Response:
    if refusal.reason == REASON_NO_CONSENT:  # only reads get here; a payment without a consent fails as an operation
        refusal = Refusal(reason=REASON_FORBIDDEN, field=refusal.field, sentence=refusal.sentence)
    return json_response(http_status(refusal), error_object(refusal, time.time_ns(), _FIELDS))


DIALECT = Dialect(NAME, TITLE, ROUTES, _refuse, openapi_document, prefixes=PREFIXES, render_callback=render_callback)
