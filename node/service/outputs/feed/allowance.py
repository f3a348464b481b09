"""What a payer could still send that day after an event. The account's row says it for now; what was paid since is
added again."""

from __future__ import annotations

from copy import copy
from itertools import islice

from node.ledger import usage
from node.ledger.columns import Column
from node.ledger.records import OFFSET_BITS, TransferFlag
from node.ledger.statuses import COUNTED_CODES, TransferCode
from node.service.limits import FEED_WALK_MAX
from node.service.payments.usage import usage_of
from node.storage.books.ledger_store import LedgerStore

_COUNTED = COUNTED_CODES | {TransferCode.PAYEE_FEE}


def can_send_minor(store: LedgerStore, account: int, position: int, timestamp_ns: int) -> int | None:
    """None = there is no limit, or the row no longer tells."""
    if not store.columns.item(account, usage.TIER) & usage.TIER_MASK:
        return None
    # A copy, for tiers remember the day that they were last asked about, and the ledger needs them to remember today.
    row, tiers = store.applied_row(account), copy(store.tiers)
    used = usage_of(row, tiers, timestamp_ns)
    if used is None or used.left_today_minor < 0:
        return None
    if usage.last_day(int(row[usage.TIER])) > tiers.rows_at(timestamp_ns)[used.tier, usage.TODAY]:
        return None
    since_minor = _counted_since(store, account, int(row[Column.LAST_REFERENCE]), position)
    return used.left_today_minor + since_minor if since_minor is not None else None


def _counted_since(store: LedgerStore, account: int, newest: int, position: int) -> int | None:
    """None = too much has happened since, or something went back to the limit."""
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
