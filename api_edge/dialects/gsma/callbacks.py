"""Renders the callback that is sent with PUT to a request's X-Callback-URL when its operation ends."""

from __future__ import annotations

from collections.abc import Callable

from kibubu.business.v1.callbacks_pb2 import Event
from kibubu.business.v1.operations_pb2 import Operation

from api_edge.dialect_interface import RenderedCallback, json_bytes
from api_edge.dialects.gsma.context import Resource, context_of
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.resources import accounts, batches, bills, codes, links, mandates, quotations, transactions
from api_edge.dialects.gsma.states import has_failed, request_state
from api_edge.dialects.gsma.times import time_text
from api_edge.dialects.gsma.values import non_empty, operation_id_of, reference_of

_OBJECTS: dict[Resource, Callable[[Operation], Json]] = {
    "transaction": transactions.transaction_object,
    "quotation": quotations.quotation_object,
    "batch": batches.batch_object,
    "account": accounts.registered_account,
    "bill_payment": bills.bill_payment_object,
    "mandate": lambda operation: mandates.mandate_object(operation.consent),
    "link": lambda operation: links.link_object(operation.consent),
    "code": lambda operation: codes.code_object(operation.consent),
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
