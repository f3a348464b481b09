"""The leader's spans in a payment's trace (see payment_tracing.py). Nothing here runs while tracing is off."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from kibubu.payments.v1.payments_pb2 import MakePaymentRequest

from kibubu_shared.process.payment_tracing import ERROR, TRACER, Fields, Step
from node.payments.kinds import KINDS
from node.service.payments.calls import Result
from node.service.payments.order import Order
from node.service.rpc.errors import ServiceError

Origins = Mapping[int, tuple[bytes, int]]
"""Maps an order's ID to the caller's payment ID and span. The two IDs differ for the answer to a challenge."""
_DECIDE, _COMMIT = "decide", "commit"
_ID_BYTES = 16


class Spans:
    def __init__(self) -> None:
        self._open: dict[int, Step] = {}  # By order ID. If several calls have one ID, the first is kept.

    def begin(self, orders: Iterable[Order], origins: Origins) -> list[tuple[Order, Step]]:
        begun = [(order, TRACER.begin(*origins.get(order.payment_id) or (_id(order), 0))) for order in orders]
        for order, step in begun:
            self._open.setdefault(order.payment_id, step)
        return begun

    def end(self, begun: Sequence[tuple[Order, Step]], results: Sequence[Result]) -> None:
        for (order, step), result in zip(begun, results, strict=True):
            if self._open.get(order.payment_id) is step:
                del self._open[order.payment_id]
            if order.terms.kind in KINDS:  # Other orders only check a PIN.
                TRACER.end(_DECIDE, step, {"kind": order.terms.kind.name.lower(), **_fields(result)})

    def of(self, orders: Iterable[Order]) -> list[Step]:
        """Return each order's step. If its caller has cancelled, the step has the payment ID but no span."""
        return [self._open.get(order.payment_id) or Step(_id(order), 0, 0) for order in orders]

    def note_commit(self, orders: Iterable[Order], started_ns: int) -> None:
        for step in self.of(order for order in orders if order.terms.kind in KINDS):
            if step.span_id:
                TRACER.end_span(_COMMIT, TRACER.begin(step.payment_id, step.span_id, started_ns=started_ns), {})


def origins_of(requests: Sequence[MakePaymentRequest], orders: Sequence[Order | Result]) -> Origins:
    """Map each order's ID to the caller's payment ID and parent span, for tracing.

    If a request already has a result instead of an order, its "decide" span is recorded here.
    """
    origins = {}
    for request, order in zip(requests, orders, strict=True):
        payment_id = request.payment.payment_id
        if isinstance(order, Order):
            origins[order.payment_id] = payment_id, request.parent_span_id
        elif len(payment_id) == _ID_BYTES:
            TRACER.end(_DECIDE, TRACER.begin(payment_id, request.parent_span_id), _fields(order))
    return origins


def _id(order: Order) -> bytes:
    return order.payment_id.to_bytes(_ID_BYTES, "big")


def _fields(result: Result) -> Fields:
    if isinstance(result, ServiceError):
        return {ERROR: type(result).__name__}
    return {"status": result.status_name, "receipt": result.receipt, "duplicate": result.duplicate}
