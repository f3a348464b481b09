"""Classifies every payment status: by its error in the GSMA Mobile Money API 1.2.0, and by whose fault it is.

The API defines 38 codes. Several Kibubu statuses can share one code, and then only the status identifies the rule.

Alerts use the fault to ignore customers' own mistakes.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from node.ledger.statuses import PaymentStatus as P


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
    P.OK, P.HELD_FOR_REVIEW, P.REVERSAL_IS_RESERVED, P.VOUCHER_WAITS, P.PROVIDER_HAS_NOT_ANSWERED, P.PAYMENT_CHALLENGED,
    P.MAY_STILL_BE_STOPPED,
}  # fmt: skip
_OPERATOR = {
    P.CURRENCY_DIFFERS,  # also occurs when a currency has lost its tariffs
    P.REFUSED_BY_FRAUD_CHECK,  # a few in a thousand are normal
    P.REFUSED_BY_LEDGER, P.TARIFF_MISSING, P.OPERATOR_ACCOUNT_MISSING, P.RATE_MISSING,
    P.OPERATOR_HAS_NOT_THE_MONEY, P.PRICE_HAS_CHANGED,
}  # fmt: skip
_CUSTOMER = {
    P.PAYMENT_ID_MUST_NOT_BE_ZERO, P.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT, P.KIND_UNKNOWN, P.AMOUNT_MUST_BE_POSITIVE,
    P.AMOUNT_OUTSIDE_TARIFF, P.REFERENCE_MALFORMED, P.PAYER_NOT_FOUND, P.PAYEE_NOT_FOUND, P.PAYER_IS_PAYEE,
    P.PAYER_CLOSED, P.PAYER_FROZEN, P.PAYEE_CLOSED, P.PAYEE_FROZEN, P.PIN_NOT_SET, P.PIN_MALFORMED, P.PIN_LOCKED,
    P.PIN_WRONG, P.PIN_WRONG_AND_NOW_LOCKED, P.INSUFFICIENT_FUNDS, P.AMOUNT_UNDER_TIER_MINIMUM,
    P.AMOUNT_OVER_TIER_MAXIMUM, P.DAY_LIMIT_EXCEEDED, P.WEEK_LIMIT_EXCEEDED, P.MONTH_LIMIT_EXCEEDED,
    P.PAYEE_BALANCE_LIMIT_EXCEEDED, P.PAYER_DORMANT, P.PIN_IS_TEMPORARY, P.NEW_PIN_TOO_EASY, P.NEW_PIN_IS_THE_OLD_ONE,
    P.PAYER_IS_NO_AGENT, P.PAYER_IS_NO_MERCHANT, P.AGENT_HAS_NOT_ENOUGH_FLOAT, P.ORIGINAL_NOT_FOUND,
    P.ORIGINAL_IS_NOT_REVERSIBLE, P.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL, P.REVERSAL_WINDOW_IS_OVER,
    P.REVERSALS_EXCEED_ORIGINAL, P.RECEIVER_HAS_NOT_THE_MONEY, P.ANOTHER_REVERSAL_CAME_BETWEEN, P.PAYEE_IS_REGISTERED,
    P.VOUCHER_NOT_FOUND, P.VOUCHER_SECRET_WRONG, P.VOUCHER_LOCKED, P.VOUCHER_ALREADY_REDEEMED, P.VOUCHER_EXPIRED,
    P.REQUEST_NOT_FOUND, P.REQUEST_EXPIRED, P.REQUEST_WAS_DECLINED, P.REQUEST_ALREADY_PAID,
    P.PAYMENT_DIFFERS_FROM_REQUEST, P.QUOTE_MALFORMED, P.QUOTE_HAS_EXPIRED, P.AMOUNT_TOO_SMALL_TO_CONVERT,
    P.LANGUAGE_MALFORMED, P.PAYMENT_ONLY_IN_A_BATCH, P.QUESTION_NOT_ASKED, P.QUESTION_HAS_EXPIRED, P.TOO_LATE_TO_STOP,
    P.CANNOT_BE_STOPPED, P.ORIGINAL_MAY_STILL_BE_STOPPED, P.PAYEE_IS_NO_CUSTOMER, P.SAME_PAYMENT_WAS_JUST_MADE,
    P.PAYEE_IS_ABROAD, P.COOLING_OFF_LIMIT_EXCEEDED, P.OWN_LIMIT_EXCEEDED, P.ID_CHECK_NEEDED, P.ID_CHECK_NOT_ASKED,
    P.ID_NUMBER_DIFFERS, P.ID_CHECK_LOCKED,
    P.PROVIDER_REFUSED,  # a business rejected a validation request, or a partner's backlog is full
}  # fmt: skip

FAULTS: Mapping[int, Fault] = {
    status: fault
    for fault, statuses in ((Fault.NOBODY, _NOBODY), (Fault.CUSTOMER, _CUSTOMER), (Fault.OPERATOR, _OPERATOR))
    for status in statuses
}
"""Maps every `PaymentStatus` to its `Fault`."""
