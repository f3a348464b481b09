"""Finds the purpose of a pending transfer from its stored batch. Only the service that reserved it may end it."""

from __future__ import annotations

import numpy as np

from node.ledger.history import Int64s
from node.ledger.records import OutcomeFlag, TransferFlag
from node.ledger.statuses import IMPOSED_CODES, PaymentStatus
from node.storage.batch_codec import OpenBatch

NOBODY = -1  # not reserved by the platform: a client's own reservation, or none
COURT = -2
_HELD_FOR_REVIEW = int(PaymentStatus.HELD_FOR_REVIEW)


def reserved_for_in(opened: OpenBatch, offsets: Int64s) -> Int64s:
    """Return a row for each transfer: the `PaymentStatus` of the payment for which it reserves, and its two accounts.

    A raw transfer that the fraud check holds gives HELD_FOR_REVIEW, an imposed one COURT, and any other NOBODY.
    """
    entry, found = opened.entry, np.full(len(offsets), NOBODY, dtype=np.int64)
    found[np.isin(entry.transfers["code"][offsets], IMPOSED_CODES)] = COURT
    if entry.scored:
        found[opened.outcome_records()["flags"][offsets] & OutcomeFlag.HELD != 0] = _HELD_FOR_REVIEW
    payments = entry.payments[entry.payments["legs"] > 0]
    if len(payments):  # legs are stored in the order of their payments
        payment = np.searchsorted(payments["first_transfer"], offsets, side="right") - 1
        legs = payments[payment]
        is_leg = (payment >= 0) & (offsets < legs["first_transfer"].astype(np.int64) + legs["legs"])
        is_leg &= entry.transfers["flags"][offsets] & TransferFlag.PENDING != 0
        found[is_leg] = legs["status"][is_leg]
    sides = (entry.transfers[side][offsets].astype(np.int64) for side in ("debit_account", "credit_account"))
    return np.column_stack((found, *sides))
