"""Classifies every payment status: by its error in the GSMA Mobile Money API 1.2.0, and by whose fault it is.

Alerts use the second classification to ignore customers' own mistakes.

The API defines 38 codes. Several Kibubu statuses can share one code, and then only the status identifies the rule.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from node.ledger.statuses import PaymentStatus as P
from node.ledger.statuses import PaymentStatus as S


class GsmaError(NamedTuple):
    category: str
    code: str


GSMA_CATEGORIES = {
    "businessRule": 400,
    "validation": 400,
    "authorisation": 401,
    "identification": 404,
    "internal": 500,
    "serviceUnavailable": 503,
}
"""Maps each GSMA error category to its HTTP status."""

GSMA_CODES = frozenset((
    "genericError", "dailyVolumeLimitExceeded", "weeklyVolumeLimitExceeded", "monthlyVolumeLimitExceeded",
    "dailyValueLimitExceeded", "weeklyValueLimitExceeded", "monthlyValueLimitExceeded",
    "accountMaxTotalVolumeExceeded", "accountMaxTotalValueExceeded", "lessThanTransactionMinValue",
    "greaterThanTransactionMaxValue", "maxBalanceExceeded", "samePartiesError", "duplicateRequest",
    "insufficientFunds", "incorrectState", "underPaymentNotAllowed", "overPaymentNotAllowed", "rateLimitError",
    "transactionTypeError", "noMandateAuthority", "linkViolation", "countryofOriginNotPermitted",
    "nationalityNotPermitted", "idDocumentNotSupported", "issuingCountryNotSupported", "quoteHasExpired",
    "identifierError", "lengthError", "formatError", "negativeValue", "currencyNotSupported",
    "mandatoryValueNotSupplied", "invalidOffset", "clientAuthorisationError", "requestDeclined",
    "servicingPartyAuthorisationError", "requestingPartyAuthorisationError",
))  # fmt: skip

_NONE = GsmaError("", "")
_STATE = GsmaError("businessRule", "incorrectState")
_FUNDS = GsmaError("businessRule", "insufficientFunds")
_IDENTIFIER = GsmaError("identification", "identifierError")
_FORMAT = GsmaError("validation", "formatError")
_PIN = GsmaError("authorisation", "requestingPartyAuthorisationError")
_DECLINED = GsmaError("authorisation", "requestDeclined")
_TYPE = GsmaError("businessRule", "transactionTypeError")
_INTERNAL = GsmaError("internal", "genericError")

GSMA: dict[P, GsmaError] = {
    P.OK: _NONE,
    P.PAYMENT_ID_MUST_NOT_BE_ZERO: GsmaError("validation", "mandatoryValueNotSupplied"),
    P.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT: GsmaError("businessRule", "duplicateRequest"),
    P.KIND_UNKNOWN: _TYPE,
    P.AMOUNT_MUST_BE_POSITIVE: GsmaError("validation", "negativeValue"),
    P.AMOUNT_OUTSIDE_TARIFF: GsmaError("businessRule", "greaterThanTransactionMaxValue"),
    P.REFERENCE_MALFORMED: _FORMAT,
    P.PAYER_NOT_FOUND: _IDENTIFIER,
    P.PAYEE_NOT_FOUND: _IDENTIFIER,
    P.PAYER_IS_PAYEE: GsmaError("businessRule", "samePartiesError"),
    P.CURRENCY_DIFFERS: GsmaError("validation", "currencyNotSupported"),
    P.PAYER_CLOSED: _STATE,
    P.PAYER_FROZEN: _STATE,
    P.PAYEE_CLOSED: _STATE,
    P.PAYEE_FROZEN: _STATE,
    P.PIN_NOT_SET: _PIN,
    P.PIN_MALFORMED: GsmaError("validation", "lengthError"),
    P.PIN_LOCKED: _PIN,
    P.PIN_WRONG: _PIN,
    P.PIN_WRONG_AND_NOW_LOCKED: _PIN,
    P.INSUFFICIENT_FUNDS: _FUNDS,
    P.REFUSED_BY_FRAUD_CHECK: _DECLINED,
    P.HELD_FOR_REVIEW: _NONE,  # not an error: the API's `pending`
    P.REFUSED_BY_LEDGER: _INTERNAL,
    P.TARIFF_MISSING: _TYPE,
    P.AMOUNT_UNDER_TIER_MINIMUM: GsmaError("businessRule", "lessThanTransactionMinValue"),
    P.AMOUNT_OVER_TIER_MAXIMUM: GsmaError("businessRule", "greaterThanTransactionMaxValue"),
    P.DAY_LIMIT_EXCEEDED: GsmaError("businessRule", "dailyValueLimitExceeded"),
    P.WEEK_LIMIT_EXCEEDED: GsmaError("businessRule", "weeklyValueLimitExceeded"),
    P.MONTH_LIMIT_EXCEEDED: GsmaError("businessRule", "monthlyValueLimitExceeded"),
    P.PAYEE_BALANCE_LIMIT_EXCEEDED: GsmaError("businessRule", "maxBalanceExceeded"),
    P.PAYER_DORMANT: _STATE,
    P.PIN_IS_TEMPORARY: _PIN,
    P.NEW_PIN_TOO_EASY: _FORMAT,
    P.NEW_PIN_IS_THE_OLD_ONE: _FORMAT,
    P.PAYER_IS_NO_AGENT: _IDENTIFIER,
    P.PAYER_IS_NO_MERCHANT: _IDENTIFIER,
    P.AGENT_HAS_NOT_ENOUGH_FLOAT: _FUNDS,
    P.OPERATOR_ACCOUNT_MISSING: _INTERNAL,
    P.ORIGINAL_NOT_FOUND: _IDENTIFIER,
    P.ORIGINAL_IS_NOT_REVERSIBLE: _STATE,
    P.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL: GsmaError("authorisation", "servicingPartyAuthorisationError"),
    P.REVERSAL_WINDOW_IS_OVER: _STATE,
    P.REVERSALS_EXCEED_ORIGINAL: GsmaError("businessRule", "overPaymentNotAllowed"),
    P.RECEIVER_HAS_NOT_THE_MONEY: _FUNDS,
    P.ANOTHER_REVERSAL_CAME_BETWEEN: _STATE,
    P.REVERSAL_IS_RESERVED: _NONE,
    P.PAYEE_IS_REGISTERED: _TYPE,
    P.VOUCHER_WAITS: _NONE,
    P.VOUCHER_NOT_FOUND: _IDENTIFIER,
    P.VOUCHER_SECRET_WRONG: _PIN,
    P.VOUCHER_LOCKED: _PIN,
    P.VOUCHER_ALREADY_REDEEMED: _STATE,
    P.VOUCHER_EXPIRED: _STATE,
    P.REQUEST_NOT_FOUND: _IDENTIFIER,
    P.REQUEST_EXPIRED: _STATE,
    P.REQUEST_WAS_DECLINED: _DECLINED,
    P.REQUEST_ALREADY_PAID: GsmaError("businessRule", "duplicateRequest"),
    P.PAYMENT_DIFFERS_FROM_REQUEST: GsmaError("businessRule", "underPaymentNotAllowed"),
    P.PROVIDER_HAS_NOT_ANSWERED: _NONE,
    P.PROVIDER_REFUSED: _DECLINED,
    P.QUOTE_MALFORMED: _FORMAT,
    P.QUOTE_HAS_EXPIRED: GsmaError("businessRule", "quoteHasExpired"),
    P.RATE_MISSING: GsmaError("validation", "currencyNotSupported"),
    P.LANGUAGE_MALFORMED: _FORMAT,
    P.PAYMENT_ONLY_IN_A_BATCH: _DECLINED,
    P.PAYMENT_CHALLENGED: _PIN,  # a client without challenge support must see that nothing was paid
    P.QUESTION_NOT_ASKED: _IDENTIFIER,
    P.QUESTION_HAS_EXPIRED: _STATE,
    P.MAY_STILL_BE_STOPPED: _NONE,
    P.TOO_LATE_TO_STOP: _STATE,
    P.CANNOT_BE_STOPPED: _STATE,
    P.ORIGINAL_MAY_STILL_BE_STOPPED: _STATE,
    P.PAYEE_IS_NO_CUSTOMER: _TYPE,
    P.SAME_PAYMENT_WAS_JUST_MADE: GsmaError("businessRule", "duplicateRequest"),
    P.PAYEE_IS_ABROAD: _TYPE,
    P.COOLING_OFF_LIMIT_EXCEEDED: GsmaError("businessRule", "dailyValueLimitExceeded"),
    P.OWN_LIMIT_EXCEEDED: GsmaError("businessRule", "dailyValueLimitExceeded"),
    P.ID_CHECK_NEEDED: _PIN,
    P.ID_CHECK_NOT_ASKED: _STATE,
    P.ID_NUMBER_DIFFERS: _PIN,
    P.ID_CHECK_LOCKED: _PIN,
    P.OPERATOR_HAS_NOT_THE_MONEY: _INTERNAL,
    P.PRICE_HAS_CHANGED: GsmaError("businessRule", "quoteHasExpired"),
    P.AMOUNT_TOO_SMALL_TO_CONVERT: GsmaError("businessRule", "lessThanTransactionMinValue"),
}


def gsma_error(status: int) -> GsmaError:
    """Return the GSMA error for a status. An unknown status gives a generic error, never a success."""
    return _BY_NUMBER.get(status, _INTERNAL)


_BY_NUMBER = {int(status): error for status, error in GSMA.items()}


class Fault(StrEnum):
    NOBODY = "nobody"  # it succeeded, or is waiting as intended
    CUSTOMER = "customer"  # the payer, the payee or their client program
    OPERATOR = "operator"  # tariffs, rates, models, system accounts or nodes


_NOBODY = {
    S.OK, S.HELD_FOR_REVIEW, S.REVERSAL_IS_RESERVED, S.VOUCHER_WAITS, S.PROVIDER_HAS_NOT_ANSWERED, S.PAYMENT_CHALLENGED,
    S.MAY_STILL_BE_STOPPED,
}  # fmt: skip
_OPERATOR = {
    S.CURRENCY_DIFFERS,  # also occurs when a currency has lost its tariffs
    S.REFUSED_BY_FRAUD_CHECK,  # a few in a thousand are normal
    S.REFUSED_BY_LEDGER, S.TARIFF_MISSING, S.OPERATOR_ACCOUNT_MISSING, S.RATE_MISSING,
    S.OPERATOR_HAS_NOT_THE_MONEY, S.PRICE_HAS_CHANGED,
}  # fmt: skip
_CUSTOMER = {
    S.PAYMENT_ID_MUST_NOT_BE_ZERO, S.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT, S.KIND_UNKNOWN, S.AMOUNT_MUST_BE_POSITIVE,
    S.AMOUNT_OUTSIDE_TARIFF, S.REFERENCE_MALFORMED, S.PAYER_NOT_FOUND, S.PAYEE_NOT_FOUND, S.PAYER_IS_PAYEE,
    S.PAYER_CLOSED, S.PAYER_FROZEN, S.PAYEE_CLOSED, S.PAYEE_FROZEN, S.PIN_NOT_SET, S.PIN_MALFORMED, S.PIN_LOCKED,
    S.PIN_WRONG, S.PIN_WRONG_AND_NOW_LOCKED, S.INSUFFICIENT_FUNDS, S.AMOUNT_UNDER_TIER_MINIMUM,
    S.AMOUNT_OVER_TIER_MAXIMUM, S.DAY_LIMIT_EXCEEDED, S.WEEK_LIMIT_EXCEEDED, S.MONTH_LIMIT_EXCEEDED,
    S.PAYEE_BALANCE_LIMIT_EXCEEDED, S.PAYER_DORMANT, S.PIN_IS_TEMPORARY, S.NEW_PIN_TOO_EASY, S.NEW_PIN_IS_THE_OLD_ONE,
    S.PAYER_IS_NO_AGENT, S.PAYER_IS_NO_MERCHANT, S.AGENT_HAS_NOT_ENOUGH_FLOAT, S.ORIGINAL_NOT_FOUND,
    S.ORIGINAL_IS_NOT_REVERSIBLE, S.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL, S.REVERSAL_WINDOW_IS_OVER,
    S.REVERSALS_EXCEED_ORIGINAL, S.RECEIVER_HAS_NOT_THE_MONEY, S.ANOTHER_REVERSAL_CAME_BETWEEN, S.PAYEE_IS_REGISTERED,
    S.VOUCHER_NOT_FOUND, S.VOUCHER_SECRET_WRONG, S.VOUCHER_LOCKED, S.VOUCHER_ALREADY_REDEEMED, S.VOUCHER_EXPIRED,
    S.REQUEST_NOT_FOUND, S.REQUEST_EXPIRED, S.REQUEST_WAS_DECLINED, S.REQUEST_ALREADY_PAID,
    S.PAYMENT_DIFFERS_FROM_REQUEST, S.QUOTE_MALFORMED, S.QUOTE_HAS_EXPIRED, S.AMOUNT_TOO_SMALL_TO_CONVERT,
    S.LANGUAGE_MALFORMED, S.PAYMENT_ONLY_IN_A_BATCH, S.QUESTION_NOT_ASKED, S.QUESTION_HAS_EXPIRED, S.TOO_LATE_TO_STOP,
    S.CANNOT_BE_STOPPED, S.ORIGINAL_MAY_STILL_BE_STOPPED, S.PAYEE_IS_NO_CUSTOMER, S.SAME_PAYMENT_WAS_JUST_MADE,
    S.PAYEE_IS_ABROAD, S.COOLING_OFF_LIMIT_EXCEEDED, S.OWN_LIMIT_EXCEEDED, S.ID_CHECK_NEEDED, S.ID_CHECK_NOT_ASKED,
    S.ID_NUMBER_DIFFERS, S.ID_CHECK_LOCKED,
    S.PROVIDER_REFUSED,  # a business rejected a validation request, or a partner's backlog is full
}  # fmt: skip

FAULTS: Mapping[int, Fault] = {
    status: fault
    for fault, statuses in ((Fault.NOBODY, _NOBODY), (Fault.CUSTOMER, _CUSTOMER), (Fault.OPERATOR, _OPERATOR))
    for status in statuses
}
"""Maps every `PaymentStatus` to its `Fault`."""
