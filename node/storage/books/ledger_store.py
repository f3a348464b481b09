"""Defines `LedgerStore`, which applies entries in memory and checkpoints them to LMDB in the background.

Entries are applied in memory and answered at once, because the Raft log makes them durable. A checkpoint, on its own
thread, writes everything up to one position in one transaction. After a crash, the node loads the last checkpoint and
the engine replays the log after it. Memory stays bounded, because applying waits if a checkpoint is due while the last
one is still running.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

import numpy as np
from msgspec import Struct

from kibubu_client.country_clock import COUNTRY_CLOCKS, home_clock
from kibubu_client.currencies import BY_NUMBER, Currency, clock_of_ledger, currency_of_ledger
from node.ledger import generation, ruleset
from node.ledger.columns import Column
from node.ledger.entry import HEADER, timestamp_of
from node.ledger.history import CommandOutcome, Erasure
from node.ledger.kernel import by_kind_and_outcome
from node.ledger.records import Records, reference_of
from node.ledger.rows import RowReader
from node.ledger.state import STATE_HASH_EVERY
from node.ledger.tiers import Tiers
from node.storage.books import closings, personal_data
from node.storage.books.ledger_db import Checkpoint, ForeignDataError, LedgerDb
from node.storage.books.ledger_reader import LedgerReader, UnknownReferenceError
from node.storage.books.ledger_snapshot import DurableState
from node.storage.books.memtable import Memtable
from node.storage.books.payments_made import PrincipalScans
from node.storage.books.personal_data import split_keys
from node.storage.books.recovery import pending_items, recovered_state
from node.storage.books.replies import StoredPayment, StoredTransfer, replies_of
from node.storage.books.row_chunks import HELD_PERCENT, HELD_ROWS_MIN, REDO_BYTES, ROWS_WRITTEN_MIN, RowBound, RowSweep
from node.storage.disk.host import SYSTEM_HOST, Background, Host

__all__ = ["EntryResult", "LedgerStore", "StoreConfig", "StoredPayment", "StoredTransfer", "UnknownReferenceError"]

ACCOUNT_KINDS_CACHED_MAX = 65_536
BUSY_TIMES = 5  # the number of checkpoints in one interval under load
BUSY_BYTES = 1 << 20  # the least unwritten data that counts as load: about 1,400 payments

_NOTED_AT_ONCE = 1 << 16  # accounts read in one step


def turn_of(node_id: str, peer_ids: Iterable[str]) -> float:
    """Return this node's offset in the checkpoint schedule, as a fraction of the time between two checkpoints."""
    every = sorted({node_id, *peer_ids})
    return every.index(node_id) / len(every)


class CheckpointSlots:
    """Schedules checkpoints under load.

    A checkpoint uses a node's interpreter and disk, which delays payments. Under load, each node therefore writes small
    checkpoints often, and the nodes take turns, so that the other nodes still form a responsive majority.
    """

    def __init__(self, interval_s: float, turn: float) -> None:
        self._apart_ns, self._turn = interval_s * 1e9 / BUSY_TIMES, turn
        self._last = 0.0

    def has_come(self, now_ns: int, bytes_held: int) -> bool:
        """Return True once in each of this node's time slots, if there is enough to write.

        `now_ns` is the wall-clock time, which all nodes share.
        """
        last, self._last = self._last, (now_ns / max(self._apart_ns, 1.0) - self._turn) // 1
        return self._last != last and bytes_held >= BUSY_BYTES


@dataclass(frozen=True, slots=True)
class StoreConfig:
    cluster_id: str
    node_id: str
    map_bytes: int = 64 << 30
    reserve_bytes: int = 0  # free space that a long reader must leave; see long_readers.py
    checkpoint_interval_s: float = 5.0
    checkpoint_turn: float = 0.0  # see `turn_of`
    checkpoint_transfers_max: int = 400_000  # the most in memory; a checkpoint is due at half of this
    checkpoint_bytes_max: int = 256 << 20  # the same in bytes of entries and outcomes, which includes commands
    rows_written_min: int = ROWS_WRITTEN_MIN
    redo_bytes: int = REDO_BYTES
    rows_held_percent: int = HELD_PERCENT  # see row_chunks.py
    rows_held_min: int = HELD_ROWS_MIN
    # in positions; must be equal on all nodes for their hashes to be comparable
    state_hash_every: int = STATE_HASH_EVERY
    master_keys: tuple[bytes, ...] = field(default=(), repr=False)  # without them, encrypted data reads as empty


class LogEntryLike(Protocol):
    """The fields of a log entry that `apply` needs (see `LogEntry` in node/consensus/contract.py)."""

    @property
    def position(self) -> int: ...

    @property
    def term(self) -> int: ...

    @property
    def data(self) -> bytes: ...


