"""Checks tier limits and funds before a payment is proposed.

It runs the kernel's own limit rules on the leader's state, so the kernel can decide differently only if another entry
is applied in between.
"""

from __future__ import annotations

from collections.abc import Sequence

from node.ledger import usage
from node.ledger.columns import AccountFlag, Column
from node.ledger.history import Int64s
from node.ledger.records import AMOUNT_MINOR_MAX
from node.ledger.statuses import COUNTED_CODES, PaymentStatus, Status
from node.ledger.tiers import Tiers

BY_TRANSFER_STATUS = {
    int(Status.DEBIT_ACCOUNT_DORMANT): PaymentStatus.PAYER_DORMANT,
    int(Status.DEBIT_ACCOUNT_UNDER_PAYMENT_MINIMUM): PaymentStatus.AMOUNT_UNDER_TIER_MINIMUM,
    int(Status.DEBIT_ACCOUNT_OVER_PAYMENT_LIMIT): PaymentStatus.AMOUNT_OVER_TIER_MAXIMUM,
    int(Status.DEBIT_ACCOUNT_OVER_DAY_LIMIT): PaymentStatus.DAY_LIMIT_EXCEEDED,
    int(Status.DEBIT_ACCOUNT_OVER_WEEK_LIMIT): PaymentStatus.WEEK_LIMIT_EXCEEDED,
    int(Status.DEBIT_ACCOUNT_OVER_MONTH_LIMIT): PaymentStatus.MONTH_LIMIT_EXCEEDED,
    int(Status.CREDIT_ACCOUNT_OVER_BALANCE_LIMIT): PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED,
}
"""Maps the status of a leg that broke a limit to the payment's status."""
_OK = PaymentStatus.OK
_NO_OVERDRAW = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
_FLAGS, _OVERDRAFT = int(Column.FLAGS), int(Column.OVERDRAFT_LIMIT)
_DEBITS, _CREDITS, _RESERVED = int(Column.DEBITS_POSTED), int(Column.CREDITS_POSTED), int(Column.DEBITS_PENDING)


def available_minor(row: Sequence[int]) -> int:
    """Return the most that the ledger would allow to be debited from the account with this row."""
    if not row[_FLAGS] & _NO_OVERDRAW:
        return AMOUNT_MINOR_MAX
    return row[_CREDITS] - row[_DEBITS] - row[_RESERVED] + row[_OVERDRAFT]


def limit_broken(
    rows: Int64s, tiers: Tiers, payer_at: int, payee_at: int, amount_minor: int, code: int, now_ns: int
) -> PaymentStatus:
    """Return the first tier limit that a transfer between two of these rows would break, or OK."""
    has_tier = (rows.item(payer_at, usage.TIER) | rows.item(payee_at, usage.TIER)) & usage.TIER_MASK
    if not has_tier or code not in COUNTED_CODES or not tiers.by_number:
        return _OK
    status = usage.check_limits(rows, tiers.rows_at(now_ns), payer_at, payee_at, amount_minor, int(code), now_ns)
    return BY_TRANSFER_STATUS.get(int(status), _OK)
