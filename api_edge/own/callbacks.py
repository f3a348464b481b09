"""Lets a business manage its callback signing secrets and URLs, inspect deliveries, and have them sent again."""

from __future__ import annotations

import os
import uuid
from typing import Any

from kibubu.business.v1 import callbacks_pb2 as pb

from api_edge.callback_addresses import URL_CHARACTERS_MAX
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import Fields, time_text
from api_edge.own.openapi import Endpoint
from api_edge.refusals import not_found
from api_edge.request import Request, raise_refusal
from kibubu_client.callbacks import STATE_NAMES, STATES

_UINT32_MAX = 2**32 - 1  # the node enforces the real limit


async def get_secrets(request: Request) -> Response:
    return _secrets(await request.client.get_signing_secrets(request.credential))


async def change_secret(request: Request) -> Response:
    fields = request.fields() if request.body else Fields({})
    overlap_s = fields.integer("overlap_s", 0, _UINT32_MAX) if "overlap_s" in fields else None
    request_id = request.header("Idempotency-Key").encode() or os.urandom(16)
    return _secrets(await request.client.change_signing_secret(request.credential, request_id, overlap_s))


def _secrets(response: pb.GetSigningSecretsResponse | pb.ChangeSigningSecretResponse) -> Response:
    raise_refusal(response)
    secrets = [
        {"secret": one.secret} | ({"expire_time": time_text(one.expire_time_ns)} if one.expire_time_ns else {})
        for one in response.secrets
    ]
    return json_response(200, {"secrets": secrets})


async def switch_on(request: Request) -> Response:
    url = request.fields().text("url", length_max=URL_CHARACTERS_MAX)
    raise_refusal(await request.client.switch_address_on(request.credential, url))
    return json_response(200, {"url": url, "is_on": True})


async def get_addresses(request: Request) -> Response:
    found = await request.client.get_addresses(request.credential, _account_number(request))
    raise_refusal(found)
    validation = {"is_validation_on": not found.registration.is_validation_off}
    return json_response(200, _registration(found.registration) | validation)


async def remove_addresses(request: Request) -> Response:
    none = pb.Registration()
    raise_refusal(await request.client.register_addresses(request.credential, _account_number(request), none))
    return json_response(200, _registration(none))


def _registration(registration: pb.Registration) -> dict[str, object]:
    return {name: getattr(registration, name) for name in _REGISTRATION}


def _account_number(request: Request) -> int:
    currency = request.query().currency("currency", "")
    for account in request.key.accounts:
        is_named = (account.kind, account.number) == (request.params["kind"], request.params["number"])
        if is_named and currency in ("", account.currency):
            return account.account_number
    raise not_found("number", "this key has no such till or paybill")


_SETTINGS_TAG, _REGISTERED_URL = "Callbacks", "https://shop.example/paid"
_SECRETS = {"secrets": [{"secret": "whsec_..."}, {"secret": "whsec_...", "expire_time": "2027-02-01T09:30:00.000Z"}]}
_REGISTRATION = {
    "dialect": "...",
    "confirmation_url": _REGISTERED_URL,
    "validation_url": "",
    "accepts_by_default": True,
}
_CURRENCY = {"currency": "Needed only if the key has accounts with this number in two currencies."}
_SETTINGS_ENDPOINTS = (
    Endpoint(
        Route("GET", "/signing-secrets", "getSigningSecrets", get_secrets),
        _SETTINGS_TAG,
        "List the secrets that sign this business's callbacks, the current one first",
        answer=_SECRETS,
    ),
    Endpoint(
        Route("POST", "/signing-secrets", "changeSigningSecret", change_secret),
        _SETTINGS_TAG,
        "Rotate the signing secret; the old one also signs for overlap_s seconds, by default a day",
        answer=_SECRETS,
        body={"overlap_s": 86_400},
        headers={"Idempotency-Key": "A retry with the same key does not create another secret."},
    ),
    Endpoint(
        Route("POST", "/callback-addresses/switch-on", "switchAddressOn", switch_on),
        _SETTINGS_TAG,
        "Enable a callback URL that was disabled after it responded with 410",
        answer={"url": _REGISTERED_URL, "is_on": True},
        body={"url": _REGISTERED_URL},
    ),
    Endpoint(
        Route("GET", "/callback-addresses/{kind}/{number}", "getAddresses", get_addresses),
        _SETTINGS_TAG,
        "Get the callback URLs of a till or paybill",
        answer=_REGISTRATION | {"is_validation_on": False},
        query=_CURRENCY,
    ),
    Endpoint(
        Route("DELETE", "/callback-addresses/{kind}/{number}", "removeAddresses", remove_addresses),
        _SETTINGS_TAG,
        "Stop the validation and confirmation callbacks of a till or paybill",
        answer={"dialect": "", "confirmation_url": "", "validation_url": "", "accepts_by_default": False},
        query=_CURRENCY,
    ),
)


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


_DELIVERIES_TAG, _DELIVERY_URL, _TIME = "Deliveries", "https://shop.example/paid", "2027-01-31T09:30:00.000Z"
_ATTEMPT = {
    "time": _TIME,
    "duration_ms": 48,
    "sent": {"method": "POST", "url": _DELIVERY_URL, "body": "{...}"},
    "answer": {"status": 503, "body": "Back soon"},
}
_DELIVERY = {
    "number": 17,
    "webhook_id": "paid_VAV4K7Q2XM",
    "type": "confirmation",
    "url": _DELIVERY_URL,
    "state": "pending",
    "create_time": _TIME,
    "attempt_count": 1,
    "receipt": "VAV4K7Q2XM",
    "next_attempt_time": "2027-01-31T09:30:05.000Z",
    "last_attempt": _ATTEMPT,
}
ENDPOINTS = (
    *_SETTINGS_ENDPOINTS,
    Endpoint(
        Route("GET", "/deliveries", "listDeliveries", list_deliveries),
        _DELIVERIES_TAG,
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
        _DELIVERIES_TAG,
        "Get a delivery with the request and response of each attempt, newest first",
        answer=_DELIVERY | {"attempts": [_ATTEMPT]},
    ),
    Endpoint(
        Route("POST", "/deliveries/{number}/resend", "resendDelivery", resend_delivery),
        _DELIVERIES_TAG,
        "Send one callback again now",
        answer={"queued": 1},
        status=202,
    ),
    Endpoint(
        Route("POST", "/deliveries/resend", "resendDeliveries", resend_deliveries),
        _DELIVERIES_TAG,
        "Send all callbacks since a time again; if next_after is set, repeat the request with it as after",
        answer={"queued": 1000, "next_after": 1000},
        body={"since": _TIME, "state": "failed", "after": 0},
        status=202,
    ),
)
