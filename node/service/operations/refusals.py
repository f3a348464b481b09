"""Defines API refusals, which the edges translate into their dialects, and maps payment statuses to them."""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Reason, Refusal

from node.ledger.statuses import PaymentStatus as P
from node.payments.status_categories import gsma_error
from node.service.operations.stored import Draft


class RefusedError(Exception):
    """An API request is refused for a business reason. `refusal` is returned to the caller."""

    def __init__(self, reason: Reason.ValueType, field: str, sentence: str, *, retry_after_s: int = 0) -> None:
        super().__init__(sentence)
        self.refusal = Refusal(reason=reason, field=field, sentence=sentence, retry_after_s=retry_after_s)

    def record(self, draft: Draft) -> None:
        """Write the records that persist although the operation fails at once, such as a count of wrong guesses."""


_STATUSES: dict[tuple[Reason.ValueType, str], tuple[P, ...]] = {
    (common.REASON_INVALID, "amount_minor"): (P.AMOUNT_MUST_BE_POSITIVE,),
    (common.REASON_INVALID, "reference"): (P.REFERENCE_MALFORMED,),
    (common.REASON_INVALID, "quotation_id"): (P.QUOTE_MALFORMED,),
    (common.REASON_NOT_FOUND, "original"): (P.ORIGINAL_NOT_FOUND, P.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL),
    (common.REASON_DUPLICATE, ""): (P.SAME_PAYMENT_WAS_JUST_MADE,),
    (common.REASON_PAYER_NOT_FOUND, "payer"): (P.PAYER_NOT_FOUND,),
    (common.REASON_PAYEE_NOT_FOUND, "payee"): (P.PAYEE_NOT_FOUND,),
    (common.REASON_SAME_PARTIES, "payee"): (P.PAYER_IS_PAYEE,),
    (common.REASON_CURRENCY_NOT_SUPPORTED, "currency"): (P.CURRENCY_DIFFERS, P.RATE_MISSING),
    (common.REASON_AMOUNT_TOO_SMALL, "amount_minor"): (P.AMOUNT_UNDER_TIER_MINIMUM, P.AMOUNT_TOO_SMALL_TO_CONVERT),
    (common.REASON_AMOUNT_TOO_LARGE, "amount_minor"): (
        P.AMOUNT_OUTSIDE_TARIFF, P.AMOUNT_OVER_TIER_MAXIMUM, P.REVERSALS_EXCEED_ORIGINAL,
    ),
    (common.REASON_INSUFFICIENT_FUNDS, "amount_minor"): (
        P.INSUFFICIENT_FUNDS, P.AGENT_HAS_NOT_ENOUGH_FLOAT, P.RECEIVER_HAS_NOT_THE_MONEY,
    ),
    (common.REASON_PAYER_LIMIT_EXCEEDED, "amount_minor"): (
        P.DAY_LIMIT_EXCEEDED, P.WEEK_LIMIT_EXCEEDED, P.MONTH_LIMIT_EXCEEDED, P.COOLING_OFF_LIMIT_EXCEEDED,
        P.OWN_LIMIT_EXCEEDED,
    ),
    (common.REASON_PAYEE_LIMIT_EXCEEDED, "amount_minor"): (P.PAYEE_BALANCE_LIMIT_EXCEEDED,),
    (common.REASON_PAYER_NOT_ACTIVE, "payer"): (
        P.PAYER_CLOSED, P.PAYER_FROZEN, P.PAYER_DORMANT, P.PIN_NOT_SET, P.PIN_LOCKED, P.PIN_IS_TEMPORARY,
    ),
    (common.REASON_PAYEE_NOT_ACTIVE, "payee"): (P.PAYEE_CLOSED, P.PAYEE_FROZEN),
    (common.REASON_NOT_ALLOWED, "payer"): (P.PAYER_IS_NO_AGENT, P.PAYER_IS_NO_MERCHANT),
    (common.REASON_NOT_ALLOWED, "payee"): (P.PAYEE_IS_NO_CUSTOMER, P.PAYEE_IS_ABROAD),
    (common.REASON_NOT_ALLOWED, "purpose"): (P.TARIFF_MISSING,),
    (common.REASON_WRONG_STATE, "original"): (
        P.ORIGINAL_IS_NOT_REVERSIBLE, P.REVERSAL_WINDOW_IS_OVER, P.ANOTHER_REVERSAL_CAME_BETWEEN,
        P.ORIGINAL_MAY_STILL_BE_STOPPED,
    ),
    (common.REASON_QUOTE_EXPIRED, "quotation_id"): (P.QUOTE_HAS_EXPIRED,),
    (common.REASON_DECLINED, ""): (P.REQUEST_WAS_DECLINED,),
    (common.REASON_WRONG_PIN, ""): (P.PIN_WRONG, P.PIN_WRONG_AND_NOW_LOCKED),
    (common.REASON_EXPIRED, ""): (P.REQUEST_EXPIRED,),
    (common.REASON_REFUSED, ""): (P.REFUSED_BY_FRAUD_CHECK, P.PROVIDER_REFUSED, P.ID_CHECK_NEEDED, P.ID_CHECK_LOCKED),
}  # fmt: skip
_SENTENCES: dict[int, str] = {  # for statuses whose name would be unclear to a business
    P.AMOUNT_OUTSIDE_TARIFF: "the tariff has no price for this amount",
    P.CURRENCY_DIFFERS: "this payment cannot be made in this currency",
    P.ID_CHECK_NEEDED: "check the customer's ID in the agent's phone menu, and then repeat the withdrawal",
    P.PIN_LOCKED: "the payer's PIN is locked, or its holder has blocked the account",
    P.PIN_WRONG: "the customer entered a wrong PIN",
    P.PIN_WRONG_AND_NOW_LOCKED: "the customer entered a wrong PIN",
    P.QUOTE_MALFORMED: "the quotation was for other parties or another amount",
    P.RATE_MISSING: "the operator cannot exchange into this currency at the moment",
    P.REQUEST_EXPIRED: "the customer did not answer in time",
    P.REQUEST_WAS_DECLINED: "the customer declined",
    P.REVERSALS_EXCEED_ORIGINAL: "the amount is more than is left of the original payment",
}
_REASONS = {int(status): reason for reason, statuses in _STATUSES.items() for status in statuses}


def refused_by(status: int) -> RefusedError:
    """Return the refusal for a payment status.

    A status that no caller can cause is reported as the operator's fault.
    """
    rule = P(status).name.lower()
    reason, field = _REASONS.get(status, (common.REASON_OPERATOR_FAULT, ""))
    error = RefusedError(reason, field, _SENTENCES.get(status) or rule.replace("_", " "))
    error.refusal.rule = rule
    error.refusal.gsma_category, error.refusal.gsma_code = gsma_error(status)
    return error
