"""Loads the ledger's state at start-up, and rebuilds the state from the history if the stored one is wrong.

Account rows and the table of pending transfers are derived from the history. A lost write or a fault in the redo can
therefore be repaired without another node, at the cost of one full replay.
"""

from __future__ import annotations

import logging

from node.ledger.history import BrokenHistoryError
from node.ledger.pending_kernels import R_REF, RECORD_WORDS
from node.ledger.ruleset import UnknownRulesError
from node.ledger.state import LedgerState
from node.storage.archive.catalog import ArchiveError
from node.storage.books import row_chunks
from node.storage.books.ledger_db import LedgerDb
from node.storage.books.row_chunks import RowBound
from node.storage.books.row_redo import load_state
from node.storage.books.row_store import REBUILD_MARK
from node.storage.books.verify import state_from_history
from node.storage.damage import STORAGE_FAILURES
from node.storage.disk.files import sync_path

CHUNKS_PER_TRANSACTION = 512  # 32 MiB: later transactions reuse the pages that earlier ones freed
_NOT_REPAIRABLE = (*STORAGE_FAILURES, ArchiveError, UnknownRulesError, MemoryError, OSError)
_log = logging.getLogger("kibubu.storage")


def recovered_state(db: LedgerDb, bound: RowBound) -> LedgerState:
    """Return the state of the last checkpoint, rebuilding it if necessary.

    Raise BrokenHistoryError if the history itself is inconsistent.
    """
    mark = db.folder / REBUILD_MARK
    if mark.exists():
        reason = mark.read_text(encoding="utf-8", errors="replace").strip() or f"{mark} exists"
    else:
        try:
            return _load(db)
        except _NOT_REPAIRABLE:
            raise
        except Exception as error:
            reason = f"{type(error).__name__}: {error}"
    _log.error("rebuilding the account rows from the history, which takes as long as `kibubu verify`: %s", reason)
    _store(db, _replayed(db, bound, reason))
    state = _load(db)
    mark.unlink(missing_ok=True)
    sync_path(db.folder)
    db.row_store.stale = None
    _log.warning("rebuilt the rows of %d accounts at position %d", state.accounts_total, state.position)
    return state


def pending_items(state: LedgerState, first_reference: int = 0) -> dict[int, bytes]:
    """Return the stored form of each active pending transfer from `first_reference` on, by reference."""
    records = state.pending.records_from(first_reference)
    values = records.view(f"V{8 * RECORD_WORDS}").ravel().tolist()
    return dict(zip(records[:, R_REF].tolist(), values, strict=True))


def _load(db: LedgerDb) -> LedgerState:
    with db.snapshot() as snapshot:
        return load_state(snapshot, db.row_store)


def _replayed(db: LedgerDb, bound: RowBound, reason: str) -> LedgerState:
    try:
        with db.snapshot() as snapshot:
            return state_from_history(snapshot, db.folder, bound)
    except _NOT_REPAIRABLE:
        raise
    except Exception as error:
        raise BrokenHistoryError(f"{reason}; the rows cannot be rebuilt from the history: {error}") from error


def _store(db: LedgerDb, state: LedgerState) -> None:
    """Store a rebuilt state in several transactions.

    Each chunk records its own position, so the next start can continue after a crash between two of them.
    """
    step = CHUNKS_PER_TRANSACTION * row_chunks.CHUNK_ROWS
    for first in range(0, state.accounts_total + 1, step) if state.accounts_total else ():
        rows = state.columns[first : first + step]
        db.replace_chunks(row_chunks.chunk_values(rows, state.position, first // row_chunks.CHUNK_ROWS))
    db.finish_rebuild(state.position, pending_items(state), state.state_hash())
