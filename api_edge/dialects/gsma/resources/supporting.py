"""Implements the GSMA supporting APIs: the heartbeat, request states, and recovery of a lost response."""

from __future__ import annotations

from kibubu.business.v1.operations_pb2 import DECISION_CANCEL

from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.formats import unknown
from api_edge.dialects.gsma.readers import reader
from api_edge.dialects.gsma.resources.transactions import decide
from api_edge.dialects.gsma.states import link_of, request_state

_CHANGES = {"status": reader({"enum": ["failed"]})}


async def get_heartbeat(call: Call) -> Response:
    """Check whether the ledger is available"""
    obstacle = await call.request.edge.readiness.reason()
    return json_response(200, {"serviceStatus": "unavailable" if obstacle else "available"})


async def get_request_state(call: Call) -> Response:
    """Get the state of a request, and its error if it failed"""
    return json_response(200, request_state(await call.operation("serverCorrelationId")))


async def update_request_state(call: Call) -> Response:
    """Cancel a request that still awaits a person's decision, by setting its status to failed"""
    call.changes(_CHANGES)
    return await decide(call, await call.operation("serverCorrelationId"), DECISION_CANCEL)


async def get_response(call: Call) -> Response:
    """Get the link to a request's result, by its X-CorrelationID"""
    operation = await call.find(idempotency_key=call.parameters["clientCorrelationId"].lower())
    if operation is None:
        raise unknown("clientCorrelationId")
    return json_response(200, {"link": link_of(operation)})
