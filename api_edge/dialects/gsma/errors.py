"""Translates refusals into the GSMA specification's error objects and HTTP statuses."""

from __future__ import annotations

from collections.abc import Mapping

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Reason, Refusal

from api_edge import refusals
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.times import time_text
from api_edge.refusals import RefusedError

TEXT_CHARACTERS_MAX = 256
_STATUSES = {"businessRule": 400, "validation": 400, "authorisation": 401, "identification": 404}
_REASONS = {
    ("validation", "formatError"): (common.REASON_INVALID, common.REASON_METHOD_NOT_ALLOWED),
    ("validation", "mandatoryValueNotSupplied"): (common.REASON_MISSING,),
    ("validation", "lengthError"): (common.REASON_TOO_LARGE,),
    ("validation", "currencyNotSupported"): (common.REASON_CURRENCY_NOT_SUPPORTED,),
    ("authorisation", "clientAuthorisationError"): (common.REASON_UNAUTHENTICATED,),
    ("authorisation", "requestingPartyAuthorisationError"): (common.REASON_FORBIDDEN, common.REASON_WRONG_PIN),
    ("authorisation", "requestDeclined"): (
        common.REASON_DECLINED, common.REASON_REJECTED, common.REASON_CANCELLED, common.REASON_REFUSED,
    ),
    ("identification", "identifierError"): (
        common.REASON_NOT_FOUND, common.REASON_PAYER_NOT_FOUND, common.REASON_PAYEE_NOT_FOUND,
    ),
    ("businessRule", "duplicateRequest"): (common.REASON_DUPLICATE,),
    ("businessRule", "rateLimitError"): (common.REASON_RATE_LIMITED, common.REASON_PAYER_BUSY),
    ("businessRule", "samePartiesError"): (common.REASON_SAME_PARTIES,),
    ("businessRule", "lessThanTransactionMinValue"): (common.REASON_AMOUNT_TOO_SMALL,),
    ("businessRule", "greaterThanTransactionMaxValue"): (common.REASON_AMOUNT_TOO_LARGE,),
    ("businessRule", "insufficientFunds"): (common.REASON_INSUFFICIENT_FUNDS,),
    ("businessRule", "accountMaxTotalValueExceeded"): (common.REASON_PAYER_LIMIT_EXCEEDED,),
    ("businessRule", "maxBalanceExceeded"): (common.REASON_PAYEE_LIMIT_EXCEEDED,),
    ("businessRule", "incorrectState"): (
        common.REASON_PAYER_NOT_ACTIVE, common.REASON_PAYEE_NOT_ACTIVE, common.REASON_WRONG_STATE,
        common.REASON_EXPIRED,
    ),
    ("businessRule", "transactionTypeError"): (common.REASON_NOT_ALLOWED,),
    ("businessRule", "quoteHasExpired"): (common.REASON_QUOTE_EXPIRED,),
    ("businessRule", "noMandateAuthority"): (common.REASON_NO_CONSENT,),
    ("serviceUnavailable", "genericError"): (common.REASON_UNAVAILABLE, common.REASON_UNKNOWN_OUTCOME),
    ("internal", "genericError"): (common.REASON_OPERATOR_FAULT, common.REASON_UNSPECIFIED),
}  # fmt: skip
CODES = {reason: code for code, reasons in _REASONS.items() for reason in reasons}
# Maps the field names in the nodes' refusals to the specification's field names.
FIELDS = {
    "payer": "debitParty", "payee": "creditParty", "amount_minor": "amount", "purpose": "type", "code": "oneTimeCode",
    "reference": "requestingOrganisationTransactionReference", "consent_id": "debitParty", "account": "accountId",
    "original": "originalTransactionReference", "payee_currency": "creditParty", "entry_id": "transactionReference",
    "quotation_id": "internationalTransferInformation.quotationReference", "idempotency_key": "X-CorrelationID",
    "callback_url": "X-Callback-URL", "context": "body", "order": "body", "credential": "Authorization",
    "rows": "transactions", "start_time_ns": "scheduledStartDate", "batch_id": "batchId", "paybill": "serviceProvider",
    "start_date": "startDate", "end_date": "endDate", "payments_max": "numberOfPayments", "frequency": "frequencyType",
    "lifetime_s": "codeLifetime", "redeemers": "redemptionAccountIdentifiers", "msisdn": "accountIdentifiers",
    "name": "identity[0].identityKyc.subjectName", "birth_date": "identity[0].identityKyc.dateOfBirth",
    "id_number": "identity[0].identityKyc.idDocument", "id_kind": "identity[0].identityKyc.idDocument",
    "status_note": "accountSubStatus", "id_check": "kycVerificationStatus", "checked_by": "kycVerificationEntity",
    "tier": "kycLevel", "holder_note": "identityStatus", "operation_id": "transactionReference",
    "agent": "Authorization", "short_code": "debitParty",
}  # fmt: skip


def refused(reason: Reason.ValueType, field: str, rule: str, code: str = "") -> RefusedError:
    """Return a refusal with its GSMA category and code.

    `code` overrides the reason's usual code with a more exact one.
    """
    category, usual_code = CODES[reason]
    error = refusals.refused(reason, field, rule)
    error.refusal.gsma_category, error.refusal.gsma_code = category, code or usual_code
    return error


def malformed(field: str, rule: str, code: str = "") -> RefusedError:
    return refused(common.REASON_INVALID, field, rule, code)


def absent(field: str) -> RefusedError:
    return refused(common.REASON_MISSING, field, "is required")


def unknown(field: str) -> RefusedError:
    return refused(common.REASON_NOT_FOUND, field, "was not found, or this key may not see it")


def _code(refusal: Refusal) -> tuple[str, str]:
    if refusal.gsma_code:
        return refusal.gsma_category, refusal.gsma_code
    return CODES.get(refusal.reason, ("businessRule", "genericError"))


def http_status(refusal: Refusal) -> int:
    if refusal.reason == common.REASON_RATE_LIMITED:
        return 429
    if refusal.reason == common.REASON_METHOD_NOT_ALLOWED:
        return 405
    category, _ = _code(refusal)
    return 500 if category == "internal" else _STATUSES.get(category, 503)


def error_object(refusal: Refusal, time_ns: int, fields: Mapping[str, str] = FIELDS) -> Json:
    category, code = _code(refusal)
    field, sentence = refusal.field, refusal.sentence
    if refusal.rule or not refusal.gsma_code:  # otherwise `refused` created it, and it already has the GSMA field name
        field = fields.get(field.rpartition(".")[2], field)
    if field:
        sentence = f"{field}: " + sentence.removeprefix(f"{refusal.field}: ")
    return {
        "errorCategory": category,
        "errorCode": code,
        "errordescription": sentence[:TEXT_CHARACTERS_MAX],
        "errorDateTime": time_text(time_ns),
        "errorParameters": pairs(field=field, reason=refusal.rule or refusals.reason_name(refusal)),
    }


def pairs(**values: str) -> list[Json]:
    """Return the values as the specification's list of key-value pairs, omitting empty values, which it forbids."""
    return [{"key": key, "value": value[:TEXT_CHARACTERS_MAX]} for key, value in values.items() if value]
