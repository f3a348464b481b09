"""Parses MTN's reference IDs, parties and currencies, and translates refusals into MTN's codes.

The codes serve both as request errors and as reasons for failed payments.
"""

from __future__ import annotations

import uuid

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party, Refusal
from kibubu.business.v1.keys_pb2 import KeyAccount

from api_edge.dialect_interface import Response, json_response
from api_edge.fields import Fields
from api_edge.refusals import invalid, refusal_message, refused, status_of
from api_edge.request import Request

_PARTY_KINDS = {"MSISDN": "msisdn", "PARTY_CODE": "short_code"}
_SANDBOX_CURRENCY = "EUR"  # MTN's sandbox accepts only this currency, so client libraries send it by default

_CODES = {
    common.REASON_INVALID: "BAD_REQUEST",
    common.REASON_MISSING: "BAD_REQUEST",
    common.REASON_TOO_LARGE: "BAD_REQUEST",
    common.REASON_UNAUTHENTICATED: "UNAUTHORIZED",
    common.REASON_NOT_FOUND: "RESOURCE_NOT_FOUND",
    common.REASON_DUPLICATE: "RESOURCE_ALREADY_EXIST",
    common.REASON_RATE_LIMITED: "TOO_MANY_REQUESTS",
    common.REASON_UNAVAILABLE: "SERVICE_UNAVAILABLE",
    common.REASON_UNKNOWN_OUTCOME: "SERVICE_UNAVAILABLE",
    common.REASON_PAYER_NOT_FOUND: "PAYER_NOT_FOUND",
    common.REASON_PAYEE_NOT_FOUND: "PAYEE_NOT_FOUND",
    common.REASON_CURRENCY_NOT_SUPPORTED: "INVALID_CURRENCY",
    common.REASON_INSUFFICIENT_FUNDS: "NOT_ENOUGH_FUNDS",
    common.REASON_PAYER_LIMIT_EXCEEDED: "PAYER_LIMIT_REACHED",
    common.REASON_PAYEE_LIMIT_EXCEEDED: "PAYEE_NOT_ALLOWED_TO_RECEIVE",
    common.REASON_PAYEE_NOT_ACTIVE: "PAYEE_NOT_ALLOWED_TO_RECEIVE",
    common.REASON_OPERATOR_FAULT: "INTERNAL_PROCESSING_ERROR",
    common.REASON_DECLINED: "APPROVAL_REJECTED",
    common.REASON_REJECTED: "APPROVAL_REJECTED",
    common.REASON_WRONG_PIN: "PAYMENT_NOT_APPROVED",
    common.REASON_EXPIRED: "EXPIRED",
    common.REASON_CANCELLED: "TRANSACTION_CANCELED",
}
_CODES_OF_FIELDS = {
    "X-Callback-Url": "INVALID_CALLBACK_URL_HOST",
    "X-Target-Environment": "NOT_ALLOWED_TARGET_ENVIRONMENT",
}
_FIELDS = {
    "amount_minor": "amount", "payer": "payer.partyId", "payee": "payee.partyId", "reference": "externalId",
    "original": "referenceIdToRefund", "idempotency_key": "X-Reference-Id", "account": "accountHolderId",
    "credential": "Authorization",
}  # fmt: skip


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


def error_of(refusal: Refusal) -> dict[str, str]:
    code = _CODES_OF_FIELDS.get(refusal.field) or _CODES.get(refusal.reason, "NOT_ALLOWED")
    return {"code": code, "message": refusal_message(refusal, _FIELDS)}


def refuse(refusal: Refusal, _request: Request) -> Response:
    return json_response(status_of(refusal), error_of(refusal))
