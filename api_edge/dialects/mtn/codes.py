"""Translates refusals into MTN's codes, which serve both as request errors and as reasons for failed payments."""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Refusal

from api_edge.dialect_interface import Response, json_response
from api_edge.refusals import refusal_message, status_of
from api_edge.request import Request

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


def error_of(refusal: Refusal) -> dict[str, str]:
    code = _CODES_OF_FIELDS.get(refusal.field) or _CODES.get(refusal.reason, "NOT_ALLOWED")
    return {"code": code, "message": refusal_message(refusal, _FIELDS)}


def refuse(refusal: Refusal, _request: Request) -> Response:
    return json_response(status_of(refusal), error_of(refusal))
