"""Implements the in-memory part of the replicated state machine: account rows, pending transfers and hashes.

`LedgerState.apply` takes the next log entry. The same entries produce the same bytes on every node.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence

import numpy as np
import numpy.typing as npt
from blake3 import blake3

from node.ledger import fraud_stops, kernel, layout, ruleset
from node.ledger.entry import Entry, decode_entry, timestamp_of
from node.ledger.entry_commands import EntryCommands, groups_for_kernel, name_group_refusals
from node.ledger.generation import may_follow
from node.ledger.history import (
    AppliedBatch,
    BrokenHistoryError,
    CommandOutcome,
    Facts,
    FirstSeen,
    History,
    Int64s,
    Reservation,
)
from node.ledger.pending import PendingTransfers
from node.ledger.pending_kernels import ID_WORDS
from node.ledger.records import (
    BATCH_TRANSFERS_MAX,
    OFFSET_BITS,
    OUTCOME_WORDS,
    TRANSFER_WORDS,
    OutcomeFlag,
    Records,
    TransferFlag,
)
from node.ledger.rows import RowReader, Rows, RowStore
from node.ledger.rules import mark_frozen
from node.ledger.state_digest import StateDigest
from node.ledger.tables import IdTable, find_pending, is_same
from node.ledger.tiers import Tiers
from node.ledger.usage import BEFORE_FIELDS

CHAIN_START = bytes(32)
STATE_HASH_EVERY = 1_000  # the state's hash is kept at multiples of this position, on every node
STATE_HASHES_MAX = 4_096
_JOINED_BYTES_MAX = 128 << 10  # BLAKE3 is much faster on one piece, which pays for copying this much
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_DUPLICATE = int(OutcomeFlag.DUPLICATE)
_ANSWERED = struct.Struct("<qq")  # a command's status and account number

ApplyVerdicts = Callable[[Int64s, int, Int64s, Int64s, npt.NDArray[np.uint8], Int64s], None]


class LedgerState:
    """The ledger's state in memory.

    `apply_verdicts` is the PIN rule from node/payments/pin_kernels.py. It is passed in because this package may not
    import that one.
    """

    def __init__(self, apply_verdicts: ApplyVerdicts, row_store: RowStore | None = None) -> None:
        self._apply_verdicts_to = apply_verdicts
        self.rows = Rows(row_store)
        self.columns = RowReader(self.rows)
        self.position = 0
        self.timestamp_ns = 0
        self.chain_hash = CHAIN_START
        self.commands_hash = CHAIN_START
        self.ids = IdTable()
        self.pending = PendingTransfers()
        self.transfer_counts = kernel.new_counts()
        self.hash_every = STATE_HASH_EVERY
        self.hashes: dict[int, bytes] = {}  # position -> state hash, for the newest STATE_HASHES_MAX
        self._digest = StateDigest(self.rows)
        self._changes = 0  # an upper estimate of row changes since the last kept hash
        self.tiers = Tiers()
        # scratch space for the kernel's rollback
        self._usage: Int64s = np.zeros((BATCH_TRANSFERS_MAX, BEFORE_FIELDS), dtype=np.int64)

    # --- accounts -------------------------------------------------------------------------------------------------

    @property
    def accounts_total(self) -> int:
        return len(self.rows.places) - 1

    def row(self, account_number: int) -> Int64s:
        return self.rows.row(account_number)

    def new_row(self) -> int:
        return self.rows.add()

    def touch(self, account_number: int) -> None:
        self.rows.touch(account_number)

    # --- pending transfers ----------------------------------------------------------------------------------------

    @property
    def next_expiry_ns(self) -> int:
        return self.pending.next_expiry_ns

    def _begin_pending(self, timestamp_ns: int, transfers: int) -> dict[int, Reservation]:
        """Expire and return the transfers that have timed out, and make room in the pending table for the entry."""
        pending, rows = self.pending, self.rows
        if not (due_ns := pending.next_expiry_ns) or due_ns > timestamp_ns:
            pending.reserve_table(transfers)
            return {}
        records = pending.remove_due(timestamp_ns)
        pending.reserve_table(transfers + len(records))
        due = records[:, ID_WORDS:]
        rows.hold(due[:, [layout.P_DEBIT, layout.P_CREDIT]].flatten())
        for record in records:
            kernel.expire_pending(rows.pool, rows.places, record[ID_WORDS:], rows.marks, self._usage[0])
            pending.cache(record)  # The history records the expiry only after this entry.
        return {row[layout.P_REF]: _reservation(row) for row in due.tolist()}

    def _recall_pending(self, words: Int64s, history: History) -> None:
        """Load into the pending table the earlier transfers that this batch's posts and voids name.

        The kernel also needs the inactive ones, to report that a transfer has ended, was refused or was never pending.
        """
        if not (absent := self.pending.cache_named(words)):
            return
        wanted, refs = np.zeros((len(absent), TRANSFER_WORDS), np.int64), np.zeros(len(absent), np.int64)
        wanted[:, :2] = words[absent, layout.PENDING_LO : layout.PENDING_HI + 1]
        if self.ids.find_ids(wanted, refs):
            history.find_ids(wanted, refs)
        for i in np.flatnonzero(refs):
            lo, hi, reference = wanted[i, 0], wanted[i, 1], int(refs[i])
            if find_pending(self.pending.table_keys, self.pending.table_rows, lo, hi) < 0:
                self.pending.cache(np.concatenate((wanted[i, :2], self._ended_fields(reference, history))))

    @staticmethod
    def _ended_fields(reference: int, history: History) -> Int64s:
        first = history.first_seen(reference)
        fields = np.zeros(layout.PENDING_FIELDS, dtype=np.int64)
        fields[layout.P_REF] = reference
        if int(first.outcome[0]) & 0xFFFF:
            fields[layout.P_STATE] = layout.REFUSED
        elif not (int(first.words[layout.W_CODE_FLAGS]) >> 16) & TransferFlag.PENDING:
            fields[layout.P_STATE] = layout.NOT_PENDING
        else:
            state = history.pending_end(reference)
            if not state:
                raise BrokenHistoryError(f"pending transfer {reference:#x} is neither active nor recorded as ended")
            fields[layout.P_STATE] = state
        fields[layout.P_DEBIT], fields[layout.P_CREDIT] = first.words[layout.DEBIT], first.words[layout.CREDIT]
        fields[layout.P_AMOUNT] = first.words[layout.AMOUNT]
        fields[layout.P_LEDGER] = (int(first.words[layout.W_TIMEOUT_LEDGER]) >> 32) & 0xFFFFFFFF
        return fields

    # --- applying an entry ---

    def apply(self, position: int, data: bytes, history: History, facts: Facts) -> AppliedBatch:
        """Apply the next log entry and return its results.

        After a MalformedEntryError or BrokenHistoryError, the state must not be used again.
        """
        if position != self.position + 1 and not may_follow(position, data, self.position):
            raise BrokenHistoryError(f"entry {position} does not follow {self.position}")
        if data:
            entry = decode_entry(data)
            timestamp_ns = timestamp_of(data, self.timestamp_ns, self.tiers.rules)
            batch = self._apply_entry(position, timestamp_ns, entry, history, facts)
        else:
            batch = AppliedBatch(
                position, self.timestamp_ns, b"", np.zeros((0, OUTCOME_WORDS), dtype=np.int64), (), b""
            )
        batch.entry = data
        self.position, self.timestamp_ns = position, batch.timestamp_ns
        self.chain_hash = chain_hash(self.chain_hash, batch)
        batch.chain_hash = self.chain_hash
        self._changes += 2 * len(batch.outcomes) + len(batch.command_outcomes)
        left = -position % self.hash_every
        if left:
            self._digest.ahead(left)
        else:
            self._keep_hash()
        return batch

    def _apply_entry(
        self, position: int, timestamp_ns: int, entry: Entry, history: History, facts: Facts
    ) -> AppliedBatch:
        expired = self._begin_pending(timestamp_ns, len(entry.transfers))
        outcomes = np.zeros((len(entry.transfers), OUTCOME_WORDS), dtype=np.int64)
        batch = AppliedBatch(position, timestamp_ns, b"", outcomes, tuple(expired), b"")
        batch.ended += [(reference, layout.EXPIRED) for reference in expired]
        batch.decoded, batch.released, commands = entry, expired, None
        if packed := entry.commands:
            commands = EntryCommands(self, history, facts, packed, len(entry.transfers), position, timestamp_ns)
            commands.begin()
        if len(entry.payments):
            batch.pin_tries = self._apply_verdicts(entry)
            if self.tiers.rules >= ruleset.RELATIONS:
                for payer, record in fraud_stops.flagged_payments(entry.payments, self.accounts_total):
                    fraud_stops.note_payment(self.row(payer), record, timestamp_ns)
                    self.touch(payer)
        if len(entry.transfers):
            self._apply_transfers(batch, words_of(entry.transfers), int(entry.scored), history, commands)
        if commands is not None:
            batch.command_outcomes = commands.finish(outcomes)
            self.commands_hash = commands_hash(self.commands_hash, packed, batch.command_outcomes)
        self.rows.check_all_were_held()
        return batch

    def _apply_verdicts(self, entry: Entry) -> list[int]:
        payers, verdicts = verdicts_of(entry)
        tries = np.zeros(len(payers), dtype=np.int64)
        places = self.rows.held_places(payers)
        self._apply_verdicts_to(self.rows.pool, self.rows.held, places, verdicts, self.rows.marks, tries)
        counts: list[int] = tries.tolist()
        return counts

    def _apply_transfers(
        self, batch: AppliedBatch, words: Int64s, scored: int, history: History, commands: EntryCommands | None
    ) -> None:
        n = len(words)
        outcomes = batch.outcomes
        self._recall_pending(words, history)
        refs = np.zeros(n, dtype=np.int64)
        history.find_ids(words, refs)
        batch.recorded = self.ids.note(words, batch.position, refs)
        same, firsts = self._recall_firsts(words, scored, refs, batch.position, history)
        pending_at = np.full(n, -1, dtype=np.int64)
        seen = np.zeros(n, dtype=np.int64)
        counts = np.zeros(3, dtype=np.int64)
        ids = (self.ids.slots, self.ids.ids, self.ids.refs, self.ids.top)
        rows, named = self.rows, np.empty(2 * n, dtype=np.int64)
        kernel.accounts_named(words, self.pending.table_keys, self.pending.table_rows, named)
        rows.hold(named)
        passed, refused = (commands.passed, commands.refused) if commands is not None else ([], [])
        grouped = groups_for_kernel(words, passed, refused) if passed or refused else words
        frozen = np.zeros(n, dtype=np.int64)
        if self.tiers.rules >= ruleset.ATOMIC_GROUPS:
            mark_frozen(rows, history, grouped, frozen)
        kernel.apply_batch(
            rows.pool, rows.places, grouped, scored, outcomes, batch.position, batch.timestamp_ns, ids, refs, same,
            frozen, self.pending.table_keys, self.pending.table_rows, pending_at, rows.marks, seen, counts,
            self.tiers.rows_at(batch.timestamp_ns), self._usage,
        )  # fmt: skip
        name_group_refusals(outcomes, refused)
        for i, first in firsts.items():
            if int(outcomes[i, 0]) >> 16 & _DUPLICATE:
                outcomes[i, 0] = (int(first.outcome[0]) & layout.KEPT_IN_RETRY) | _DUPLICATE << 16
                outcomes[i, 1:5] = first.outcome[1:5]
                batch.first_timestamps_ns[int(refs[i])] = first.timestamp_ns
        batch.first_seen = seen
        if self.pending.note_batch(words, pending_at, counts.item(2)):
            self._note_ended(batch, words, pending_at)
        kernel.count_transfers(words, outcomes, self.transfer_counts)

    @staticmethod
    def _recall_firsts(
        words: Int64s, scored: int, refs: Int64s, position: int, history: History
    ) -> tuple[npt.NDArray[np.uint8], dict[int, FirstSeen]]:
        """Look up the transfers whose IDs were used in earlier batches.

        Return whether each is identical to its original, and the originals by index.
        """
        same = np.zeros(len(words), dtype=np.uint8)
        firsts: dict[int, FirstSeen] = {}
        if not np.count_nonzero(refs):
            return same, firsts
        for i in np.flatnonzero((refs != 0) & (refs >> OFFSET_BITS != position)).tolist():
            firsts[i] = first = history.first_seen(int(refs[i]))
            same[i] = is_same(first.words.reshape(1, -1), 0, int(first.scored), words, i, scored)
        return same, firsts

    def _note_ended(self, batch: AppliedBatch, words: Int64s, pending_at: Int64s) -> None:
        offsets = (pending_at >= 0).nonzero()[0]
        rows = self.pending.table_rows.take(pending_at[offsets], axis=0)
        for row, code_flags in zip(rows.tolist(), words[:, layout.W_CODE_FLAGS][offsets].tolist(), strict=True):
            if code_flags >> 16 & _ENDS:
                batch.ended.append((row[layout.P_REF], row[layout.P_STATE]))
                batch.released[row[layout.P_REF]] = _reservation(row)

    def _keep_hash(self) -> None:
        self.hashes[self.position] = self.state_hash()
        if len(self.hashes) > STATE_HASHES_MAX:
            del self.hashes[next(iter(self.hashes))]
        self._digest.begin(self._changes, self.hash_every)
        self._changes = 0

    def state_hash(self) -> bytes:
        """Return a hash of all account rows, active pending transfers, and commands with their outcomes.

        It is equal on all nodes at the same position.
        """
        rows = self.accounts_total + 1
        digest = blake3(self.commands_hash)
        digest.update(rows.to_bytes(8, "little"))
        digest.update(self._digest.update())
        digest.update(self.pending.digest())
        return digest.digest()


def verdicts_of(entry: Entry) -> tuple[Int64s, Int64s]:
    """Return, for an entry's payments, the accounts whose PIN was entered and each `PinVerdict`."""
    signers = entry.payments["payer_account"].astype(np.int64)
    of_payees = entry.payments["signer"] == 1
    if np.count_nonzero(of_payees):
        signers[of_payees] = entry.payments["payee_account"][of_payees].astype(np.int64)
    return signers, entry.payments["pin_verdict"].astype(np.int64)


