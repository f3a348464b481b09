"""Computes how much of the daily limit a payer had left just after a past event.

The account's row holds the current figure, so the payments made since the event are added back.
"""

from __future__ import annotations

from copy import copy
from itertools import islice

from kibubu.feed.v1 import feed_pb2

from node.ledger import usage
from node.ledger.columns import Column
from node.ledger.records import OFFSET_BITS, TransferFlag
from node.ledger.statuses import COUNTED_CODES, TransferCode
from node.service.limits import FEED_WALK_MAX
from node.service.payments.usage import usage_of
from node.storage.books.ledger_store import LedgerStore

_COUNTED = COUNTED_CODES | {TransferCode.PAYEE_FEE}
_PAID = (feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_HELD, feed_pb2.PAYMENT_STATE_RELEASED)


def add_remaining_limit(store: LedgerStore, event: feed_pb2.Event) -> None:
    if (payment := event.payment).state in _PAID:
        left_minor = can_send_minor(store, payment.payer_account, event.position, event.timestamp_ns)
        if left_minor is not None:
            payment.payer_can_send_today_minor = left_minor


def can_send_minor(store: LedgerStore, account: int, position: int, timestamp_ns: int) -> int | None:
    """Return the payer's remaining daily limit after the event, or None if it is unlimited or no longer known."""
    if not store.columns.item(account, usage.TIER) & usage.TIER_MASK:
        return None
    # The tiers cache the last day that was queried, and the ledger relies on that being today, so use a copy.
    row, tiers = store.applied_row(account), copy(store.tiers)
    used = usage_of(row, tiers, timestamp_ns)
    if used is None or used.left_today_minor < 0:
        return None
    if usage.last_day(int(row[usage.TIER])) > tiers.rows_at(timestamp_ns)[used.tier, usage.TODAY]:
        return None
    since_minor = _counted_since(store, account, int(row[Column.LAST_REFERENCE]), position)
    return used.left_today_minor + since_minor if since_minor is not None else None


def _counted_since(store: LedgerStore, account: int, newest: int, position: int) -> int | None:
    """Return how much of the daily limit the account has used since `position`.

    Returns None if there are too many later transfers, or if one of them gave some of the limit back.
    """
    if newest >> OFFSET_BITS <= position:
        return 0
    sum_minor = 0
    for transfer in islice(store.history(account, newest), FEED_WALK_MAX + 1):
        if transfer.position <= position:
            return sum_minor
        record = transfer.record
        code, flags = int(record["code"]), int(record["flags"])
        if flags & TransferFlag.VOID or code in (TransferCode.REVERSAL, TransferCode.REVERSAL_END):
            return None
        if int(record["debit_account"]) == account and not flags & TransferFlag.POST and code in _COUNTED:
            sum_minor += int(record["amount_minor"])
    return None
