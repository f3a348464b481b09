"""Account rows brought up to date from the history. Rows are stored some at a time, each group as of a position of its
own (node/storage/books/row_chunks.py); what the entries behind that position did to a row is done to it again.

No rule is judged again: what was decided is stored beside each transfer. All that an entry does to a row looks at that
row alone, so rows as of different positions can be brought up to date side by side.
"""

from __future__ import annotations

from typing import Any, Protocol

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger import doubts, layout
from node.ledger.columns import CHANGED
from node.ledger.commands import CHANGES
from node.ledger.compiled import inlined, njit
from node.ledger.entry import Entry, decode_entry
from node.ledger.features import is_bookkeeping, note_payee, note_payer, relate_payee, relate_payer
from node.ledger.history import AppliedBatch, Int64s, Profile, Remembered, Reservation
from node.ledger.prefetch import FETCHED_AHEAD, prefetch_row
from node.ledger.records import OFFSET_BITS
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


class Past(Protocol):
    """What was stored beside the entries."""

    def reservation(self, reference: int) -> Reservation:
        """Of a pending transfer that has ended. Raises BrokenHistoryError."""
        ...

    def remembered(self, request_id: bytes) -> Remembered | None: ...

    def tiers_at(self, position: int) -> Tiers:
        """In force once this position was applied; asked for positions that grow."""
        ...


