"""Reads the whole chain of raw transfers that the fraud check held, given any one member and its stored batch."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from node.ledger.records import OutcomeFlag, Records, TransferFlag, reference_of
from node.storage.batch_codec import OpenBatch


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
