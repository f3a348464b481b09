"""Converts IDs, times, parties and refusals to Daraja's formats, and defines the data stored with an operation.

A refused request gets an error code, and an accepted request gets a result code.
"""

from __future__ import annotations

import re
import time
import uuid
from collections.abc import Collection
from functools import lru_cache
from typing import Literal

import msgspec
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party, Refusal
from kibubu.business.v1.keys_pb2 import KeyAccount
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_PENDING, Operation

from api_edge.dialect_interface import Response, json_response
from api_edge.fields import Fields
from api_edge.refusals import refusal_message, refused, status_of
from api_edge.request import Request
from kibubu_client.country_clock import clock_of, home_clock

Kind = Literal["stk", "b2c", "b2b", "reversal", "enquiry", "standingorder"]
_ID = re.compile(r"(?:ws_CO|AG_[0-9]{8})_([0-9a-f]{32})")

STILL_PENDING, OTHER_FAILURE = 4999, 9999
_ERRORS = {
    common.REASON_UNAUTHENTICATED: ("404.001.03", "Invalid Access Token"),
    common.REASON_FORBIDDEN: ("500.001.1001", "Wrong credentials"),
    common.REASON_NOT_FOUND: ("404.001.01", "Resource not found"),
    common.REASON_METHOD_NOT_ALLOWED: ("405.001", "Method Not Allowed"),
    common.REASON_DUPLICATE: ("500.002.1001", "Duplicate OriginatorConversationID"),
    common.REASON_RATE_LIMITED: ("500.003.02", "Spike Arrest Violation"),
    common.REASON_UNAVAILABLE: ("500.003.1001", "Service Unavailable"),
    common.REASON_UNKNOWN_OUTCOME: ("500.003.1001", "Service Unavailable"),
}
_TOKEN_ERRORS = {"Authorization": "400.008.01", "grant_type": "400.008.02"}
_RESULTS: dict[int, int | str] = {
    common.REASON_INSUFFICIENT_FUNDS: 1,
    common.REASON_AMOUNT_TOO_SMALL: 2,
    common.REASON_AMOUNT_TOO_LARGE: 3,
    common.REASON_PAYER_LIMIT_EXCEEDED: 4,
    common.REASON_PAYEE_LIMIT_EXCEEDED: 8,
    common.REASON_PAYER_NOT_ACTIVE: 11,
    common.REASON_DUPLICATE: 17,
    common.REASON_REFUSED: 17,
    common.REASON_FORBIDDEN: 21,
    common.REASON_REJECTED: 21,
    common.REASON_PAYER_BUSY: 1001,
    common.REASON_EXPIRED: 1019,
    common.REASON_DECLINED: 1032,
    common.REASON_CANCELLED: 1032,
    common.REASON_WRONG_PIN: 2001,
    common.REASON_PAYEE_NOT_ACTIVE: 2006,
    common.REASON_WRONG_STATE: 2006,
    common.REASON_NOT_ALLOWED: 2028,
    common.REASON_SAME_PARTIES: 2028,
    common.REASON_PAYER_NOT_FOUND: 2040,
    common.REASON_PAYEE_NOT_FOUND: 2040,
    common.REASON_NOT_FOUND: "R000002",
}
_RESULTS_OF_RULES: dict[str, int | str] = {"pin_locked": 8006, "reversals_exceed_original": "R000001"}
_PHONE_UNREACHABLE = 1037
_FIELDS = {
    "amount_minor": "Amount", "payer": "PartyA", "payee": "PartyB", "account": "PartyA", "credential": "Authorization",
    "reference": "AccountReference", "original": "TransactionID", "receipt": "TransactionID",
    "idempotency_key": "OriginatorConversationID", "short_code": "ReceiverParty", "validation_url": "ValidationURL",
}  # fmt: skip
_FIELDS_OF_KINDS = {
    "stk": {"payer": "PhoneNumber", "operation_id": "CheckoutRequestID", "idempotency_key": "Idempotency-Key"},
    "standingorder": {
        "name": "StandingOrderName", "first_day": "StartDate", "last_day": "EndDate", "payee": "BusinessShortCode",
    },
    "b2c": {"reference": "Remarks"},
    "c2b": {"reference": "BillRefNumber"},
}  # fmt: skip


