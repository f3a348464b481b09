"""Verifies the ledger by replaying its whole stored history through the kernel.

The replayed outcomes, hash chain and account rows are compared with the stored ones. The outcomes are also added up
independently of the kernel. Memory use depends on the number of accounts, not on the length of the history (see
replayed_history.py).

The replay builds a second account table beside the node's own, and can spill that table to a temporary file. The file
is on the ledger's disk. It is used only if the ledger has more accounts than the row limit and the host has no memory
to spare. It is slow: if transfers touch all accounts, the whole file is rewritten each time the pool fills.
"""

from __future__ import annotations

import logging
import mmap
import os
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn

import numpy as np

from node.ledger.columns import COLUMN_COUNT, Column
from node.ledger.history import AppliedBatch, BrokenHistoryError, Int64s
from node.ledger.pending_kernels import R_REF
from node.ledger.row_kernels import ROW_BYTES
from node.ledger.rows import ROWS_MAX, RowReader, Rows
from node.ledger.state import LedgerState
from node.payments.pin_kernels import apply_verdicts
from node.storage.books import closings
from node.storage.books.closings import POSTING_AMOUNT, POSTING_CREDIT, POSTING_DEBIT, postings_of
from node.storage.books.ledger_snapshot import DurableState, Snapshot
from node.storage.books.long_readers import ReaderCancelledError
from node.storage.books.replayed_history import LOOKED_UP, ReplayedHistory, windows_of
from node.storage.books.row_chunks import RowBound, rows_in
from node.storage.books.row_redo import load_rows
from node.storage.books.row_store import ChunkRowStore, MappedRowStore
from node.storage.books.row_sums import SUM_CREDITS, SUM_DEBITS, SUM_LEDGER, RowScan
from node.storage.disk.host import free_bytes

FREE_TIMES = 2  # this many times the file's size must be free, because the node needs space too
SPARE_TIMES = 3  # this many times the table's size must be spare to stay in memory; three nodes may share a host
_PIECE_ROWS = 1 << 14
_log = logging.getLogger("kibubu.verify")

PROBLEMS_MAX = 20
ROWS_AT_ONCE = 4_096  # the node's other threads wait while this many rows are copied


class _ScratchRowStore(MappedRowStore):
    def __init__(self, memory: mmap.mmap) -> None:
        self._table: Int64s = np.frombuffer(memory, np.int64).reshape(-1, COLUMN_COUNT)
        self.chunk_rows, self.addresses = ROWS_MAX, np.array([self._table.ctypes.data], dtype=np.int64)

    def take_all(self, rows: Rows) -> None:
        """Move all rows from the pool to the file, in file order."""
        for piece in np.flatnonzero(rows.changed_by_chunk(_PIECE_ROWS)).reshape(-1, 1):
            numbers, changed = rows.take_changed(piece, _PIECE_ROWS)
            self._table[numbers] = changed
        rows.drop_stored()

    def complain(self, number: int) -> NoReturn:
        raise BrokenHistoryError(f"the row of account {number} was corrupted in the temporary file of this check")


class Spill:
    """The limit of `held_max` rows on the pool of a new table that will grow to `accounts` rows."""

    def __init__(self, rows: Rows, folder: Path, accounts: int, held_max: int, spare_bytes: int) -> None:
        self._rows, self._held_max = rows, held_max
        is_needed = accounts > held_max and SPARE_TIMES * accounts * ROW_BYTES > spare_bytes
        self._row_store = _row_store_in(folder, accounts) if is_needed else None
        if self._row_store is not None:
            rows.row_store = self._row_store

    def keep_bound(self) -> None:
        if self._row_store is not None and self._rows.held > self._held_max:
            self._row_store.take_all(self._rows)

    def finish(self) -> None:
        """Spill the remaining rows and release the pool's memory, once no more rows will change."""
        if self._row_store is not None:
            self._row_store.take_all(self._rows)
            self._rows.drop_stored()


def _row_store_in(folder: Path, accounts: int) -> _ScratchRowStore | None:
    """Create the temporary row store, or return None if the disk has too little space.

    Its blocks are allocated now, because a failed write to a mapped file would crash the process.
    """
    size = (accounts + 1) * ROW_BYTES
    try:
        if free_bytes(folder) >= FREE_TIMES * size:
            with tempfile.TemporaryFile(dir=folder) as file:
                os.posix_fallocate(file.fileno(), 0, size)
                return _ScratchRowStore(mmap.mmap(file.fileno(), size))
        reason = "too little disk space is free"
    except OSError as error:
        reason = str(error)
    _log.warning(
        "could not create a temporary file of %d bytes in %s (%s), so the check holds all rows in memory",
        size,
        folder,
        reason,
    )
    return None


@dataclass(slots=True)
class VerifyReport:
    position: int = 0
    batches: int = 0
    transfers: int = 0
    accounts: int = 0
    problems: list[str] = field(default_factory=list)
    chain_hash: bytes = b""
    state_hash: bytes = b""

    @property
    def ok(self) -> bool:
        return not self.problems

    def problem(self, text: str) -> None:
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(text)