@inlined
def _release(
    columns: Any, known: Any, chunk_rows: int, end: Any, posted_minor: int, position: int, marks: Any, before: Any
) -> None:
    """A reservation has ended, and `posted_minor` of it moved."""
    debit, credit, reserved = end[0], end[1], end[_AMOUNT]
    if known[debit // chunk_rows] < position:
        columns[debit, _D_PENDING] -= reserved
        columns[debit, _D_POSTED] += posted_minor
        marks[debit] = CHANGED
        if end[_DAY] >= 0 and posted_minor < reserved:
            give_back(columns, debit, reserved - posted_minor, end[_DAY], before)
    if known[credit // chunk_rows] < position:
        columns[credit, _C_PENDING] -= reserved
        columns[credit, _C_POSTED] += posted_minor
        marks[credit] = CHANGED
        if end[_DAY] < -1 and posted_minor > 0:
            give_back(columns, credit, posted_minor, -end[_DAY] - 2, before)


@njit
def _release_all(columns: Any, known: Any, chunk_rows: int, ends: Any, position: int, marks: Any, before: Any) -> None:
    for i in range(ends.shape[0]):
        _release(columns, known, chunk_rows, ends[i], 0, position, marks, before)


@njit
def _transfers_again(
    columns: Any, known: Any, chunk_rows: int, words: Any, outcomes: Any, ends: Any, position: int, timestamp_ns: int,
    tiers: Any, marks: Any, before: Any,
) -> None:  # fmt: skip
    """`known[row // chunk_rows]` is the position as of which a row was stored, few numbers that stay in the processor's
    caches; `ends[i]` the reservation that a post or void ends."""
    n = words.shape[0]
    fetched, has_relations = 0, has_rules(tiers, RELATIONS)
    for i in range(n):
        while fetched < min(n, i + FETCHED_AHEAD):
            for number in (words[fetched, _DEBIT], words[fetched, _CREDIT]):
                if 0 < number < columns.shape[0]:
                    prefetch_row(columns, number)
            fetched += 1
        if outcomes[i, _O_STATUS] & 0xFFFF != _OK or outcomes[i, _O_STATUS] & _DUPLICATE:
            continue
        flags, code, amount = (
            (words[i, _W_CODE_FLAGS] >> 16) & 0xFFFF, words[i, _W_CODE_FLAGS] & 0xFFFF, words[i, _W_AMOUNT]
        )  # fmt: skip
        debit, credit = words[i, _DEBIT], words[i, _CREDIT]
        is_end, may_expire = flags & (_POST | _VOID) != 0, layout.may_expire(words, i)
        if is_end:
            debit, credit = ends[i, 0], ends[i, 1]
            posted = np.int64(0)
            if flags & _POST:
                posted = amount if amount != 0 else ends[i, _AMOUNT]
            _release(columns, known, chunk_rows, ends[i], posted, position, marks, before)
        if known[debit // chunk_rows] < position:
            if not is_end:
                columns[debit, _D_PENDING if flags & _PENDING else _D_POSTED] += amount
                if columns[debit, TIER] & TIER_MASK and is_counted(code, tiers):
                    count(columns, tiers, debit, amount, before)
                if not is_bookkeeping(code):
                    if has_relations:
                        relate_payer(columns[debit], credit, amount, code, timestamp_ns, may_expire)
                    note_payer(columns[debit], credit, amount, code, timestamp_ns)
            elif has_relations:
                doubts.note_end(columns[debit], code, flags)
            columns[debit, _LAST] = (position << OFFSET_BITS) | i
            marks[debit] = CHANGED
        if known[credit // chunk_rows] < position:
            if not is_end:
                columns[credit, _C_PENDING if flags & _PENDING else _C_POSTED] += amount
                day_before = returned_day(code, words[i, _REFERENCE], tiers)
                if day_before >= 0 and not flags & _PENDING:
                    give_back(columns, credit, amount, day_before, before)
                if not is_bookkeeping(code):
                    if has_relations:
                        relate_payee(columns[credit], debit, amount, code, timestamp_ns, may_expire)
                    note_payee(columns[credit], debit, amount, timestamp_ns)
            columns[credit, _LAST] = (position << OFFSET_BITS) | i
            marks[credit] = CHANGED


class Redo:
    """Takes batch after batch of the stored history. `known`: of each `chunk_rows` rows the position as of which they
    were stored."""

    def __init__(
        self,
        columns: Int64s,
        marks: Any,
        known: Int64s,
        chunk_rows: int,
        accounts_total: int,
        past: Past,
        apply_verdicts: ApplyVerdicts,
    ) -> None:
        self.columns = columns
        self.accounts_total = accounts_total
        self.tiers = Tiers()
        self._marks, self._known, self._chunk_rows, self._past = marks, known, chunk_rows, past
        self._apply_verdicts = apply_verdicts
        self._before: Int64s = np.zeros(BEFORE_FIELDS, dtype=np.int64)

    def take(self, batch: AppliedBatch) -> None:
        """In the order in which the state does it (LedgerState.apply)."""
        if not batch.entry:
            return
        entry = decode_entry(batch.entry)
        if batch.expired:
            ends = np.array([self._past.reservation(reference) for reference in batch.expired], dtype=np.int64)
            _release_all(self.columns, self._known, self._chunk_rows, ends, batch.position, self._marks, self._before)
        self.tiers = self._past.tiers_at(batch.position)
        if entry.commands:
            self._commands(entry.commands, batch)
        if len(entry.payments):
            self._verdicts(entry, batch.position)
            if self.tiers.rules >= RELATIONS:
                self._doubts(entry, batch)
        if len(entry.transfers):
            self._transfers(words_of(entry.transfers), batch)

    def _transfers(self, words: Int64s, batch: AppliedBatch) -> None:
        ends: Int64s = np.zeros((len(words), len(Reservation._fields)), dtype=np.int64)
        settled = batch.outcomes[:, _O_STATUS] & (0xFFFF | _DUPLICATE) == 0
        for i in np.flatnonzero(settled & ((words[:, _W_CODE_FLAGS] >> 16) & (_POST | _VOID) != 0)).tolist():
            ends[i] = self._past.reservation(int(batch.outcomes[i, _O_ORIGINAL]))
        _transfers_again(
            self.columns, self._known, self._chunk_rows, words, batch.outcomes, ends, batch.position,
            batch.timestamp_ns, self.tiers.rows_at(batch.timestamp_ns), self._marks, self._before,
        )  # fmt: skip

    def _verdicts(self, entry: Entry, position: int) -> None:
        accounts, verdicts = verdicts_of(entry)
        accounts[(accounts < 0) | (accounts > self.accounts_total)] = 0
        accounts[self._known[accounts // self._chunk_rows] >= position] = 0  # which is nobody's
        tries = np.zeros(len(accounts), dtype=np.int64)
        self._apply_verdicts(self.columns, self.accounts_total, accounts, verdicts, self._marks, tries)

    def _doubts(self, entry: Entry, batch: AppliedBatch) -> None:
        for payer, record in doubts.eventful(entry.payments, self.accounts_total):
            if self._known[payer // self._chunk_rows] < batch.position:
                doubts.note_payment(self.columns[payer], record, batch.timestamp_ns)
                self._marks[payer] = CHANGED

    def _commands(self, packed: bytes, batch: AppliedBatch) -> None:
        seen: set[bytes] = set()
        for command in raft_pb2.Commands.FromString(packed).commands:
            kind = command.WhichOneof("action") or ""
            change = CHANGES.get(kind)
            if change is None or command.request_id in seen:
                continue
            seen.add(command.request_id)
            action = getattr(command, kind)
            first = self._past.remembered(command.request_id)
            if first is None or (first.outcome.position, first.outcome.status) != (batch.position, CommandStatus.OK):
                continue
            if self._known[action.account_number // self._chunk_rows] < batch.position:
                change(self, _NOTHING_ELSE, _NOTHING_ELSE, action, batch.timestamp_ns)
                self._marks[action.account_number] = CHANGED


class _NothingElse:
    """What a command asked of the past was in its favour; what it left beside the row is stored."""

    def account_by_handle(self, ledger: int, key: str, value: str) -> int:
        return 0

    def profile(self, account_number: int) -> Profile | None:
        return None

    def set_handle(self, ledger: int, key: str, value: str, account_number: int) -> None: ...

    def drop_handle(self, ledger: int, key: str, value: str) -> None: ...

    def set_profile(self, account_number: int, profile: Profile) -> None: ...


_NOTHING_ELSE = _NothingElse()
