"""Loads the state of the last checkpoint: it reads the stored chunks of rows, and replays later history onto each."""

from __future__ import annotations

import numpy as np

from node.ledger import ruleset, tiers
from node.ledger.documents import tiers_after
from node.ledger.history import BrokenHistoryError, Reservation, StoredCommand
from node.ledger.layout import ACTIVE, P_STATE
from node.ledger.redo import Redo
from node.ledger.rows import Rows
from node.ledger.state import LedgerState
from node.ledger.tiers import Tiers
from node.payments.pin_kernels import apply_verdicts
from node.storage.batch_codec import decode_batch
from node.storage.books import row_chunks
from node.storage.books.ledger_snapshot import Snapshot
from node.storage.books.row_store import ChunkRowStore


class _SnapshotResults:
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot

    def reservation(self, reference: int) -> Reservation:
        found = self._snapshot.reservation(reference)
        if found is None:
            raise BrokenHistoryError(f"pending transfer {reference:#x} has ended, but what it had reserved is missing")
        return found

    def remembered(self, request_id: bytes) -> StoredCommand | None:
        return self._snapshot.remembered(request_id)


def _tiers_at(snapshot: Snapshot, position: int) -> Tiers:
    """Return the tiers and rules in force after this position. Raise UnknownRulesError if the rules are too new."""
    in_force = Tiers()
    for kind, key in ((ruleset.KIND, ruleset.KEY), (tiers.KIND, tiers.KEY)):
        if (found := snapshot.document_before(kind, key, position + 1)) is not None:
            in_force = tiers_after(kind, key, found.body, in_force)
    return in_force


def load_state(snapshot: Snapshot, row_store: ChunkRowStore) -> LedgerState:
    """Return the state of the last checkpoint. Raise BrokenHistoryError if it does not match the stored digest."""
    durable, state = snapshot.state(), LedgerState(apply_verdicts, row_store)
    state.tiers = _tiers_at(snapshot, durable.position)
    load_rows(snapshot, row_store, state.rows)
    state.position, state.timestamp_ns = durable.position, durable.timestamp_ns
    state.chain_hash, state.commands_hash = durable.chain_hash, durable.commands_hash
    for reference, keys, fields in snapshot.pending():
        if fields[P_STATE] != ACTIVE:
            raise BrokenHistoryError(f"pending transfer {reference:#x} is stored, but is not active")
        state.pending.add(keys, fields)
    if snapshot.state_digest() not in (None, state.state_hash()):
        raise BrokenHistoryError(f"the stored state does not match the digest of checkpoint {durable.position}")
    return state


def load_rows(snapshot: Snapshot, row_store: ChunkRowStore, rows: Rows) -> None:
    """Load the stored rows into an empty table that uses `row_store`, and replay later history onto them.

    Every chunk is read once, to verify its checksum and build its heads. Only the rows that the replay changes stay in
    memory. Raise BrokenHistoryError or DamagedDataError if the data is corrupt.
    """
    positions = []
    for chunk, body in row_chunks.checked_chunks(snapshot.items("rows")):
        rows.add_stored(row_store.note(chunk, body), chunk * row_store.chunk_rows)
        positions.append(row_chunks.position_of(body))
    state, first = snapshot.state(), snapshot.rows_position() + 1
    if rows.accounts_total != state.accounts_total:
        raise BrokenHistoryError(f"{rows.accounts_total} account rows are stored instead of {state.accounts_total}")
    if first <= state.position:
        known, in_force = np.array(positions, dtype=np.int64), _tiers_at(snapshot, first - 1)
        redo = Redo(rows, known, row_store.chunk_rows, in_force, _SnapshotResults(snapshot), apply_verdicts)
        for _, value in snapshot.batches(first):
            redo.take(decode_batch(value))
