"""Lets a business manage its callback signing secrets and URLs, inspect deliveries, and have them sent again."""

from __future__ import annotations

import os
import uuid
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb

from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.fields import Fields, time_text
from api_edge.own.openapi import Section
from api_edge.refusals import not_found
from api_edge.request import Request, raise_refusal
from kibubu_client.callbacks import STATE_NAMES, STATES

_UINT32_MAX = 2**32 - 1  # the node enforces the real limit

_URL, _TIME = "https://shop.example/paid", "2027-01-31T09:30:00.000Z"
_SECRETS = {"secrets": [{"secret": "whsec_..."}, {"secret": "whsec_...", "expire_time": "2027-02-01T09:30:00.000Z"}]}
_REGISTRATION = {"dialect": "...", "confirmation_url": _URL, "validation_url": "", "accepts_by_default": True}
_CURRENCY = {"currency": "Needed only if the key has accounts with this number in two currencies."}

PAGE_DEFAULT, PAGE_MAX, NUMBER_MAX = 50, 100, 2**53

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

_SETTINGS = Section("Callbacks")
_DELIVERIES = Section("Deliveries")


@_SETTINGS.route("GET /signing-secrets", answer=_SECRETS)
async def get_signing_secrets(request: Request) -> Response:
    """List the secrets that sign this business's callbacks, the current one first"""
    return _secrets(await request.client.get_signing_secrets(request.credential))


@_SETTINGS.route(
    "POST /signing-secrets",
    answer=_SECRETS,
    body={"overlap_s": 86_400},
    headers={"Idempotency-Key": "A retry with the same key does not create another secret."},
)
async def change_signing_secret(request: Request) -> Response:
    """Rotate the signing secret; the old one also signs for overlap_s seconds, by default a day"""
    fields = request.fields() if request.body else Fields({})
    overlap_s = fields.integer("overlap_s", 0, _UINT32_MAX) if "overlap_s" in fields else None
    request_id = request.header("Idempotency-Key").encode() or os.urandom(16)
    return _secrets(await request.client.change_signing_secret(request.credential, request_id, overlap_s))


def _secrets(response: pb.GetSigningSecretsResponse | pb.ChangeSigningSecretResponse) -> Response:
    secrets = [
        {"secret": one.secret, **non_empty(expire_time=one.expire_time_ns and time_text(one.expire_time_ns))}
        for one in raise_refusal(response).secrets
    ]
    return json_response(200, {"secrets": secrets})


@_SETTINGS.route("POST /callback-addresses/switch-on", answer={"url": _URL, "is_on": True}, body={"url": _URL})
async def switch_address_on(request: Request) -> Response:
    """Enable a callback URL that was disabled after it responded with 410"""
    url = request.fields().url("url")
    raise_refusal(await request.client.switch_address_on(request.credential, url))
    return json_response(200, {"url": url, "is_on": True})


def _registration(registration: pb.Registration) -> dict[str, object]:
    return {name: getattr(registration, name) for name in _REGISTRATION}


@_SETTINGS.route(
    "GET /callback-addresses/{kind}/{number}", answer=_REGISTRATION | {"is_validation_on": False}, query=_CURRENCY
)
async def get_addresses(request: Request) -> Response:
    """Get the callback URLs of a till or paybill"""
    found = raise_refusal(await request.client.get_addresses(request.credential, _account_number(request)))
    validation = {"is_validation_on": not found.registration.is_validation_off}
    return json_response(200, _registration(found.registration) | validation)


@_SETTINGS.route("DELETE /callback-addresses/{kind}/{number}", answer=_registration(pb.Registration()), query=_CURRENCY)
async def remove_addresses(request: Request) -> Response:
    """Stop the validation and confirmation callbacks of a till or paybill"""
    none = pb.Registration()
    raise_refusal(await request.client.register_addresses(request.credential, _account_number(request), none))
    return json_response(200, _registration(none))


