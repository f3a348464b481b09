"""Calculates what a batch posted by adding up its stored outcomes, independently of the kernel."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from node.ledger.columns import Column
from node.ledger.history import AppliedBatch, FirstSeen, Int64s
from node.ledger.layout import AMOUNT, CREDIT, DEBIT, O_CREDIT_BALANCE, O_DEBIT_BALANCE, O_ORIGINAL, O_STATUS
from node.ledger.records import OFFSET_BITS, TRANSFER_WORDS, TransferFlag
from node.ledger.row_reader import AnyRows
from node.storage.batch_codec import open_batch
from node.storage.books.replies import NOT_APPLIED
from node.storage.books.row_sums import (
    MOVE_ACCOUNT,
    MOVE_BALANCE,
    MOVE_REFERENCE,
    MOVED_FIELDS,
    POSTED_FIELDS,
    SUM_CREDITS,
    SUM_DEBITS,
    SUM_KIND,
    SUM_LEDGER,
)

POSTING_FIELDS = 3
POSTING_DEBIT, POSTING_CREDIT, POSTING_AMOUNT = range(POSTING_FIELDS)
_KINDS_MAX = 1 << 16
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_TWO_PHASES = int(TransferFlag.PENDING | TransferFlag.POST | TransferFlag.VOID)


def postings_of(batch: AppliedBatch, first_seen: Callable[[int], FirstSeen]) -> Int64s:
    """Return a batch's postings as int64 (n, 3): debit account, credit account and amount in minor units.

    `first_seen` looks up the pending transfer of a post.
    """
    if not len(batch.outcomes):
        return np.zeros((0, POSTING_FIELDS), dtype=np.int64)
    transfers = open_batch(batch).entry.transfers.copy()
    words, flags = transfers.view(np.int64).reshape(-1, TRANSFER_WORDS), transfers["flags"]
    applied = (batch.outcomes[:, O_STATUS] & NOT_APPLIED) == 0
    plain = words[applied & ((flags & _TWO_PHASES) == 0)][:, DEBIT : AMOUNT + 1]
    posts = []
    for i in np.flatnonzero(applied & ((flags & int(TransferFlag.POST)) != 0)).tolist():
        pending = first_seen(int(batch.outcomes[i, O_ORIGINAL])).words
        posts.append((int(pending[DEBIT]), int(pending[CREDIT]), int(words[i, AMOUNT]) or int(pending[AMOUNT])))
    return np.concatenate([plain, np.array(posts, dtype=np.int64).reshape(-1, POSTING_FIELDS)])


def moves_of(batch: AppliedBatch, first_seen: Callable[[int], FirstSeen]) -> Int64s:
    """Return a batch's movements in order, as int64 (n, 3): account, balance after the transfer, and reference.

    Transfers that only reserve or release funds are included, as they are in an account's history.
    """
    if not len(batch.outcomes):
        return np.zeros((0, MOVED_FIELDS), dtype=np.int64)
    applied = np.flatnonzero((batch.outcomes[:, O_STATUS] & NOT_APPLIED) == 0)
    transfers, outcomes = open_batch(batch).entry.transfers[applied], batch.outcomes[applied]
    words = transfers.view(np.int64).reshape(-1, TRANSFER_WORDS)
    moves: Int64s = np.empty((len(applied), 2, MOVED_FIELDS), dtype=np.int64)
    moves[:, :, MOVE_ACCOUNT] = words[:, DEBIT : CREDIT + 1]
    for i in np.flatnonzero(transfers["flags"] & _ENDS).tolist():
        moves[i, :, MOVE_ACCOUNT] = first_seen(int(outcomes[i, O_ORIGINAL])).words[DEBIT : CREDIT + 1]
    moves[:, 0, MOVE_BALANCE], moves[:, 1, MOVE_BALANCE] = outcomes[:, O_DEBIT_BALANCE], outcomes[:, O_CREDIT_BALANCE]
    moves[:, :, MOVE_REFERENCE] = (batch.position << OFFSET_BITS | applied)[:, np.newaxis]
    return moves.reshape(-1, MOVED_FIELDS)


def by_kind(postings: Int64s, columns: AnyRows) -> Int64s:
    """Sum postings by ledger and account kind, as int64 (n, 4): ledger, kind, debits and credits."""
    sides: Int64s = np.zeros((2, len(postings), POSTED_FIELDS), dtype=np.int64)
    for side in (POSTING_DEBIT, POSTING_CREDIT):
        numbers = postings[:, side]
        sides[side, :, SUM_LEDGER], sides[side, :, SUM_KIND] = (
            columns[numbers, Column.LEDGER],
            columns[numbers, Column.KIND],
        )
        sides[side, :, SUM_DEBITS + side] = postings[:, POSTING_AMOUNT]
    return added_up(*sides)


def added_up(*tables: Int64s) -> Int64s:
    """Add tables of sums together, and return one row for each ledger and kind, sorted by those."""
    rows = np.concatenate(tables)
    keys, places = np.unique(rows[:, SUM_LEDGER] * _KINDS_MAX + rows[:, SUM_KIND], return_inverse=True)
    sums: Int64s = np.zeros((len(keys), POSTED_FIELDS), dtype=np.int64)
    sums[:, SUM_LEDGER], sums[:, SUM_KIND] = keys // _KINDS_MAX, keys % _KINDS_MAX
    np.add.at(sums[:, SUM_DEBITS], places, rows[:, SUM_DEBITS])
    np.add.at(sums[:, SUM_CREDITS], places, rows[:, SUM_CREDITS])
    return sums
