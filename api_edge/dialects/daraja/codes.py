"""Translates refusals into Daraja's error codes, for refused requests, and result codes, for accepted ones."""

from __future__ import annotations

import uuid

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Refusal
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_PENDING, Operation

from api_edge.dialect_interface import Response, json_response
from api_edge.dialects.daraja.context import Kind
from api_edge.refusals import refusal_message, status_of
from api_edge.request import Request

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
