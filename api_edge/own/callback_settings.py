"""Lets a business manage its callback signing secrets and callback URLs."""

from __future__ import annotations

import os

from kibubu.business.v1 import callbacks_pb2 as pb

from api_edge.callback_addresses import URL_CHARACTERS_MAX
from api_edge.dialect_interface import Response, Route, json_response
from api_edge.fields import Fields, time_text
from api_edge.own.openapi import Endpoint
from api_edge.refusals import not_found
from api_edge.request import Request, raise_refusal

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


_TAG, _URL = "Callbacks", "https://shop.example/paid"
_SECRETS = {"secrets": [{"secret": "whsec_..."}, {"secret": "whsec_...", "expire_time": "2027-02-01T09:30:00.000Z"}]}
_REGISTRATION = {"dialect": "...", "confirmation_url": _URL, "validation_url": "", "accepts_by_default": True}
_CURRENCY = {"currency": "Needed only if the key has accounts with this number in two currencies."}
ENDPOINTS = (
    Endpoint(
        Route("GET", "/signing-secrets", "getSigningSecrets", get_secrets),
        _TAG,
        "List the secrets that sign this business's callbacks, the current one first",
        answer=_SECRETS,
    ),
    Endpoint(
        Route("POST", "/signing-secrets", "changeSigningSecret", change_secret),
        _TAG,
        "Rotate the signing secret; the old one also signs for overlap_s seconds, by default a day",
        answer=_SECRETS,
        body={"overlap_s": 86_400},
        headers={"Idempotency-Key": "A retry with the same key does not create another secret."},
    ),
    Endpoint(
        Route("POST", "/callback-addresses/switch-on", "switchAddressOn", switch_on),
        _TAG,
        "Enable a callback URL that was disabled after it responded with 410",
        answer={"url": _URL, "is_on": True},
        body={"url": _URL},
    ),
    Endpoint(
        Route("GET", "/callback-addresses/{kind}/{number}", "getAddresses", get_addresses),
        _TAG,
        "Get the callback URLs of a till or paybill",
        answer=_REGISTRATION | {"is_validation_on": False},
        query=_CURRENCY,
    ),
    Endpoint(
        Route("DELETE", "/callback-addresses/{kind}/{number}", "removeAddresses", remove_addresses),
        _TAG,
        "Stop the validation and confirmation callbacks of a till or paybill",
        answer={"dialect": "", "confirmation_url": "", "validation_url": "", "accepts_by_default": False},
        query=_CURRENCY,
    ),
)
