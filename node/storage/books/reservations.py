"""What a pending transfer reserves money for, out of its stored batch: whoever made it may end it, and nobody else."""

from __future__ import annotations

import numpy as np

from node.ledger.history import Int64s
from node.ledger.records import OutcomeFlag, TransferFlag
from node.ledger.statuses import PaymentStatus
from node.storage.batch_codec import OpenBatch

NOBODY = -1  # of the platform: a client's own reservation, or no reservation at all
_HELD_FOR_REVIEW = int(PaymentStatus.HELD_FOR_REVIEW)


def reserved_for_in(opened: OpenBatch, offsets: Int64s) -> Int64s:
    """The PaymentStatus of the payment that each of these transfers is a leg of, HELD_FOR_REVIEW also of raw ones that
    the fraud check held; NOBODY = it reserves nothing for the platform."""
    entry, found = opened.entry, np.full(len(offsets), NOBODY, dtype=np.int64)
    if entry.scored:
        found[opened.outcome_records()["flags"][offsets] & OutcomeFlag.HELD != 0] = _HELD_FOR_REVIEW
    payments = entry.payments[entry.payments["legs"] > 0]
    if len(payments):  # their legs lie one payment behind the other
        payment = np.searchsorted(payments["first_transfer"], offsets, side="right") - 1
        legs = payments[payment]
        is_leg = (payment >= 0) & (offsets < legs["first_transfer"].astype(np.int64) + legs["legs"])
        is_leg &= entry.transfers["flags"][offsets] & TransferFlag.PENDING != 0
        found[is_leg] = legs["status"][is_leg]
    return found
