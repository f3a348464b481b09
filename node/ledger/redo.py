"""Brings stored account rows up to date at start-up, by replaying the stored history onto them.

Rows are stored in chunks, each as of its own log position (see node/storage/books/row_chunks.py). The effects of the
entries after that position are applied to the chunk's rows again.

No rule is evaluated again, because each transfer's status is stored with its batch, and each command's status under its
request ID. An entry's effect on a row depends only on that row, so rows at different positions can be replayed
together. The result is checked against the checkpoint's state digest (see row_redo.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Protocol

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger import fraud_stops, layout
from node.ledger.columns import CHANGED
from node.ledger.commands import CHANGES, is_request_id
from node.ledger.compiled import inlined, njit
from node.ledger.documents import tiers_after
from node.ledger.entry import Entry, decode_entry
from node.ledger.features import is_bookkeeping, note_payee, note_payer, relate_payee, relate_payer
from node.ledger.history import AppliedBatch, BrokenHistoryError, Erasure, Int64s, Profile, Reservation, StoredCommand
from node.ledger.prefetch import FETCHED_AHEAD, prefetch_row
from node.ledger.records import OFFSET_BITS
from node.ledger.rows import Rows
from node.ledger.rules import is_imposed
from node.ledger.ruleset import RELATIONS
from node.ledger.state import ApplyVerdicts, verdicts_of, words_of
from node.ledger.statuses import CommandStatus
from node.ledger.tiers import Tiers
from node.ledger.usage import BEFORE_FIELDS, TIER, TIER_MASK, count, give_back, has_rules, is_counted, returned_day

_AMOUNT, _DAY = Reservation._fields.index("amount_minor"), Reservation._fields.index("counted_day")
_OK, _DUPLICATE, _PENDING, _POST, _VOID = layout.OK, layout.DUPLICATE, layout.PENDING, layout.POST, layout.VOID
_DEBIT, _CREDIT, _LAST = layout.DEBIT, layout.CREDIT, layout.LAST
_D_POSTED, _C_POSTED = layout.D_POSTED, layout.C_POSTED
_D_PENDING, _C_PENDING = layout.D_PENDING, layout.C_PENDING
_W_AMOUNT, _W_CODE_FLAGS, _O_STATUS = layout.AMOUNT, layout.W_CODE_FLAGS, layout.O_STATUS
_REFERENCE, _O_ORIGINAL = layout.REFERENCE, layout.O_ORIGINAL


class StoredResults(Protocol):
    """The stored results that a replay needs in addition to the entries."""

    def reservation(self, reference: int) -> Reservation:
        """Return what an ended pending transfer had reserved. Raise BrokenHistoryError if it is not stored."""
        ...

    def remembered(self, request_id: bytes) -> StoredCommand | None: ...


@njit
def _keep_lagging(numbers: Any, accounts_total: int, known: Any, chunk_rows: int, position: int) -> None:
    """Set to 0 each number that is not an account, or whose row was stored at `position` or later."""
    for i in range(numbers.shape[0]):
        if not 0 < numbers[i] <= accounts_total or known[np.uint32(numbers[i]) // np.uint32(chunk_rows)] >= position:
            numbers[i] = 0


@inlined
def _release(columns: Any, debit: int, credit: int, end: Any, posted_minor: int, marks: Any, before: Any) -> None:
    """Replay the end of a reservation, of which `posted_minor` was moved."""
    reserved = end[_AMOUNT]
    if debit >= 0:
        columns[debit, _D_PENDING] -= reserved
        columns[debit, _D_POSTED] += posted_minor
        marks[debit] = CHANGED
        if end[_DAY] >= 0 and posted_minor < reserved:
            give_back(columns, debit, reserved - posted_minor, end[_DAY], before)
    if credit >= 0:
        columns[credit, _C_PENDING] -= reserved
        columns[credit, _C_POSTED] += posted_minor
        marks[credit] = CHANGED
        if end[_DAY] < -1 and posted_minor > 0:
            give_back(columns, credit, posted_minor, -end[_DAY] - 2, before)


@njit
def _release_all(columns: Any, sides: Any, ends: Any, marks: Any, before: Any) -> None:
    for i in range(ends.shape[0]):
        _release(columns, sides[i, 0], sides[i, 1], ends[i], 0, marks, before)


@njit
def _transfers_again(
    columns: Any, sides: Any, words: Any, ends: Any, position: int, timestamp_ns: int, tiers: Any, marks: Any,
    before: Any,
) -> None:  # fmt: skip
    """Replay a batch's successful transfers onto the rows that lag behind it.

    `sides[i]` holds the pool indexes of a transfer's two accounts, with -1 for an account that needs no replay.
    `ends[i]` is the reservation that a post or void ends.
    """
    n = words.shape[0]
    fetched, has_relations = 0, has_rules(tiers, RELATIONS)
    for i in range(n):
        while fetched < min(n, i + FETCHED_AHEAD):
            for at in (sides[fetched, 0], sides[fetched, 1]):
                prefetch_row(columns, max(at, 0))
            fetched += 1
        flags, code, amount = (
            (words[i, _W_CODE_FLAGS] >> 16) & 0xFFFF, words[i, _W_CODE_FLAGS] & 0xFFFF, words[i, _W_AMOUNT]
        )  # fmt: skip
        debit, credit, payer, payee = sides[i, 0], sides[i, 1], words[i, _DEBIT], words[i, _CREDIT]
        is_end, may_expire = flags & (_POST | _VOID) != 0, layout.may_expire(words, i)
        is_activity = not is_bookkeeping(code) and not is_imposed(code, tiers)
        if is_end:
            posted = np.int64(0)
            if flags & _POST:
                posted = amount if amount != 0 else ends[i, _AMOUNT]
            _release(columns, debit, credit, ends[i], posted, marks, before)
        if debit >= 0:
            if not is_end:
                columns[debit, _D_PENDING if flags & _PENDING else _D_POSTED] += amount
                if columns[debit, TIER] & TIER_MASK and is_counted(code, tiers):
                    count(columns, tiers, debit, amount, before)
                if is_activity:
                    if has_relations:
                        relate_payer(columns[debit], payee, amount, code, timestamp_ns, may_expire)
                    note_payer(columns[debit], payee, amount, code, timestamp_ns)
            elif has_relations:
                fraud_stops.note_end(columns[debit], code, flags)
            columns[debit, _LAST] = (position << OFFSET_BITS) | i
            marks[debit] = CHANGED
        if credit >= 0:
            if not is_end:
                columns[credit, _C_PENDING if flags & _PENDING else _C_POSTED] += amount
                day_before = returned_day(code, words[i, _REFERENCE], tiers)
                if day_before >= 0 and not flags & _PENDING:
                    give_back(columns, credit, amount, day_before, before)
                if is_activity:
                    if has_relations:
                        relate_payee(columns[credit], payer, amount, code, timestamp_ns, may_expire)
                    note_payee(columns[credit], payer, amount, timestamp_ns)
            columns[credit, _LAST] = (position << OFFSET_BITS) | i
            marks[credit] = CHANGED


class Redo:
    """A replay of stored batches, in order, onto the account rows.

    `known` gives the position at which each chunk of `chunk_rows` rows was stored. `tiers` holds the tiers and rules
    that were in force before the first batch.
    """

    def __init__(
        self,
        rows: Rows,
        known: Int64s,
        chunk_rows: int,
        tiers: Tiers,
        past: StoredResults,
        apply_verdicts: ApplyVerdicts,
    ) -> None:
        self.accounts_total = rows.accounts_total
        self.row = rows.row
        self.tiers = tiers
        self._rows, self._known, self._chunk_rows, self._past = rows, known, chunk_rows, past
        self._apply_verdicts = apply_verdicts
        self._before: Int64s = np.zeros(BEFORE_FIELDS, dtype=np.int64)

    def take(self, batch: AppliedBatch) -> None:
        """Replay one batch, with its steps in the same order as `LedgerState.apply`."""
        if not batch.entry:
            return
        entry = decode_entry(batch.entry)
        if batch.expired:
            ends = np.array([self._past.reservation(reference) for reference in batch.expired], dtype=np.int64)
            sides = self._lagging(ends[:, :2], batch.position)
            _release_all(self._rows.pool, sides, ends, self._rows.marks, self._before)
        if entry.commands:
            self._commands(entry.commands, batch)
        if len(entry.payments):
            self._verdicts(entry, batch.position)
            if self.tiers.rules >= RELATIONS:
                self._doubts(entry, batch)
        if len(entry.transfers):
            self._transfers(words_of(entry.transfers), batch)

    def _lagging(self, accounts: Int64s, position: int) -> Int64s:
        """Load the rows that were stored before `position`, and return each account's pool index, or -1 if not loaded.

        Loading no other rows keeps a restart from using more memory than the node did before it.
        """
        numbers = accounts.flatten()
        _keep_lagging(numbers, self.accounts_total, self._known, self._chunk_rows, position)
        places = self._rows.held_places(numbers)
        places[places == 0] = -1
        return places.reshape(accounts.shape)

    def _transfers(self, words: Int64s, batch: AppliedBatch) -> None:
        ends: Int64s = np.zeros((len(words), len(Reservation._fields)), dtype=np.int64)
        settled = batch.outcomes[:, _O_STATUS] & (0xFFFF | _DUPLICATE) == _OK
        accounts = words[:, _DEBIT : _CREDIT + 1] * settled[:, np.newaxis]
        for i in np.flatnonzero(settled & ((words[:, _W_CODE_FLAGS] >> 16) & (_POST | _VOID) != 0)).tolist():
            ends[i] = self._past.reservation(int(batch.outcomes[i, _O_ORIGINAL]))
            accounts[i] = ends[i, :2]
        _transfers_again(
            self._rows.pool, self._lagging(accounts, batch.position), words, ends, batch.position, batch.timestamp_ns,
            self.tiers.rows_at(batch.timestamp_ns), self._rows.marks, self._before,
        )  # fmt: skip

    def _verdicts(self, entry: Entry, position: int) -> None:
        accounts, verdicts = verdicts_of(entry)
        places = self._lagging(accounts, position)
        tries = np.zeros(len(accounts), dtype=np.int64)
        self._apply_verdicts(self._rows.pool, self._rows.held, places, verdicts, self._rows.marks, tries)

    def _doubts(self, entry: Entry, batch: AppliedBatch) -> None:
        for payer, record in fraud_stops.flagged_payments(entry.payments, self.accounts_total):
            if self._known[payer // self._chunk_rows] < batch.position:
                fraud_stops.note_payment(self.row(payer), record, batch.timestamp_ns)
                self._rows.touch(payer)

    def _commands(self, packed: bytes, batch: AppliedBatch) -> None:
        """Replay the successful commands in order, so that each sees the tiers and rules that it first saw."""
        for command in self._successful(packed, batch.position):
            kind = command.WhichOneof("action") or ""
            action = getattr(command, kind)
            if kind == "put_document":
                self.tiers = tiers_after(action.kind, action.key, action.body, self.tiers)
            elif kind in CHANGES and self._known[action.account_number // self._chunk_rows] < batch.position:
                CHANGES[kind](self, _NOTHING_ELSE, _NOTHING_ELSE, action, batch.timestamp_ns)
                self._rows.touch(action.account_number)

    def _successful(self, packed: bytes, position: int) -> Iterator[raft_pb2.Command]:
        """Yield the commands of an entry that were executed with status OK.

        Only the first command that ever had a request ID is executed, whatever its kind. The status stored under the ID
        is that command's. Every later command with the ID is a retry or is refused, and changes nothing.
        """
        seen: set[bytes] = set()
        for command in raft_pb2.Commands.FromString(packed).commands:
            request_id = command.request_id
            if request_id in seen or not is_request_id(request_id):
                continue
            seen.add(request_id)
            if command.HasField("create_account"):
                continue  # A checkpoint always stores new rows, so there is nothing to look up.
            stored = self._past.remembered(request_id)
            if stored is None or stored.outcome.position > position:
                raise BrokenHistoryError(f"the status of request {request_id.hex()} at position {position} is missing")
            if stored.outcome.position == position and stored.outcome.status is CommandStatus.OK:
                yield command


class _NothingElse:
    """A stand-in for `History` and `Facts` while commands are replayed.

    A replayed command has already passed its look-ups, and its effects outside the row are already stored.
    """

    def account_by_handle(self, ledger: int, key: str, value: str) -> int:
        return 0

    def profile(self, account_number: int) -> Profile | None:
        return None

    def set_handle(self, ledger: int, key: str, value: str, account_number: int) -> None: ...

    def drop_handle(self, ledger: int, key: str, value: str) -> None: ...

    def set_profile(self, account_number: int, profile: Profile) -> None: ...

    def destroy_key(self, erasure: Erasure) -> None: ...


_NOTHING_ELSE = _NothingElse()