class EntryResult(Struct, frozen=True):
    position: int
    timestamp_ns: int
    commands: list[CommandOutcome]
    replies: Records  # one REPLY record for each transfer
    pin_tries: list[int]


class _StoredHistory:
    """The `History` with which entries are applied. It does not decrypt, so no result depends on a key."""

    def __init__(self, store: LedgerReader) -> None:
        self.find_ids, self.first_seen, self.pending_end = store.find_ids, store.first_seen, store.pending_end
        self.remembered, self.may_remember_any = store.remembered, store.may_remember_any
        self.account_by_handle, self.current_versions = store.account_by_handle, store.current_versions
        self.profile, self.document_version = store.stored_profile, store.document_version


class LedgerStore(LedgerReader):
    def __init__(self, path: Path, config: StoreConfig, host: Host = SYSTEM_HOST) -> None:
        self._config = config
        self._host = host
        self._reserve_bytes = config.reserve_bytes
        self._db = LedgerDb(path, config.cluster_id, config.node_id, config.map_bytes, host)
        self._bound = RowBound(config.rows_held_percent, config.rows_held_min)
        self._state = recovered_state(self._db, self._bound)
        self._state.hash_every = config.state_hash_every
        with self._db.snapshot() as snapshot:
            self._durable, rows_position = snapshot.state(), snapshot.rows_position()
        self._sweep = RowSweep(
            rows_position,
            self._durable.accounts_total + 1,
            rows_written_min=config.rows_written_min,
            redo_bytes=config.redo_bytes,
            bound=self._bound,
        )
        self._held_at_checkpoint = self._state.rows.held
        self._has_stored_rows = False  # rows that the last checkpoint took are still in memory
        self._transfers_total = self._durable.transfers_total
        self._applying = threading.Lock()
        self._applied_position = self._durable.position
        self._day_ends_ns = closings.next_end_ns(self._state.timestamp_ns)
        self._accounts_total = self._state.accounts_total
        self._account_kinds: dict[int, int] = {}
        self._noted = (0, frozenset[int]())  # a number of accounts, and their ledgers
        self._check_time_zone()
        self._active = Memtable(self._state.ids)
        self._flushing: Memtable | None = None
        self._writer: Background | None = None
        self._writer_error: BaseException | None = None
        self.on_failure: Callable[[BaseException], None] = lambda error: None  # called at once, on the writer's thread
        self._profiles_version = 0
        self._documents_version = 0
        self._kind_versions: dict[str, int] = {}
        self._handles_version = 0
        self._last_checkpoint_at = self._host.monotonic()
        self._checkpoint_slots = CheckpointSlots(config.checkpoint_interval_s, config.checkpoint_turn)
        self._history, self._principal_scans = _StoredHistory(self), PrincipalScans()
        self.on_erasures: Callable[[Sequence[Erasure]], None] = lambda erasures: None  # called on the engine's thread
        self.personal = personal_data.PersonalData(self, config.master_keys)
        self.personal.load()
        self._note_generations()

    def _note_generations(self) -> None:
        begun = self.document_versions(generation.KIND, generation.KEY)
        self._generations = tuple(generation.generation_in(document.body) for document in begun)
        self._receipts = None

    # --- properties for readers ---

    @property
    def applied_position(self) -> int:
        return self._applied_position

    @property
    def durable_position(self) -> int:
        return self._durable.position

    @property
    def last_timestamp_ns(self) -> int:
        return self._state.timestamp_ns

    @property
    def chain_hash(self) -> bytes:
        return self._state.chain_hash

    @property
    def columns(self) -> RowReader:
        return self._state.columns

    @property
    def rows_held(self) -> int:
        """Return how many account rows are in the process's own memory."""
        return self._state.rows.held

    @property
    def accounts_total(self) -> int:
        """Return the number of accounts whose entries are fully applied, so that each has its row and its profile."""
        return self._accounts_total

    def account_kind(self, account: int) -> int:
        """Return an account's AccountKind, or 0 if it does not exist. It never changes, so it is cached."""
        if (kind := self._account_kinds.get(account)) is None:
            if not 0 < account <= self._accounts_total:
                return 0
            if len(self._account_kinds) >= ACCOUNT_KINDS_CACHED_MAX:
                self._account_kinds.clear()
            kind = self._account_kinds[account] = self.columns.item(account, Column.KIND)
        return kind

    @property
    def currencies(self) -> list[Currency]:
        """Return the currencies that have an account, in the order of CURRENCIES."""
        ledgers = self._ledgers()
        return [currency for ledger, currency in BY_NUMBER.items() if ledger in ledgers]

    @property
    def transfers_total(self) -> int:
        return self._transfers_total

    @property
    def transfers_by_kind_and_outcome(self) -> dict[tuple[str, str], int]:
        return by_kind_and_outcome(self._state.transfer_counts)

    @property
    def next_expiry_ns(self) -> int:
        return self._state.next_expiry_ns

    @property
    def profiles_version(self) -> int:
        """Return a counter that changes whenever a profile may have changed, for invalidating caches."""
        return self._profiles_version

    def settled_profiles_version(self) -> int:
        """Return `profiles_version` once the entry that is being applied has counted its changes."""
        with self._applying:
            return self._profiles_version

    @property
    def handles_version(self) -> int:
        """Return a counter that changes whenever a handle is removed from an account, for invalidating caches."""
        return self._handles_version

    def kind_version(self, kind: str) -> int:
        """Return a counter that changes only when a document of this kind does. Other kinds can change constantly."""
        return self._kind_versions.get(kind, 0)

    @property
    def tiers(self) -> Tiers:
        return self._state.tiers

    @property
    def rules(self) -> int:
        """Return the version of the ledger's rules in force (see node/ledger/ruleset.py)."""
        return self._state.tiers.rules

    # --- the state machine, on the engine's thread ----------------------------------------------------------------

    def apply(self, entries: Sequence[LogEntryLike]) -> list[EntryResult]:
        """Apply entries above the applied position, in order. After any exception the node must stop."""
        self._raise_writer_error()
        return [self._apply_one(entry.position, entry.term, entry.data) for entry in entries]

    def _apply_one(self, position: int, term: int, data: bytes) -> EntryResult:
        if self._share_full() >= 1.0 or self._has_too_many_rows():
            self.checkpoint(wait=False, block=True)
        data, new_keys, rewrapped_keys = split_keys(bytes(data))
        for key_id, wrapped in new_keys:
            if self.customer_key(key_id) is None:  # A key is never replaced, and never returns once it is destroyed.
                self._active.customer_keys[key_id] = wrapped
        for key_id, wrapped in rewrapped_keys:
            if self.customer_key(key_id):  # An erasure may have overtaken the rotation.
                self._active.customer_keys[key_id] = wrapped
        if len(data) >= HEADER.size:  # a shorter entry is a no-op, or is rejected below
            timestamp_ns = timestamp_of(data, self._state.timestamp_ns, self.rules)
            if timestamp_ns >= self._day_ends_ns:
                self._close_days(timestamp_ns)
        documents_set, handles_dropped = self._active.documents_set, self._active.handles_dropped
        profiles_set, erased = self._active.profiles_set, len(self._active.erasures)
        skips_positions = position != self._applied_position + 1
        with self._applying:
            batch = self._state.apply(position, data, self._history, self._active)
            self._active.add(batch)
            self._accounts_total = self._state.accounts_total
            self._applied_position = position
            if batch.command_outcomes:
                for erasure in self._active.erasures[erased:]:
                    self.personal.note_applied(erasure)
                if personal_data.KIND in self._active.kinds_set:
                    self.personal.load()
                self._profiles_version += self._active.profiles_set - profiles_set
                self._documents_version += self._active.documents_set - documents_set
                while self._active.kinds_set:
                    self._kind_versions[self._active.kinds_set.pop()] = self._documents_version
                self._handles_version += self._active.handles_dropped - handles_dropped
        if len(self._active.erasures) > erased:
            self.on_erasures(self._active.erasures[erased:])
        if skips_positions:
            self._note_generations()
        self._transfers_total += len(batch.outcomes)
        return EntryResult(
            position, batch.timestamp_ns, batch.command_outcomes, replies_of(batch, term=term), batch.pin_tries
        )

    def _close_days(self, timestamp_ns: int) -> None:
        """Begin the closings of the days that have ended, before the first entry of a new day is applied."""
        state = self._state
        if state.position:
            in_use = {clock_of_ledger(ledger).offset_s for ledger in self._ledgers()}
            for offset_s, day in closings.ended_between(state.timestamp_ns, timestamp_ns):
                first = self.position_at(closings.day_start_ns(day, offset_s))
                accounts = state.accounts_total if offset_s in in_use else 0
                finish = closings.begin_closing(state.rows, accounts, offset_s, day, first, state.position)
                self._active.closings.append(finish)
        self._day_ends_ns = closings.next_end_ns(timestamp_ns)

    def _ledgers(self) -> frozenset[int]:
        """Return the ledgers that have an account. Any thread may call this, and it reads only the new accounts."""
        (noted, ledgers), total = self._noted, self._accounts_total
        for begin in range(noted + 1, total + 1, _NOTED_AT_ONCE):
            counts = np.bincount(self._state.columns[begin : min(begin + _NOTED_AT_ONCE, total + 1), Column.LEDGER])
            ledgers = ledgers.union(np.flatnonzero(counts).tolist())
        self._noted = total, ledgers
        return ledgers

    def _check_time_zone(self) -> None:
        """Store the operator's UTC offset, or raise ForeignDataError if stored days depend on a different one."""
        ledgers, stored = self._ledgers(), self._db.home_clock()
        if stored == home_clock():
            return
        affected = sorted({currency_of_ledger(ledger).letters for ledger in ledgers} - set(COUNTRY_CLOCKS))
        if affected or (self._durable.position and stored not in COUNTRY_CLOCKS.values()):
            self._db.close()
            raise ForeignDataError(
                f"operator.time_zone: is {home_clock()}, but must stay at {stored}, where the stored days of "
                f"{', '.join(affected) or 'this ledger'} end"
            )
        self._db.set_home_clock(home_clock())

    def _share_full(self) -> float:
        active, config = self._active, self._config
        return max(active.transfers / config.checkpoint_transfers_max, active.bytes_held / config.checkpoint_bytes_max)

    def _has_too_many_rows(self) -> bool:
        rows = self._state.rows
        return rows.held > self._bound.rows_min and self._bound.is_full(
            rows.accounts_total, rows.held, self._held_at_checkpoint
        )

    def _drop_stored_rows(self) -> None:
        """Evict the stored rows from memory, unless a checkpoint is running.

        A running checkpoint's rows are already marked as stored, although they are not on disk yet.
        """
        if self._has_stored_rows and self._flushing is None and not self._bound.keeps_all:
            with self._applying:
                self._state.rows.drop_stored()
            self._has_stored_rows, self._held_at_checkpoint = False, self._state.rows.held

    def tick(self, now_ns: int) -> None:
        self._raise_writer_error()
        if self._db.row_store.stale is not None:  # A reader on another thread may have found it.
            raise self._db.row_store.stale
        self._drop_stored_rows()
        self._ledgers()  # so that little is left for the end of the day
        due = self._host.monotonic() - self._last_checkpoint_at >= self._config.checkpoint_interval_s
        is_busy = self._checkpoint_slots.has_come(now_ns, self._active.bytes_held) or self._share_full() >= 0.5
        if due or is_busy or self._bound.is_due(self.accounts_total, self.rows_held):
            self.checkpoint(wait=False, is_early=not due)

    def write_soon(self) -> None:
        """Make the next tick start a checkpoint without waiting for the interval. This is thread-safe."""
        self._last_checkpoint_at = -math.inf

    def checkpoint(self, *, wait: bool, block: bool = False, is_early: bool = False) -> None:
        """Start a checkpoint of what has been applied.

        If one is already running, this returns at once unless `block` or `wait` is set. `wait` also waits for the new
        checkpoint. `is_early` marks one of several checkpoints in an interval, which writes only its share of the rows.
        """
        if self._writer is not None and self._writer.is_alive():
            if not (wait or block):
                return
            self._writer.join()
        self._raise_writer_error()
        self._drop_stored_rows()
        if self._active.batches:
            self._start_writer(1 / BUSY_TIMES if is_early else 1.0)
        if wait and self._writer is not None:
            self._writer.join()
            self._raise_writer_error()
            self._drop_stored_rows()

    def _start_writer(self, share: float) -> None:
        state = self._state
        if has_reader := self._db.reader_lag() > 0:
            # Each rewritten chunk would grow the file, so write only what the replay and memory limits require.
            share = 0.0
        with self._applying:
            rows, rows_position = self._sweep.take(state.rows, state.position, self._active.bytes_held, share)
            state_hash = state.state_hash()
            references = pending_items(state, reference_of(self._durable.position + 1, 0))  # older ones are stored
        checkpoint = Checkpoint(
            DurableState(
                state.position,
                state.timestamp_ns,
                state.accounts_total,
                self._transfers_total,
                state.chain_hash,
                state.commands_hash,
            ),
            self._active,
            rows,
            rows_position,
            references,
            state_hash,
            has_later_rules=state.tiers.rules > ruleset.FIRST or bool(self._generations),
            has_reader=has_reader,
        )
        self._flushing = self._active
        self._has_stored_rows, self._held_at_checkpoint = True, state.rows.held
        state.ids = state.ids.successor()
        self._active = Memtable(state.ids)
        self._last_checkpoint_at = self._host.monotonic()
        self._writer = self._host.start(lambda: self._write(checkpoint), "kibubu-checkpoint")

    def _write(self, checkpoint: Checkpoint) -> None:
        try:
            self._db.write(checkpoint)
        except BaseException as error:
            self._writer_error = error
            self.on_failure(error)
            return
        self._durable = checkpoint.state
        self._flushing = None

    def _raise_writer_error(self) -> None:
        if self._writer_error is not None:
            raise self._writer_error

    def close(self) -> None:
        """Write a final checkpoint and close the database. Raise the checkpoint's error if it fails."""
        try:
            self.checkpoint(wait=True)
        finally:
            self._db.close()