def _account_number(request: Request) -> int:
    currency = request.query().currency("currency", "")
    for account in request.key.accounts:
        is_named = (account.kind, account.number) == (request.params["kind"], request.params["number"])
        if is_named and currency in ("", account.currency):
            return account.account_number
    raise not_found("number", "this key has no such till or paybill")


@_DELIVERIES.route(
    "GET /deliveries",
    answer={"deliveries": [_DELIVERY], "next_after": 17},
    query={
        "since": f"List deliveries from this time on, such as {_TIME}.",
        "after": "List only deliveries with a higher number.",
        "state": f"One of {', '.join(STATES)}.",
        "limit": f"1 to {PAGE_MAX}; the default is {PAGE_DEFAULT}.",
    },
)
async def list_deliveries(request: Request) -> Response:
    """List callback deliveries, oldest first; next_after is set if there are more"""
    query = request.query()
    since_ns, limit = query.time_ns("since", 0), query.integer("limit", 1, PAGE_MAX, PAGE_DEFAULT)
    wanted = pb.ListDeliveriesRequest(
        credential=request.credential, since_time_ns=since_ns, page_size=limit, **_selection(query)
    )
    page = raise_refusal(await request.client.list_deliveries(wanted))
    more = non_empty(next_after=page.next_after_number)
    return json_response(200, {"deliveries": [_delivery(one) for one in page.deliveries], **more})


@_DELIVERIES.route("GET /deliveries/{number}", answer=_DELIVERY | {"attempts": [_ATTEMPT]})
async def get_delivery(request: Request) -> Response:
    """Get a delivery with the request and response of each attempt, newest first"""
    found = raise_refusal(await request.client.get_delivery(request.credential, _number(request)))
    return json_response(200, _delivery(found.delivery) | {"attempts": [_attempt(one) for one in found.attempts]})


@_DELIVERIES.route("POST /deliveries/{number}/resend", answer={"queued": 1}, status=202)
async def resend_delivery(request: Request) -> Response:
    """Send one callback again now"""
    return await _resend(request, number=_number(request))


@_DELIVERIES.route(
    "POST /deliveries/resend",
    answer={"queued": 1000, "next_after": 1000},
    body={"since": _TIME, "state": "failed", "after": 0},
    status=202,
)
async def resend_deliveries(request: Request) -> Response:
    """Send all callbacks since a time again; if next_after is set, repeat the request with it as after"""
    fields = request.fields()
    return await _resend(request, since_time_ns=fields.time_ns("since"), **_selection(fields))


async def _resend(request: Request, **selection: Any) -> Response:
    wanted = pb.ResendDeliveriesRequest(credential=request.credential, **selection)
    page = raise_refusal(await request.client.resend_deliveries(wanted))
    return json_response(202, {"queued": page.count} | non_empty(next_after=page.next_after_number))


def _number(request: Request) -> int:
    return Fields(request.params).integer("number", 1, NUMBER_MAX)


def _selection(fields: Fields) -> dict[str, Any]:
    state = STATES.get(fields.choice("state", STATES, ""))
    return {"after_number": fields.integer("after", 0, NUMBER_MAX, 0), "state": state}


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
    return always | non_empty(
        operation_id=operation_id and str(uuid.UUID(bytes=operation_id)),
        receipt=event.confirmation.receipt,
        next_attempt_time=delivery.due_time_ns and time_text(delivery.due_time_ns),
        last_attempt=delivery.attempts and _attempt(delivery.last_attempt),
    )


def _attempt(attempt: pb.Attempt) -> dict[str, Any]:
    described: dict[str, Any] = {"time": time_text(attempt.send_time_ns), "duration_ms": attempt.duration_ms}
    if attempt.method:
        body = attempt.body.decode(errors="replace")
        described["sent"] = {"method": attempt.method, "url": attempt.url, "body": body}
    if attempt.status:
        described["answer"] = {"status": attempt.status, "body": attempt.answer.decode(errors="replace")}
    return described | non_empty(error=attempt.error)
