"""Manages businesses' API keys through the leader, and formats them for display."""

from __future__ import annotations

import secrets
from collections.abc import Iterator

from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.keys_pb2_grpc import KeysServiceStub

from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.money import money

RIGHTS = {
    name.removeprefix("RIGHT_").lower().replace("_", "-"): right for name, right in keys_pb2.Right.items() if right
}
REPEATS = {name.removeprefix("REPEATS_").lower(): value for name, value in keys_pb2.Repeats.items() if value}


def new_secret() -> str:
    """Return 128 random bits as 32 hexadecimal digits, a form that every provider's client libraries accept."""
    return secrets.token_hex(16)


def put_key(caller: Caller, key: Key, secret: str = "", former_secret_lifetime_s: int = 0) -> keys_pb2.PutKeyResponse:
    request = keys_pb2.PutKeyRequest(key=key, secret=secret, former_secret_lifetime_s=former_secret_lifetime_s)
    return caller.leader(lambda channel: KeysServiceStub(channel).PutKey, request)


def find_key(caller: Caller, key_id: str) -> Key | None:
    response = caller.leader(lambda channel: KeysServiceStub(channel).GetKey, keys_pb2.GetKeyRequest(key_id=key_id))
    return response.key if response.HasField("key") else None


def existing_key(caller: Caller, key_id: str) -> Key:
    key = find_key(caller, key_id)
    if key is None:
        raise KibubuError(f"there is no key {key_id}; `kibubu api key list` shows them")
    return key


def all_keys(caller: Caller, business: str = "") -> Iterator[Key]:
    request = keys_pb2.ListKeysRequest(business=business)
    while True:
        page = caller.leader(lambda channel: KeysServiceStub(channel).ListKeys, request)
        yield from page.keys
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token


def put_account(caller: Caller, account: KeyAccount, business: str = "") -> keys_pb2.PutBusinessAccountResponse:
    request = keys_pb2.PutBusinessAccountRequest(account=account, business=business)
    return caller.leader(lambda channel: KeysServiceStub(channel).PutBusinessAccount, request)


def set_validation(caller: Caller, account: KeyAccount, *, is_on: bool) -> str:
    """Switch payment validation on or off for an account, and return the business that owns it."""
    request = keys_pb2.SetValidationRequest(account=account, is_on=is_on)
    return caller.leader(lambda channel: KeysServiceStub(channel).SetValidation, request).business


def account_text(account: KeyAccount) -> str:
    text = f"{account.kind}:{account.number} in {account.currency}"
    if account.HasField("approval_above_minor"):
        text += f" (needs approval above {money(account.currency, account.approval_above_minor)})"
    return text


def key_text(key: Key) -> str:
    daily = ", ".join(money(currency, minor) for currency, minor in sorted(key.daily_max_minor.items()))
    lines = {
        "business": key.business,
        "holder": key.holder,
        "accounts": ", ".join(map(account_text, key.accounts)) or "none any more",
        "rights": ", ".join(name for name, right in RIGHTS.items() if right in key.rights),
        "limits": f"{daily or 'any amount'} a day, {key.requests_per_s_max:,} requests a second at each edge",
        "repeats": next((name for name, value in REPEATS.items() if value == key.repeats), "retry"),
        "collects": "from customers and its own accounts" if key.collects_from_own_accounts else "only from customers",
        "version": f"{key.version}, by {key.author}",
    }
    head = f"key {key.key_id}{' is revoked' if key.withdrawn else ''}"
    return "\n".join([head, *(f"  {name:9} {value}" for name, value in lines.items())])
