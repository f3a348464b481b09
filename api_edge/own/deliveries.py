"""Lets a business inspect its callback deliveries and have them sent again."""

from __future__ import annotations

import uuid
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb

from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import Fields, time_text
from api_edge.own.openapi import Endpoint
from api_edge.request import Request, raise_refusal
from kibubu_client.callbacks import STATE_NAMES, STATES

PAGE_DEFAULT, PAGE_MAX, NUMBER_MAX = 50, 100, 2**53


async def list_deliveries(request: Request) -> Response:
    query = request.query()
    page = await request.client.list_deliveries(
        pb.ListDeliveriesRequest(
            credential=request.credential,
            since_time_ns=query.time_ns("since", 0),
            page_size=query.integer("limit", 1, PAGE_MAX, PAGE_DEFAULT),
            **_selection(query),
        )
    )
    raise_refusal(page)
    return json_response(200, {"deliveries": [_delivery(one) for one in page.deliveries]} | _next(page))


async def get_delivery(request: Request) -> Response:
    found = await request.client.get_delivery(request.credential, _number(request))
    raise_refusal(found)
    return json_response(200, _delivery(found.delivery) | {"attempts": [_attempt(one) for one in found.attempts]})


async def resend_delivery(request: Request) -> Response:
    return await _resend(request, number=_number(request))


async def resend_deliveries(request: Request) -> Response:
    fields = request.fields()
    return await _resend(request, since_time_ns=fields.time_ns("since"), **_selection(fields))


async def _resend(request: Request, **selection: Any) -> Response:
    page = await request.client.resend_deliveries(
        pb.ResendDeliveriesRequest(credential=request.credential, **selection)
    )
    raise_refusal(page)
    return json_response(202, {"queued": page.count} | _next(page))


def _number(request: Request) -> int:
    return Fields(dict(request.params)).integer("number", 1, NUMBER_MAX)


def _selection(fields: Fields) -> dict[str, Any]:
    state = STATES.get(fields.choice("state", STATES, ""))
    return {"after_number": fields.integer("after", 0, NUMBER_MAX, 0), "state": state}


def _next(page: pb.ListDeliveriesResponse | pb.ResendDeliveriesResponse) -> dict[str, Any]:
    return {"next_after": page.next_after_number} if page.next_after_number else {}


def _delivery(delivery: pb.Delivery) -> dict[str, Any]:
    event, operation_id = delivery.event, delivery.event.operation.operation_id
    always = {
        "number": delivery.number,
        "webhook_id": event.id,
        "type": event.WhichOneof("what"),
        "dialect": event.dialect,
        "url": event.url,
        "state": STATE_NAMES.get(delivery.state, "unknown"),
        "create_time": time_text(delivery.queue_time_ns),
        "attempt_count": delivery.attempts,
    }
    where_known = {
        "operation_id": operation_id and str(uuid.UUID(bytes=operation_id)),
        "receipt": event.confirmation.receipt,
        "next_attempt_time": delivery.due_time_ns and time_text(delivery.due_time_ns),
        "last_attempt": delivery.attempts and _attempt(delivery.last_attempt),
    }
    return always | {name: value for name, value in where_known.items() if value}


def _attempt(attempt: pb.Attempt) -> dict[str, Any]:
    described: dict[str, Any] = {"time": time_text(attempt.send_time_ns), "duration_ms": attempt.duration_ms}
    if attempt.method:
        described["sent"] = {
            "method": attempt.method,
            "url": attempt.url,
            "body": attempt.body.decode(errors="replace"),
        }
    if attempt.status:
        described["answer"] = {"status": attempt.status, "body": attempt.answer.decode(errors="replace")}
    if attempt.error:
        described["error"] = attempt.error
    return described


_TAG, _URL, _TIME = "Deliveries", "https://shop.example/paid", "2027-01-31T09:30:00.000Z"
_ATTEMPT = {
    "time": _TIME,
    "duration_ms": 48,
    "sent": {"method": "POST", "url": _URL, "body": "{...}"},
    "answer": {"status": 503, "body": "Back soon"},
}
_DELIVERY = {
    "number": 17,
    "webhook_id": "paid_VAV4K7Q2XM",
    "type": "confirmation",
    "url": _URL,
    "state": "pending",
    "create_time": _TIME,
    "attempt_count": 1,
    "receipt": "VAV4K7Q2XM",
    "next_attempt_time": "2027-01-31T09:30:05.000Z",
    "last_attempt": _ATTEMPT,
}
ENDPOINTS = (
    Endpoint(
        Route("GET", "/deliveries", "listDeliveries", list_deliveries),
        _TAG,
        "List callback deliveries, oldest first; next_after is set if there are more",
        answer={"deliveries": [_DELIVERY], "next_after": 17},
        query={
            "since": f"List deliveries from this time on, such as {_TIME}.",
            "after": "List only deliveries with a higher number.",
            "state": f"One of {', '.join(STATES)}.",
            "limit": f"1 to {PAGE_MAX}; the default is {PAGE_DEFAULT}.",
        },
    ),
    Endpoint(
        Route("GET", "/deliveries/{number}", "getDelivery", get_delivery),
        _TAG,
        "Get a delivery with the request and response of each attempt, newest first",
        answer=_DELIVERY | {"attempts": [_ATTEMPT]},
    ),
    Endpoint(
        Route("POST", "/deliveries/{number}/resend", "resendDelivery", resend_delivery),
        _TAG,
        "Send one callback again now",
        answer={"queued": 1},
        status=202,
    ),
    Endpoint(
        Route("POST", "/deliveries/resend", "resendDeliveries", resend_deliveries),
        _TAG,
        "Send all callbacks since a time again; if next_after is set, repeat the request with it as after",
        answer={"queued": 1000, "next_after": 1000},
        body={"since": _TIME, "state": "failed", "after": 0},
        status=202,
    ),
)
