"""An in-memory index of recent payments, which spares the duplicate check a scan of the payer's history."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger.history import AppliedBatch, Int64s
from node.ledger.records import reference_of
from node.ledger.tiers import NS
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore

SLOT_BITS = 21  # The table takes 36 MiB. Five minutes of 4,000 payments a second give a false hit to 11 % of new keys.
CATCH_UP_ENTRIES_MAX, CATCH_UP_BYTES_MAX = 128, 4 << 20  # For each look-up, which blocks the event loop.
_WORD = (1 << 64) - 1
_MIX = 0x9E37_79B9_7F4A_7C15


def _slot_and_tag(payer: Any, payee: Any, amount_minor: Any) -> tuple[Any, Any]:
    """Hash integers or uint64 arrays to a slot and a tag, which is 16 more bits that tell a slot's keys apart.

    The shift makes the hash non-linear. With a linear hash, payments of consecutive accounts collide in long bursts.
    """
    linear = ((payer * _MIX + payee) * _MIX + amount_minor) * _MIX & _WORD
    mixed = (linear ^ linear >> 32) * _MIX & _WORD
    return mixed >> (64 - SLOT_BITS), mixed >> (48 - SLOT_BITS) & 0xFFFF


class RecentKeys:
    """A fixed-size hash table of when each key was last paid. A key is a payer, a payee and an amount.

    A look-up never misses a key, but may give a false hit. A slot holds the tag and time of its newest key, and the
    time of the newest key with another tag. So a false hit needs two recent keys in one slot, or an equal tag.
    """

    def __init__(self) -> None:
        self._tags = np.zeros(1 << SLOT_BITS, np.uint16)
        self._times_s = np.zeros(1 << SLOT_BITS, np.uint32)
        self._displaced_times_s = np.zeros(1 << SLOT_BITS, np.uint32)
        self._references = np.zeros(1 << SLOT_BITS, np.int64)

    def add(self, keys: Int64s, references: Int64s, time_s: int) -> None:
        """Add the rows of `keys`, oldest first. `time_s` must not decrease between calls."""
        slots, tags = _slot_and_tag(*keys.view(np.uint64).T)
        taken = slots[self._tags[slots] != tags]
        self._displaced_times_s[taken] = self._times_s[taken]
        # If rows share a slot, numpy keeps the last one, which is the newest. It displaces the others.
        self._tags[slots], self._times_s[slots], self._references[slots] = tags, time_s, references
        self._displaced_times_s[slots[self._tags[slots] != tags]] = time_s

    def newest(self, payer: int, payee: int, amount_minor: int, since_s: int) -> int:
        """Return 0 if the key was certainly not paid since `since_s`, or else the newest reference in its slot."""
        slot, tag = _slot_and_tag(payer, payee, amount_minor)
        times_s = self._times_s if self._tags.item(slot) == tag else self._displaced_times_s
        return int(self._references[slot]) if times_s.item(slot) >= since_s else 0

    def lacks(self, keys: Int64s, since_s: int) -> npt.NDArray[np.bool_]:
        """Return for each row whether its key was certainly not paid since `since_s`."""
        slots, tags = _slot_and_tag(*keys.view(np.uint64).T)
        times_s = np.where(self._tags[slots] == tags, self._times_s[slots], self._displaced_times_s[slots])
        is_old: npt.NDArray[np.bool_] = times_s < since_s
        return is_old


class RepeatIndex:
    """Finds the newest payment by payer, payee and amount, for use on one thread.

    It fills itself from the log on demand, so a new leader needs nothing from the old one.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._keys = store, RecentKeys()
        self._next_position = 0
        self._from_ns = self._until_ns = 0  # The index holds all payments between these times.

    def newest(self, payer: int, payee: int, amount_minor: int, since_ns: int) -> int | None:
        """Return 0 if there was certainly no such payment since `since_ns`, or None if that is unknown.

        Otherwise return the reference of the first leg of the newest such payment, or of a later one in the same slot.
        """
        if not self._catch_up(since_ns):
            return None
        reference = self._keys.newest(payer, payee, amount_minor, since_ns // NS)
        return reference if reference or self._from_ns <= since_ns else None

    def lacks(self, keys: Int64s, since_ns: int) -> npt.NDArray[np.bool_]:
        if not self._catch_up(since_ns) or self._from_ns > since_ns:
            return np.zeros(len(keys), np.bool_)
        return self._keys.lacks(keys, since_ns // NS)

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
            columns = [payments[name] for name in ("payer_account", "payee_account", "amount_minor")]
            keys = np.stack(columns, axis=1, dtype=np.int64)[made]
            references = reference_of(batch.position, 0) + payments["first_transfer"][made].astype(np.int64)
            self._keys.add(keys, references, batch.timestamp_ns // NS)
