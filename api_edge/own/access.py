"""Issues access tokens by OAuth 2.0 client credentials (RFC 6749, 4.4), and describes the caller's API key."""

from __future__ import annotations

from kibubu.business.v1.keys_pb2 import KeyAccount, Repeats, Right

from api_edge.amounts import amount_text
from api_edge.callers import secret_credential
from api_edge.dialect_interface import Response, json_response
from api_edge.own.openapi import Section
from api_edge.request import Request

_ACCESS = Section("Access")


@_ACCESS.route(
    "POST /token",
    answer={"access_token": "...", "token_type": "Bearer", "expires_in": 3600},
    body={"grant_type": "client_credentials"},
    body_type="application/x-www-form-urlencoded",
    is_public=True,
)
async def create_token(request: Request) -> Response:
    """Get an access token that works in every dialect and on every edge"""
    form = request.form()
    form.choice("grant_type", ("client_credentials",))
    grant = await request.token(secret_credential(form.text("client_secret", ""), form.text("client_id", "")))
    token = {"access_token": grant.token, "token_type": "Bearer", "expires_in": grant.token_lifetime_s}
    return json_response(200, token)


@_ACCESS.route(
    "GET /key",
    answer={
        "id": "0b9f6c1e-5a53-4c7e-9d0a-3f1f4b6f8a21",
        "business": "mama-mboga",
        "holder": "Amina",
        "rights": ["collect", "read"],
        "accounts": [{"kind": "till", "number": "123456", "currency": "KES", "approval_above": "50000.00"}],
        "daily_max": {"KES": "200000.00"},
        "requests_per_second_max": 100,
        "repeats": "refuse",
        "collects_from_own_accounts": False,
    },
)
async def get_key(request: Request) -> Response:
    """Get this key's accounts, rights and limits"""
    key = request.key
    described = {
        "id": key.key_id,
        "business": key.business,
        "holder": key.holder,
        "rights": [name.removeprefix("RIGHT_").lower() for name, right in Right.items() if right in key.rights],
        "accounts": [_account(account) for account in key.accounts],
        "daily_max": {currency: amount_text(minor, currency) for currency, minor in key.daily_max_minor.items()},
        "requests_per_second_max": key.requests_per_s_max,
        "repeats": Repeats.Name(key.repeats or Repeats.REPEATS_RETRY).removeprefix("REPEATS_").lower(),
        "collects_from_own_accounts": key.collects_from_own_accounts,
    }
    return json_response(200, described)


def _account(account: KeyAccount) -> dict[str, str]:
    described = {"kind": account.kind, "number": account.number, "currency": account.currency}
    if account.HasField("approval_above_minor"):
        described["approval_above"] = amount_text(account.approval_above_minor, account.currency)
    return described
