"""Finds payments with reserved money for the leader's background jobs, without scanning all reservations each time.

A new leader reads the open reservations once, and from then on only the newly applied log entries.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

import numpy as np
from msgspec import Struct

from node.ledger.records import OFFSET_BITS, PAYMENT, TRANSFER, Records
from node.service.payments import waits
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.selections import ranges

ENTRIES_IN_READ_MAX = 1_000
OLDER_PAYMENTS_MAX = 5_000  # A read of earlier reservations ends with the entry that reaches this many.
READ_BYTES_MAX = 8 << 20
_PACKED = np.dtype((np.void, PAYMENT.itemsize))


class Reserved(Struct, frozen=True, gc=False):
    """A payment whose money was reserved. The reservation may have ended since.

    Its records stay packed, because NumPy is slow for a single record.
    """

    reference: int  # The log reference of its first leg.
    timestamp_ns: int
    packed_record: bytes
    payment_reference: int
    packed_legs: bytes

    @property
    def record(self) -> Any:
        return np.frombuffer(self.packed_record, PAYMENT)[0]

    @property
    def has_wait(self) -> bool:
        return bool(np.frombuffer(self.packed_legs, TRANSFER)["reference"].item(0) >> 32 == waits.MARK)

    @property
    def payment_id(self) -> int:
        return int.from_bytes(self.packed_record[:16], "little")


class LogFollower:
    def __init__(
        self, store: LedgerStore, codes: Sequence[int], wanted: Callable[[Records], Any], *, timed: bool | None = None,
        on_commands: Callable[[bytes], None] | None = None,
    ) -> None:  # fmt: skip
        """`codes` and `timed` select first legs, as in `waiting_references`, and `wanted` masks payment records.

        `on_commands` receives the commands of each newly applied entry.
        """
        self._store, self._wanted, self._on_commands = store, wanted, on_commands
        self._codes, self._timed = codes, timed
        self._read_to = -1  # The last position read, or -1 before the first read as leader.
        self._older: list[int] = []  # Earlier positions with open reservations that are still to be read.
        self._waiting: Collection[int] = ()  # The references of those reservations.

    @property
    def has_older(self) -> bool:
        """Whether some reservations from before this node became the leader are still to be returned."""
        return bool(self._older)

    def forget(self) -> None:
        """Reset the follower. Call this when the node is not the leader."""
        self._read_to, self._older, self._waiting = -1, [], ()

    async def poll(self) -> list[Reserved]:
        """Return all newly reserved payments, and the next part of those from before this node became the leader."""
        if self._read_to < 0:
            await self._begin()
        found, read = list[Reserved](), 0
        for position in self._older[:ENTRIES_IN_READ_MAX]:
            for opened in self._opened(position, position):
                found += (one for one in self._reserved(opened) if one.reference in self._waiting)
            read += 1
            if len(found) >= OLDER_PAYMENTS_MAX:
                break
        del self._older[:read]
        if not self._older:
            self._waiting = ()
        last = self._store.applied_position
        while self._read_to < last:
            for opened in self._opened(self._read_to + 1, last):
                found += self._reserved(opened)
                if self._on_commands is not None and opened.entry.commands_view:
                    self._on_commands(opened.entry.commands)
        return found

    async def _begin(self) -> None:
        read_to = self._store.applied_position

        def find() -> tuple[list[int], Collection[int]]:
            waiting = frozenset(self._store.waiting_references(self._codes, timed=self._timed))
            return sorted({one >> OFFSET_BITS for one in waiting if one >> OFFSET_BITS <= read_to}), waiting

        self._older, self._waiting = await asyncio.to_thread(find)
        self._read_to = read_to

    def _opened(self, first: int, last: int) -> Iterator[OpenBatch]:
        for batch in self._store.export(first, min(last, first + ENTRIES_IN_READ_MAX - 1), READ_BYTES_MAX):
            self._read_to = max(self._read_to, batch.position)
            if batch.entry:  # A new leader's no-op entry is empty.
                yield open_batch(batch)

    def _reserved(self, opened: OpenBatch) -> Iterator[Reserved]:
        payments, batch = opened.entry.payments, opened.batch
        if not len(payments):
            return
        offsets, base = self._wanted(payments).nonzero()[0], batch.position << OFFSET_BITS
        if not len(offsets):
            return
        records, end = payments.take(offsets), 0
        firsts, counts = records["first_transfer"].astype(np.int64), records["legs"].astype(np.int64)
        legs, packed = opened.entry.transfers.take(ranges(firsts, counts)).tobytes(), records.view(_PACKED).tolist()
        for offset, record, leg, count in zip(offsets.tolist(), packed, firsts.tolist(), counts.tolist(), strict=True):
            start, end = end, end + count * TRANSFER.itemsize
            if count and not batch.outcomes.item(leg, 0) & 0xFFFFFFFF:  # Neither refused nor a retry.
                yield Reserved(base | leg, batch.timestamp_ns, record, base | offset, legs[start:end])
