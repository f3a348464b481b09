"""Reads a pending transfer's purpose from its stored batch, and the whole chain that the fraud check held.

Only the service that reserved a pending transfer may end it.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from node.ledger.history import Int64s
from node.ledger.records import OutcomeFlag, Records, TransferFlag, reference_of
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


@dataclass(frozen=True, slots=True)
class HeldChain:
    records: Records  # TRANSFER records, as the leader wrote them
    position: int
    first_offset: int  # the offset of the chain's first member
    timestamp_ns: int
    model_version: int
    thresholds_version: int

    @property
    def ids(self) -> list[int]:
        lows, highs = self.records["id_lo"].tolist(), self.records["id_hi"].tolist()
        return [high << 64 | low for low, high in zip(lows, highs, strict=True)]

    @property
    def total_minor(self) -> int:
        return int(self.records["amount_minor"].sum())

    @property
    def first_reference(self) -> int:
        return reference_of(self.position, self.first_offset)


def held_chain_in(opened: OpenBatch, offset: int) -> HeldChain | None:
    """Return the held chain that contains the transfer at `offset`, or None if that transfer was not held."""
    if not int(opened.outcome_records()["flags"][offset]) & OutcomeFlag.HELD:
        return None
    transfers = opened.entry.transfers
    ends = np.flatnonzero(transfers["flags"] & TransferFlag.LINKED == 0)
    at = int(np.searchsorted(ends, offset))
    first, last = int(ends[at - 1]) + 1 if at else 0, int(ends[at])
    batch, entry = opened.batch, opened.entry
    return HeldChain(
        transfers[first : last + 1].copy(), batch.position, first, batch.timestamp_ns, entry.model_version,
        entry.thresholds_version,
    )  # fmt: skip