def verify_history(
    snapshot: Snapshot, is_unwanted: Callable[[], bool], folder: Path, bound: RowBound, spare_bytes: int
) -> VerifyReport:
    """Verify one snapshot while the node keeps writing, and return the report.

    If `is_unwanted()` becomes true, the report is incomplete. Rows beyond `bound` go into a temporary file in `folder`,
    unless there is memory to spare.
    """
    report, state = VerifyReport(), LedgerState(apply_verdicts)
    days = _Days(report, snapshot, state)
    try:
        spill = _spill(snapshot, state, folder, bound, spare_bytes)
        history, sums = _replay(report, snapshot, state, days.before, spill, is_unwanted)
        if not report.problems:
            _compare_rows(report, snapshot, state, sums, is_unwanted)
            _compare_pending(report, snapshot, state)
            _compare_indexes(report, snapshot, history)
            days.compare_total()
        if not report.problems and snapshot.state_digest() not in (None, state.state_hash()):
            report.problem("the state digest of the checkpoint does not match the history")
    except ReaderCancelledError:
        raise
    except Exception as error:
        # A flipped bit can cause any exception, which is reported as a problem.
        report.problem(f"after position {state.position}: {type(error).__name__}: {error}")
    report.position, report.accounts = state.position, state.accounts_total
    report.chain_hash, report.state_hash = state.chain_hash, state.state_hash()
    return report


def state_from_history(snapshot: Snapshot, folder: Path, bound: RowBound) -> LedgerState:
    """Return the state that replaying the whole history gives, without reading stored rows or pending transfers.

    Raise BrokenHistoryError if the replay does not reproduce the stored outcomes, hashes and indexes.
    """
    report, state = VerifyReport(), LedgerState(apply_verdicts)
    spill = _spill(snapshot, state, folder, bound, 0)
    history, _ = _replay(report, snapshot, state, lambda _: None, spill, lambda: False)
    if report.ok:
        _compare_indexes(report, snapshot, history)
    if not report.ok:
        raise BrokenHistoryError(report.problems[0])
    return state


def _spill(snapshot: Snapshot, state: LedgerState, folder: Path, bound: RowBound, spare_bytes: int) -> Spill:
    accounts = snapshot.state().accounts_total
    return Spill(state.rows, folder, accounts, bound.most(accounts), spare_bytes)


def _replay(
    report: VerifyReport,
    snapshot: Snapshot,
    state: LedgerState,
    before_batch: Callable[[AppliedBatch], None],
    spill: Spill,
    is_unwanted: Callable[[], bool],
) -> tuple[ReplayedHistory, Int64s]:
    """Apply every batch to an empty state. Return the history, and each account's sums of debits and credits."""
    history, durable = ReplayedHistory(snapshot, state, report.problem), snapshot.state()
    sums: Int64s = np.zeros((durable.accounts_total + 1, 2), dtype=np.int64)
    for stored in _batches(report, snapshot, history):
        if is_unwanted():
            break
        before_batch(stored)
        again = state.apply(stored.position, stored.entry, history, history.memtable)
        history.applied(again)
        spill.keep_bound()
        _compare(report, stored, again)
        _add_up(history, stored, sums)
        report.batches += 1
        report.transfers += len(stored.outcomes)
    spill.finish()
    _compare_ends(report, state, durable)
    return history, sums


def _batches(report: VerifyReport, snapshot: Snapshot, history: ReplayedHistory) -> Iterator[AppliedBatch]:
    for window in windows_of(snapshot, report.problem):
        history.begin(window)
        yield from window
        history.settle()


class _Days:
    """The check that every stored daily closing matches the replayed rows at the end of that day, byte for byte."""

    def __init__(self, report: VerifyReport, snapshot: Snapshot, state: LedgerState) -> None:
        self._report, self._snapshot, self._state = report, snapshot, state
        self._firsts = dict.fromkeys(closings.offsets_s(), 1)
        self._found = 0

    def before(self, stored: AppliedBatch) -> None:
        state = self._state
        for offset_s, day in closings.ended_between(state.timestamp_ns, stored.timestamp_ns) if state.position else ():
            first, self._firsts[offset_s] = self._firsts[offset_s], stored.position
            finish = closings.begin_closing(state.rows, state.accounts_total, offset_s, day, first, state.position)
            self._compare(finish())

    def _compare(self, expected: list[tuple[bytes, bytes]]) -> None:
        if self._snapshot.get(closings.NAME, expected[0][0]) is None:
            return  # not backfilled yet
        for key, value in expected:
            if self._snapshot.get(closings.NAME, key) != value:
                self._report.problem(
                    f"{closings.NAME} {key.hex()}: the stored closing balances do not match the history"
                )
        self._found += len(expected)

    def compare_total(self) -> None:
        total = self._snapshot.count(closings.NAME)
        if total != self._found:
            self._report.problem(f"{closings.NAME}: {total} are stored, but replaying the history gives {self._found}")


