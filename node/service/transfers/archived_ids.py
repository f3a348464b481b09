"""Handles raw transfers whose own ID, or whose pending transfer's ID, is in the archive.

To apply one, every node must pause its log and read an archive file, and a node that cannot read it must stop. The
leader therefore checks the files first, in a thread, and proposes such a call in parts, so that other callers are
served in between.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from typing import NamedTuple

import numpy as np

from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, TRANSFER, TRANSFER_WORDS, Records, TransferFlag
from node.service.limits import ARCHIVED_ENTRIES_MAX
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.storage.books.ledger_store import LedgerStore

_ENDS = int(TransferFlag.POST | TransferFlag.VOID)


class TransferGroup(NamedTuple):
    """Packed transfers that are submitted together, with the archived entries that they refer to."""

    packed: bytes
    positions: set[int]  # the archived log entries that it refers to


class ArchivedIds:
    def __init__(self, store: LedgerStore, create: Callable[[bytes], Awaitable[Records]]) -> None:
        self._store, self._create = store, create
        self._turn = asyncio.Lock()  # Parts of several callers must not share an entry.

    def parts_of(self, packed: bytes) -> list[TransferGroup]:
        """Split the transfers into parts that refer to few archived entries. Return [] if none refers to the archive.

        Raises InvalidRequestError if one linked chain refers to too many.
        """
        if not self._store.database.archived_position:
            return []
        transfers = np.frombuffer(packed, TRANSFER)
        positions = np.zeros((len(transfers), 2), np.int64)
        positions[:, 0] = self._positions(transfers, "id")
        if (is_end := transfers["flags"] & _ENDS != 0).any():
            positions[is_end, 1] = self._positions(transfers[is_end], "pending_id")
        return list(_cut(transfers, positions.tolist())) if positions.any() else []

    async def create(self, parts: list[TransferGroup]) -> Records:
        """Check and submit the parts one by one, and return all replies. Raises ArchiveError or a ServiceError."""
        replies: list[Records] = []
        try:
            for part in parts:
                async with self._turn:
                    await asyncio.to_thread(self._store.database.check_archived, part.positions)
                    replies.append(await self._create(part.packed))
        except NotAppliedError as error:
            if replies:
                raise UnknownOutcomeError("only some of the transfers were applied; retry with the same IDs") from error
            raise
        return np.concatenate(replies, dtype=replies[0].dtype)

    def _positions(self, transfers: Records, field: str) -> Int64s:
        """Return the archived log position of each ID, or 0 for an ID that is not in the archive."""
        words, references = np.zeros((len(transfers), TRANSFER_WORDS), np.int64), np.zeros(len(transfers), np.int64)
        words[:, 0], words[:, 1] = transfers[f"{field}_lo"], transfers[f"{field}_hi"]
        self._store.database.find_ids(words, references)
        positions = references >> OFFSET_BITS
        return np.where(positions <= self._store.database.archived_position, positions, 0)


def _cut(transfers: Records, positions: list[list[int]]) -> Iterator[TransferGroup]:
    """Split the transfers into parts, without splitting a linked chain."""
    chain_ends = [*(np.flatnonzero(transfers["flags"][:-1] & TransferFlag.LINKED == 0) + 1).tolist(), len(transfers)]
    first, of_part = 0, set[int]()
    for begin, end in zip([0, *chain_ends], chain_ends, strict=False):
        of_chain = {position for pair in positions[begin:end] for position in pair if position}
        if len(of_chain) > ARCHIVED_ENTRIES_MAX:
            raise InvalidRequestError(
                f"transfers: a linked chain may refer to IDs in at most {ARCHIVED_ENTRIES_MAX} archived "
                f"entries, but the chain at index {begin} refers to {len(of_chain)}"
            )
        if len(of_part | of_chain) > ARCHIVED_ENTRIES_MAX:
            yield TransferGroup(transfers[first:begin].tobytes(), of_part)
            first, of_part = begin, set()
        of_part |= of_chain
    yield TransferGroup(transfers[first:].tobytes(), of_part)
