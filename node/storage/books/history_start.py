"""Finds where to start reading an account's history for a time in the past.

An account's transfers are linked from the newest backwards, and some accounts take part in every payment. A query about
last month must not have to walk through everything that came since.
"""

from __future__ import annotations

from dataclasses import dataclass

from kibubu_client.currencies import clock_of_ledger
from node.ledger.columns import Column
from node.ledger.records import OFFSET_BITS
from node.storage.books.closings import moves_of
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.row_sums import MOVE_ACCOUNT, MOVE_BALANCE, MOVE_REFERENCE

# entries searched before the time; a busy account is in them, and others have few transfers a day
ENTRIES_LOOKED_AT_MAX = 128
TRANSFERS_LOOKED_AT_MAX = 10_000  # one entry may hold thousands


@dataclass(frozen=True, slots=True)
class Movement:
    """One transfer of an account, and the account's balance after it. A reference of 0 means no transfer.

    `is_last` means that it is the account's last transfer before the requested time. Otherwise, it is only a starting
    point from which to walk backwards.
    """

    reference: int
    balance_minor: int
    is_last: bool


def newest_move_before(store: LedgerStore, account: int, time_ns: int) -> Movement:
    """Return the account's known transfer that is nearest to this time.

    The cost does not depend on how long ago that was.
    """
    balance_minor, newest = store.newest_move(account)
    if not newest or store.timestamp_at(newest >> OFFSET_BITS) < time_ns:
        return Movement(newest, balance_minor, is_last=True)
    last = store.stored_up_to(store.position_at(time_ns) - 1)
    found = _in_last_entries(store, account, last) or _by_days(store, account, last)
    return found or Movement(newest, balance_minor, is_last=False)


def _in_last_entries(store: LedgerStore, account: int, last: int) -> Movement | None:
    looked_at, position = 0, last
    for _ in range(ENTRIES_LOOKED_AT_MAX):
        if not position or looked_at > TRANSFERS_LOOKED_AT_MAX:
            break
        (batch,) = store.export(position, position, 1)
        looked_at += len(batch.outcomes)
        moves = moves_of(batch, store.first_seen)
        mine = moves[moves[:, MOVE_ACCOUNT] == account]
        if len(mine):
            return Movement(int(mine[-1, MOVE_REFERENCE]), int(mine[-1, MOVE_BALANCE]), is_last=True)
        position = store.stored_up_to(position - 1)
    return None


def _by_days(store: LedgerStore, account: int, last: int) -> Movement | None:
    """Find the account's transfer nearest to position `last` from the daily closing balances, or return None.

    The account certainly had no transfer between `silent_from` and `last`.
    """
    found, silent_from = None, last + 1
    with store.database.snapshot() as snapshot:
        for closing in snapshot.closed_days(clock_of_ledger(int(store.columns[account, Column.LEDGER])).offset_s):
            if store.stored_from(closing.last_position + 1) < silent_from:
                return found  # the days in between have not been backfilled yet
            row = snapshot.row_of_day(closing, account)
            if row is not None:
                balance_minor, reference = row
                found = Movement(reference, balance_minor, is_last=reference >> OFFSET_BITS <= last)
                if closing.first_position <= last:
                    return found
            elif closing.first_position <= last:
                silent_from = closing.first_position
    return Movement(0, 0, is_last=True) if silent_from == 1 else found
