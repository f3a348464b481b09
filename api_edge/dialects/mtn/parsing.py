"""Parses what several MTN requests share: reference IDs, parties, and the business's account for a currency."""

from __future__ import annotations

import uuid

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import KeyAccount

from api_edge.fields import Fields
from api_edge.refusals import invalid, refused
from api_edge.request import Request

_PARTY_KINDS = {"MSISDN": "msisdn", "PARTY_CODE": "short_code"}
_SANDBOX_CURRENCY = "EUR"  # MTN's sandbox accepts only this currency, so client libraries send it by default


def uuid_in(text: str, field: str) -> str:
    """Parse a UUID and return its canonical spelling, because it is used as an idempotency key."""
    try:
        return str(uuid.UUID(text))
    except ValueError:
        raise invalid(field, "must be a UUID") from None


def reference_id(request: Request) -> str:
    return uuid_in(request.header("X-Reference-Id"), "X-Reference-Id")


def party_in(fields: Fields, name: str) -> Party:
    """Read a party whose number is in the field `name` and whose kind is in the field `name` + "Type"."""
    kind = _PARTY_KINDS.get(fields.text(f"{name}Type").upper())
    if kind is None:
        raise fields.invalid(f"{name}Type", f"must be one of {', '.join(_PARTY_KINDS)}")
    return Party(kind=kind, number=fields.text(name, or_number=True))


def own_account(request: Request, currency: str = "", *, prefers_agent: bool = False) -> KeyAccount:
    """Choose the business's account for a request, because MTN requests do not name one.

    It is the key's first till or paybill in the currency, or else its first agent account. `prefers_agent` reverses
    that order.
    """
    is_any = not currency or (request.is_sandbox and currency == _SANDBOX_CURRENCY)
    accounts = [account for account in request.key.accounts if is_any or account.currency == currency]
    if not accounts:
        raise refused(
            common.REASON_CURRENCY_NOT_SUPPORTED, "currency", "must be the currency of one of this key's accounts"
        )
    return min(accounts, key=lambda account: (account.kind == "agent") != prefers_agent)