def _compare_ends(report: VerifyReport, state: LedgerState, durable: DurableState) -> None:
    totals = (state.position, state.timestamp_ns, state.accounts_total, report.transfers)
    found = DurableState(*totals, state.chain_hash, state.commands_hash)
    for name in ("position", "timestamp_ns", "accounts_total", "transfers_total", "chain_hash", "commands_hash"):
        if getattr(found, name) != getattr(durable, name):
            report.problem(
                f"the history ends with {name} {getattr(found, name)!r}, but the checkpoint has a different value"
            )


def _compare(report: VerifyReport, stored: AppliedBatch, again: AppliedBatch) -> None:
    if not np.array_equal(stored.outcomes, again.outcomes):
        report.problem(f"position {stored.position}: stored outcomes differ from those of replaying the entry")
    if stored.expired != again.expired:
        report.problem(f"position {stored.position}: stored time-outs differ from those of replaying the entry")
    if stored.timestamp_ns != again.timestamp_ns:
        report.problem(f"position {stored.position}: the stored time differs from that of replaying the entry")
    if stored.chain_hash != again.chain_hash:
        report.problem(f"position {stored.position}: the hash chain is broken")


def _add_up(history: ReplayedHistory, stored: AppliedBatch, sums: Int64s) -> None:
    postings = postings_of(stored, history.first_seen)
    np.add.at(sums[:, POSTING_DEBIT], postings[:, POSTING_DEBIT], postings[:, POSTING_AMOUNT])
    np.add.at(sums[:, POSTING_CREDIT], postings[:, POSTING_CREDIT], postings[:, POSTING_AMOUNT])


def _compare_rows(
    report: VerifyReport, snapshot: Snapshot, state: LedgerState, sums: Int64s, is_unwanted: Callable[[], bool]
) -> None:
    row_store = ChunkRowStore(snapshot.chunk)
    stored = Rows(row_store)
    load_rows(snapshot, row_store, stored)
    if (first_chunk := snapshot.chunk(0)) is not None and rows_in(first_chunk)[0].any():
        report.problem("row 0 belongs to no account, but it is not stored as zeros")
    for first in range(0, state.accounts_total + 1, ROWS_AT_ONCE):
        if is_unwanted():
            report.problem(f"the check was stopped at account {first}")
            return
        piece = slice(first, first + ROWS_AT_ONCE)
        again = state.columns[piece]
        for at in np.flatnonzero((RowReader(stored)[piece] != again).any(axis=1)).tolist():
            report.problem(f"account {first + at}: the stored row does not match its history")
        posted = again[:, [Column.DEBITS_POSTED, Column.CREDITS_POSTED]]
        for at in np.flatnonzero((posted != sums[piece]).any(axis=1)).tolist():
            report.problem(f"account {first + at}: its transfers do not add up to its balance")
    by_kind, _ = RowScan(state.rows, state.accounts_total).finish()
    for ledger in np.unique(by_kind[:, SUM_LEDGER]).tolist():
        of_ledger = by_kind[by_kind[:, SUM_LEDGER] == ledger]
        if of_ledger[:, SUM_DEBITS].sum() != of_ledger[:, SUM_CREDITS].sum():
            report.problem(f"ledger {ledger}: debits and credits differ")


def _compare_indexes(report: VerifyReport, snapshot: Snapshot, history: ReplayedHistory) -> None:
    _compare_ids(report, snapshot, "transfers", history.totals["ids"])
    _compare_ids(report, snapshot, "payments", history.totals["payments"])
    _compare_facts(report, snapshot, history)


def _compare_ids(report: VerifyReport, snapshot: Snapshot, index: str, expected: int) -> None:
    """Check that the index has no extra IDs. The replay has already checked that none is missing."""
    total = snapshot.check_ids(index)
    if total != expected:
        report.problem(f"{index}: the ID index has {total} entries, but the history has {expected}")


def _compare_pending(report: VerifyReport, snapshot: Snapshot, state: LedgerState) -> None:
    """Check that the stored pending transfers are exactly those that the replay left active."""
    waiting = {record[R_REF]: tuple(record) for record in state.pending.records_from(0).tolist()}
    stored = {reference: (*words, *fields.tolist()) for reference, words, fields in snapshot.pending()}
    for reference in sorted(waiting.keys() ^ stored.keys()):
        report.problem(
            f"pending transfer {reference:#x}: the history and the stored table disagree on whether it is still active"
        )
    for reference in sorted(waiting.keys() & stored.keys()):
        if waiting[reference] != stored[reference]:
            report.problem(f"pending transfer {reference:#x}: the stored fields do not match its history")


def _compare_facts(report: VerifyReport, snapshot: Snapshot, history: ReplayedHistory) -> None:
    """Check that no profile or handle differs from the replay, and that no database has extra items."""
    for number in sorted(history.unlike_stored):
        report.problem(f"account {number}: the stored profile does not match its history")
    for handle in sorted(history.handles_unlike_stored):
        report.problem(f"handle {'|'.join(map(str, handle))}: the stored account does not match the history")
    history.totals["profiles"] = history.state.accounts_total
    for db in (*LOOKED_UP, "profiles", "handles"):
        if snapshot.count(db) != history.totals[db]:
            report.problem(
                f"{db}: {snapshot.count(db)} are stored, but replaying the history gives {history.totals[db]}"
            )
