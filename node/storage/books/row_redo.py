"""Rows as of the last checkpoint: the stored chunks, and what the history did since each of them was written."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from node.ledger import ruleset, tiers
from node.ledger.history import BrokenHistoryError, Document, Remembered, Reservation
from node.ledger.redo import Redo
from node.ledger.rows import Rows
from node.ledger.tiers import Tiers, parse_tiers
from node.payments.pin_tries import apply_verdicts
from node.storage.books import row_chunks
from node.storage.books.batch_codec import decode_batch
from node.storage.books.ledger_db import Snapshot
from node.storage.books.row_shelf import ChunkShelf


class _StoredPast:
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        versions = [*snapshot.document_versions(tiers.KIND, tiers.KEY)]
        versions += snapshot.document_versions(ruleset.KIND, ruleset.KEY)
        self._versions: Iterator[Document] = iter(sorted(versions, key=lambda document: document.position))
        self._next = next(self._versions, None)
        self._tiers = Tiers()

    def reservation(self, reference: int) -> Reservation:
        found = self._snapshot.reservation(reference)
        if found is None:
            raise BrokenHistoryError(f"pending transfer {reference:#x} has ended, but what it had reserved is missing")
        return found

    def remembered(self, request_id: bytes) -> Remembered | None:
        return self._snapshot.remembered(request_id)

    def tiers_at(self, position: int) -> Tiers:
        while self._next is not None and self._next.position <= position:
            if self._next.kind == ruleset.KIND:
                self._tiers = Tiers(self._tiers.by_number, ruleset.parse_version(self._next.body))
            else:
                self._tiers = parse_tiers(self._next.body, self._tiers)
            self._next = next(self._versions, None)
        return self._tiers


def load_rows(snapshot: Snapshot, shelf: ChunkShelf, rows: Rows) -> None:
    """Fill an empty table, whose shelf this is. Every chunk is read once, for its checksum and its heads; only rows
    that the history has changed since stay in memory. Raises BrokenHistoryError or DamagedDataError."""
    positions = []
    for chunk, body in row_chunks.checked_chunks(snapshot.items("rows")):
        rows.add_shelved(shelf.note(chunk, body), chunk * shelf.chunk_rows)
        positions.append(row_chunks.position_of(body))
    state, first = snapshot.state(), snapshot.rows_position() + 1
    if rows.accounts_total != state.accounts_total:
        raise BrokenHistoryError(f"{rows.accounts_total} account rows are stored, {state.accounts_total} should be")
    if first <= state.position:
        redo = Redo(rows, np.array(positions, dtype=np.int64), shelf.chunk_rows, _StoredPast(snapshot), apply_verdicts)
        for _, value in snapshot.batches(first):
            redo.take(decode_batch(value))
