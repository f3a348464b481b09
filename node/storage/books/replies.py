"""Converts stored outcomes into the replies that clients receive."""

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

NOT_APPLIED = 0xFFFF | DUPLICATE  # bits in an outcome's first word that mean refused or duplicate
# The words of a REPLY. The first holds the outcome's status and flags, with the offset in its upper half.
_STATUS, _POSITION, _TIMESTAMP, _BALANCES, _TERM = 0, 1, 2, 3, 7
_STATUS_AND_FLAGS, _OFFSET_SHIFT = 0xFFFF_FFFF, 32
_HELD_FOR_REVIEW = int(Status.HELD_FOR_REVIEW)


class StoredTransfer(Struct, frozen=True, gc=False):
    record: Records  # one TRANSFER, with the accounts filled in for a post or void
    outcome: Records  # one OUTCOME
    position: int
    offset: int
    timestamp_ns: int


class StoredPayment(Struct, frozen=True, gc=False):
    record: Records  # one PAYMENT
    legs: Records  # one REPLY for each leg
    transfers: Records  # one TRANSFER for each leg
    position: int
    offset: int  # its index among the payments of its entry
    timestamp_ns: int


@njit
def _fill(outcomes: Any, first: int, position: int, timestamp_ns: int, term: int, words: Any) -> int:
    """Fill in the replies as if none were a duplicate, and return how many are duplicates."""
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
    """Return the REPLY records of a batch, or of a part of it.

    A duplicate gets the position and time of the original. The term is not stored, so it is 0 except while the entry is
    being applied. A held transfer gets its own status, so that no client mistakes it for a posted one.
    """
    if not len(batch.outcomes):
        return np.empty(0, REPLY)
    outcomes = batch.outcomes[first:] if count is None else batch.outcomes[first : first + count]
    outcomes = outcomes if outcomes.flags.aligned else outcomes.copy()
    outcomes.flags.writeable = False  # a read-only view, so that the kernel is compiled only once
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
    """Return whether the transfer with this outcome took effect, which excludes refusals and duplicates."""
    return not int(outcome[O_STATUS]) & NOT_APPLIED


def _copied(rows: Records | Int64s, dtype: np.dtype[np.void]) -> Records:
    """Copy records through bytes, because numpy copies them field by field, which is several times slower."""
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
