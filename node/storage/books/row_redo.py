"""Rows as of the last checkpoint: the stored chunks, and what the history did since each of them was written."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from node.ledger import ruleset, tiers
from node.ledger.history import BrokenHistoryError, Document, Int64s, Remembered, Reservation
from node.ledger.redo import Redo
from node.ledger.tiers import Tiers, parse_tiers
from node.payments.pin_tries import apply_verdicts
from node.storage.books import row_chunks
from node.storage.books.batch_codec import decode_batch
from node.storage.books.ledger_db import Snapshot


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


def load_rows(snapshot: Snapshot, columns: Int64s, marks: Any) -> int:
    """Fill `columns` and mark what the stored chunks lack; returns how many accounts are stored. Raises
    BrokenHistoryError or DamagedDataError."""
    known: Int64s = np.zeros(row_chunks.chunks_of(len(columns)), dtype=np.int64)
    accounts = snapshot.load_chunks(columns, known)
    state, first = snapshot.state(), snapshot.rows_position() + 1
    redo = Redo(columns, marks, known, row_chunks.CHUNK_ROWS, accounts, _StoredPast(snapshot), apply_verdicts)
    if accounts == state.accounts_total and first <= state.position:
        for _, value in snapshot.batches(first):
            redo.take(decode_batch(value))
    return accounts
