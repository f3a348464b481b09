"""Spares nearly every quote a walk through its payer's history: a hash table of fixed size, by payer, payee and amount,
of the newest payment in each slot. It is filled from the log when it is asked, so a new leader needs nothing from the
old one. What it does not know for sure, the history says."""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.history import AppliedBatch
from node.ledger.records import reference_of
from node.ledger.tiers import NS
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore

SLOT_BITS = 21  # 24 MB; at 2,000 payments a second, five minutes fill a quarter
CATCH_UP_ENTRIES_MAX, CATCH_UP_BYTES_MAX = 128, 4 << 20  # at one question, for the event loop waits
_WORD = (1 << 64) - 1
_MIX = 0x9E37_79B9_7F4A_7C15


def _slot(payer: Any, payee: Any, amount_minor: Any) -> Any:
    """Of numbers, or of arrays of uint64."""
    return (((payer * _MIX + payee) * _MIX + amount_minor) * _MIX & _WORD) >> (64 - SLOT_BITS)


class RepeatIndex:
    """For one thread."""

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._seconds = np.zeros(1 << SLOT_BITS, np.uint32)
        self._references = np.zeros(1 << SLOT_BITS, np.int64)
        self._next_position = 0
        self._from_ns = self._until_ns = 0  # all payments of this time are in it

    def newest(self, payer: int, payee: int, amount_minor: int, since_ns: int) -> int | None:
        """0 = surely no such payment was made since then; None = not known. Else the reference of a payment's first
        leg: the newest such one, or a later one that shares its slot."""
        if not self._catch_up(since_ns):
            return None
        slot = _slot(payer, payee, amount_minor)
        if self._seconds.item(slot) >= since_ns // NS:
            return int(self._references[slot])
        return 0 if self._from_ns <= since_ns else None

    def _catch_up(self, since_ns: int) -> bool:
        applied = self._store.applied_position
        if self._next_position > applied:
            return True
        is_far_behind = applied - self._next_position >= CATCH_UP_ENTRIES_MAX and self._until_ns < since_ns
        if is_far_behind or not self._next_position:
            self._next_position, self._from_ns = self._store.position_at(since_ns), since_ns
        last = min(applied, self._store.stored_from(self._next_position) + CATCH_UP_ENTRIES_MAX - 1)
        for batch in self._store.export(self._next_position, last, CATCH_UP_BYTES_MAX):
            if batch.entry:
                self._add(batch)
            self._next_position, self._until_ns = batch.position + 1, batch.timestamp_ns
        return self._next_position > applied

    def _add(self, batch: AppliedBatch) -> None:
        payments = open_batch(batch).entry.payments
        made = payments["legs"].nonzero()[0]
        if len(made):
            amounts = payments["amount_minor"].view(np.uint64)
            slots = _slot(payments["payer_account"], payments["payee_account"], amounts)[made]
            offsets = payments["first_transfer"][made].astype(np.int64)
            self._seconds[slots] = batch.timestamp_ns // NS
            self._references[slots] = reference_of(batch.position, 0) + offsets
