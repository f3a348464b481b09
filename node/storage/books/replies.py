"""Stored outcomes as what callers see."""

from __future__ import annotations

from typing import Any

import numpy as np
from msgspec import Struct

from node.ledger.compiled import njit
from node.ledger.history import AppliedBatch, Int64s
from node.ledger.layout import DUPLICATE, HELD, O_CREDIT_AVAILABLE, O_DEBIT_BALANCE, O_ORIGINAL, O_STATUS
from node.ledger.records import OFFSET_BITS, OUTCOME, PAYMENT, REPLY, REPLY_WORDS, TRANSFER, Records
from node.ledger.statuses import Status
from node.storage.batch_codec import OpenBatch

NOT_APPLIED = 0xFFFF | DUPLICATE  # bits of an outcome's first word: refused with a status, or a duplicate
# Words of a REPLY. The first holds status and flags as the outcome does, and the offset above them.
_STATUS, _POSITION, _TIMESTAMP, _BALANCES, _TERM = 0, 1, 2, 3, 7
_STATUS_AND_FLAGS, _OFFSET_SHIFT = 0xFFFF_FFFF, 32
_HELD_FOR_REVIEW = int(Status.HELD_FOR_REVIEW)


class StoredTransfer(Struct, frozen=True, gc=False):
    record: Records  # one TRANSFER, accounts filled in for a post or void
    outcome: Records  # one OUTCOME
    position: int
    offset: int
    timestamp_ns: int


class StoredPayment(Struct, frozen=True, gc=False):
    record: Records  # one PAYMENT
    legs: Records  # REPLY, one for each leg
    transfers: Records  # TRANSFER, the same legs
    position: int
    offset: int  # among the payments of its entry
    timestamp_ns: int


@njit
def _fill(outcomes: Any, first: int, position: int, timestamp_ns: int, term: int, words: Any) -> int:
    """As if none were a duplicate. Returns how many are."""
    duplicates = 0
    for i in range(outcomes.shape[0]):
        status = outcomes[i, O_STATUS]
        words[i, _STATUS] = status & _STATUS_AND_FLAGS | (first + i) << _OFFSET_SHIFT
        if status & HELD:
            words[i, _STATUS] |= _HELD_FOR_REVIEW
        words[i, _POSITION], words[i, _TIMESTAMP], words[i, _TERM] = position, timestamp_ns, term
        for at in range(O_CREDIT_AVAILABLE + 1 - O_DEBIT_BALANCE):
            words[i, _BALANCES + at] = outcomes[i, O_DEBIT_BALANCE + at]
        duplicates += status & DUPLICATE != 0
    return duplicates


def replies_of(batch: AppliedBatch, first: int = 0, count: int | None = None, *, term: int = 0) -> Records:
    """REPLY records for a batch or a part of it. A duplicate has the position and time of the first outcome. The term
    is not stored, so it is 0 except while the entry is applied. A held transfer has a status of its own, so that no
    caller mistakes it for posted."""
    outcomes = batch.outcomes[first:] if count is None else batch.outcomes[first : first + count]
    outcomes.flags.writeable = False  # of this view: so the kernel is compiled once
    words = np.empty((len(outcomes), REPLY_WORDS), dtype=np.int64)
    if _fill(outcomes, first, batch.position, batch.timestamp_ns, term, words):
        for i in np.flatnonzero(outcomes[:, O_STATUS] & DUPLICATE).tolist():
            reference = int(outcomes[i, O_ORIGINAL])
            position, offset = divmod(reference, 1 << OFFSET_BITS)
            words[i, _STATUS] = (int(words[i, _STATUS]) & _STATUS_AND_FLAGS) | offset << _OFFSET_SHIFT
            words[i, _POSITION] = position
            words[i, _TIMESTAMP] = batch.first_timestamps_ns.get(reference, batch.timestamp_ns)
    return np.frombuffer(words, REPLY)


def is_applied(outcome: Int64s) -> bool:
    """Whether the transfer with these outcome words took effect: neither refused nor a duplicate."""
    return not int(outcome[O_STATUS]) & NOT_APPLIED


def _copied(rows: Records | Int64s, dtype: np.dtype[np.void]) -> Records:
    """As bytes: numpy's own copy of records goes field by field, and takes several times as long."""
    return np.frombuffer(bytearray(rows.tobytes()), dtype)


def stored_transfer(opened: OpenBatch, offset: int) -> StoredTransfer:
    record = _copied(opened.entry.transfers[offset : offset + 1], TRANSFER)[0]
    outcome = _copied(opened.batch.outcomes[offset : offset + 1], OUTCOME)[0]
    return StoredTransfer(record, outcome, opened.batch.position, offset, opened.batch.timestamp_ns)


def stored_payment(opened: OpenBatch, offset: int) -> StoredPayment:
    record = _copied(opened.entry.payments[offset : offset + 1], PAYMENT)[0]
    first, legs = int(record["first_transfer"]), int(record["legs"])
    transfers = _copied(opened.entry.transfers[first : first + legs], TRANSFER)
    replies = replies_of(opened.batch, first, legs)
    return StoredPayment(record, replies, transfers, opened.batch.position, offset, opened.batch.timestamp_ns)
