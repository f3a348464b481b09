"""Implements Daraja, the API of M-Pesa in Kenya. docs/integrate/daraja.md lists the differences from the original."""

from __future__ import annotations

from functools import partial

from kibubu.business.v1.callbacks_pb2 import Event

from api_edge.dialect_interface import Dialect, RenderedCallback
from api_edge.dialects.daraja import c2b, results, standing_orders, stk
from api_edge.dialects.daraja.codes import refuse
from api_edge.dialects.daraja.context import context_of
from api_edge.dialects.daraja.endpoints import ABOUT, ENDPOINTS, ERROR
from api_edge.own.openapi import openapi_document

TITLE = "Daraja (M-Pesa)"


def _callback(event: Event) -> RenderedCallback:
    if not event.HasField("operation"):
        return c2b.callback(event)
    if event.operation.order.HasField("ask_standing_order"):
        return standing_orders.callback(event.operation)
    is_push = context_of(event.operation).kind == "stk"
    return stk.callback(event.operation) if is_push else results.callback(event.operation)


DIALECT = Dialect(
    name="daraja",
    title=TITLE,
    routes=[endpoint.route for endpoint in ENDPOINTS],
    refuse=refuse,
    openapi=partial(openapi_document, ENDPOINTS, TITLE, ABOUT, ERROR),
    render_callback=_callback,
    read_validation=c2b.read_validation,
)
