"""Reports how much of its KYC tier's limits an account has used, for operators, screens and receipts."""

from __future__ import annotations

from typing import Any

from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger import usage
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import Tiers

LIMITS = {
    int(PaymentStatus.AMOUNT_UNDER_TIER_MINIMUM): usage.MINIMUM,
    int(PaymentStatus.AMOUNT_OVER_TIER_MAXIMUM): usage.MAXIMUM,
    int(PaymentStatus.DAY_LIMIT_EXCEEDED): usage.DAY,
    int(PaymentStatus.WEEK_LIMIT_EXCEEDED): usage.WEEK,
    int(PaymentStatus.MONTH_LIMIT_EXCEEDED): usage.MONTH,
}
"""The payer's own limits. The payee's balance cap is missing, because it would reveal the payee's balance."""


def usage_of(row: Any, tiers: Tiers, now_ns: int) -> ledger_pb2.Usage | None:
    """Return the usage in an account's row, or None if the account has no tier."""
    word = int(row[usage.TIER])
    tier = tiers.by_number.get(word & usage.TIER_MASK)
    if tier is None:
        return None
    limits_of_all = tiers.rows_at(now_ns)
    limits = limits_of_all[tier.number].tolist()
    last, sums = int(usage.last_day(word)), usage.used(row.reshape(1, -1), 0)
    starts = (limits[usage.TODAY], limits[usage.WEEK_START], limits[usage.MONTH_START])
    day, week, month = (int(minor) if last >= start else 0 for minor, start in zip(sums, starts, strict=True))
    bounds = ((limits[usage.DAY], day), (limits[usage.WEEK], week), (limits[usage.MONTH], month))
    left = [max(limit - used, 0) for limit, used in bounds if limit != usage.NO_LIMIT]
    used_ns = int(usage.last_use_ns(row.reshape(1, -1), limits_of_all, 0))
    return ledger_pb2.Usage(
        tier=tier.number,
        tier_name=tier.name,
        day_minor=day,
        week_minor=week,
        month_minor=month,
        left_today_minor=min(left) if left else -1,
        is_dormant=0 < limits[usage.DORMANT_NS] <= now_ns - used_ns,
    )


def add_limit(
    response: payments_pb2.Outcome | payments_pb2.QuotePaymentResponse, row: Any, tiers: Tiers, now_ns: int
) -> None:
    """If a KYC limit of the payer (`row`) refused the payment, add that limit and what is left for today."""
    limit = LIMITS.get(response.status)
    if limit is None or (used := usage_of(row, tiers, now_ns)) is None:
        return
    if used.left_today_minor >= 0:
        response.payer_left_today_minor = used.left_today_minor
    response.payer_limit_minor = int(tiers.rows_at(now_ns)[used.tier, limit])