class DarajaContext(msgspec.Struct, frozen=True, omit_defaults=True):
    """The request details needed to render an operation's callback.

    It is stored permanently, so new fields need defaults.
    """

    kind: Kind
    timeout_url: str = ""
    occasion: str = ""
    parameters: dict[str, str | int] = {}  # the result of a balance or status enquiry


def context_of(operation: Operation) -> DarajaContext:
    return msgspec.json.decode(operation.context, type=DarajaContext)


def checkout_id(operation: Operation) -> str:
    return f"ws_CO_{operation.operation_id.hex()}"


def conversation_id(operation: Operation) -> str:
    return f"AG_{home_clock().local(operation.create_time_ns):%Y%m%d}_{operation.operation_id.hex()}"


def operation_id_in(text: str) -> bytes:
    """Return the operation ID inside a checkout or conversation ID, or empty bytes if the text is neither."""
    match = _ID.fullmatch(text)
    return bytes.fromhex(match[1]) if match else b""


def timestamp(time_ns: int, currency: str) -> int:
    return _digits(time_ns // 1_000_000_000 + clock_of(currency).offset_s)


@lru_cache(maxsize=64)  # under load, thousands of callbacks share the same second
def _digits(local_s: int) -> int:
    return int(time.strftime("%Y%m%d%H%M%S", time.gmtime(local_s)))


def choice(fields: Fields, name: str, choices: Collection[str], default: str | None = None) -> str:
    """Reads a choice regardless of letter case, outer spaces and the spelling `Canceled`, as client libraries vary."""
    given = fields.text(name, default, or_number=True).strip().lower().replace("canceled", "cancelled")
    return next((one for one in choices if one.lower() == given), "") or fields.choice(name, choices, default)


def public_name(party: Party) -> str:
    return f"{party.number} - {party.name}"


def own_account(request: Request, fields: Fields, name: str, preferred_kind: str = "paybill") -> KeyAccount:
    """Return the key's account whose short code is in the field `name`, or raise RefusedError.

    Daraja requests have no currency, so this account determines it. `preferred_kind` decides between a till and a
    paybill with the same number.
    """
    number = fields.text(name, or_number=True)
    accounts = [account for account in request.key.accounts if account.number == number]
    if not accounts:
        raise refused(common.REASON_FORBIDDEN, name, "must be a short code of this key")
    return min(accounts, key=lambda account: account.kind != preferred_kind)


def party_of(account: KeyAccount) -> Party:
    return Party(kind=account.kind, number=account.number)


def refuse(refusal: Refusal, request: Request) -> Response:
    """Return a Daraja error response. The HTTP status is the standard one even if Daraja's code begins with 500."""
    kind = next((kind for kind in _FIELDS_OF_KINDS if f"/{kind}" in request.path), "")
    sentence = _sentence(refusal, kind)
    code, title = _ERRORS.get(refusal.reason, ("400.002.02", ""))
    if "/oauth/" in request.path and refusal.field in _TOKEN_ERRORS:
        code, title = _TOKEN_ERRORS[refusal.field], ""
    message = f"{title} - {sentence}" if title else f"Bad Request - Invalid {sentence}"
    error = {"requestId": str(uuid.uuid4()), "errorCode": code, "errorMessage": message}
    return json_response(status_of(refusal), error)


def result_of(operation: Operation, kind: Kind) -> tuple[int | str, str]:
    """Return an operation's ResultCode and ResultDesc."""
    if operation.state == STATE_COMPLETED:
        return 0, "The service request is processed successfully."
    if operation.state == STATE_PENDING:
        return STILL_PENDING, "The transaction is still under processing"
    refusal = operation.refusal
    code = _RESULTS.get(refusal.reason, OTHER_FAILURE)
    if not refusal.left_minor:  # R000001 means that the whole payment has been reversed
        code = _RESULTS_OF_RULES.get(refusal.rule, code)
    is_unanswered = kind in ("stk", "standingorder") and refusal.reason == common.REASON_EXPIRED
    return _PHONE_UNREACHABLE if is_unanswered else code, _sentence(refusal, kind)


def _sentence(refusal: Refusal, kind: str) -> str:
    return refusal_message(refusal, _FIELDS | _FIELDS_OF_KINDS.get(kind, {}))