def _reservation(row: list[int]) -> Reservation:
    """Return the `Reservation` in a row of the pending table."""
    ledger = (row[layout.P_LEDGER] >> 32) - 1
    return Reservation(row[layout.P_DEBIT], row[layout.P_CREDIT], row[layout.P_AMOUNT], ledger)


def words_of(transfers: Records) -> Int64s:
    """Return transfers as the kernel's int64 (n, 16) view, which is always read-only so that it is compiled once.

    The data is copied only if the preceding commands have left it unaligned.
    """
    words = np.frombuffer(transfers, np.int64).reshape(-1, TRANSFER_WORDS)
    if not words.flags.aligned:
        words = words.copy()
    words.flags.writeable = False
    return words


def chain_hash(previous: bytes, batch: AppliedBatch) -> bytes:
    """Return the next hash of the chain: BLAKE3 of the previous hash, position, time, entry, outcomes and expiries."""
    numbers = batch.position.to_bytes(8, "little") + batch.timestamp_ns.to_bytes(8, "little")
    expired = np.array(batch.expired, dtype="<i8").tobytes() if batch.expired else b""
    if len(batch.entry) <= _JOINED_BYTES_MAX:
        return blake3(b"".join((previous, numbers, batch.entry, batch.outcomes.tobytes(), expired))).digest()
    outcomes = np.frombuffer(batch.outcomes, np.uint8).data
    return blake3(previous + numbers).update(batch.entry).update(outcomes).update(expired).digest()


def commands_hash(previous: bytes, commands: bytes, outcomes: Sequence[CommandOutcome]) -> bytes:
    """Extend the hash of all commands with an entry's logged commands and their outcomes.

    Handles, profiles and documents are derived from these, so they need no hash of their own.
    """
    answers = [_ANSWERED.pack(outcome.status, outcome.account_number) for outcome in outcomes]
    return blake3(b"".join([previous, commands, *answers])).digest()
