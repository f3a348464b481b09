"""Reads the applied ledger state, for the state machine and for other threads. Memory is searched before the disk."""

from __future__ import annotations

import math
import threading
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import contextmanager
from functools import partial
from itertools import islice
from typing import TypeVar

import numpy as np
from blake3 import blake3

from node.ledger import layout, ruleset
from node.ledger.columns import Column
from node.ledger.entry import BATCH_PAYMENTS_MAX, PAYMENT_TICK_NS
from node.ledger.generation import Generation
from node.ledger.history import (
    AppliedBatch,
    BrokenHistoryError,
    Document,
    Erasure,
    FirstSeen,
    Int64s,
    Profile,
    StoredCommand,
)
from node.ledger.layout import ID_HI
from node.ledger.records import OFFSET_BITS, TRANSFER_WORDS, TransferFlag, answered_id, split_id
from node.ledger.state import LedgerState
from node.ledger.statuses import PaymentStatus
from node.payments import receipts
from node.payments.receipts import POSITIONS, ParsedReceipt, Receipts
from node.storage.batch_codec import BatchBytes, OpenBatch, chain_hash_of, decode_batch, first_seen_in, open_batch
from node.storage.books.documents import Versions
from node.storage.books.ledger_db import LedgerDb
from node.storage.books.long_readers import GrowthGuard
from node.storage.books.memtable import Memtable, id_key, id_words
from node.storage.books.payments_made import (
    PRINCIPALS,
    Batches,
    Debit,
    Move,
    PaymentMade,
    Principal,
    PrincipalScans,
    debits_of,
    moves_of,
    payments_made,
)
from node.storage.books.personal_data import CONVERTERS, PersonalData
from node.storage.books.replies import StoredPayment, StoredTransfer, is_applied, stored_payment, stored_transfer
from node.storage.books.reservations import COURT, NOBODY, HeldChain, held_chain_in, reserved_for_in
from node.storage.books.row_chunks import RowBound
from node.storage.books.row_sums import POSTED_FIELDS, RowScan
from node.storage.books.verify import VerifyReport, verify_history

T = TypeVar("T")
_OFFSET_MASK = (1 << OFFSET_BITS) - 1
_FIRST_GENERATION = Generation()
_NO_VERSIONS: Versions = {}
DOCUMENTS_PAGE_MAX = 1_000
NO_LAST_KEY = "\U0010ffff"  # sorts after every key
LEDGER_HASH_FORM = 1  # increase this when the hash's input changes, because releases run side by side


class UnknownReferenceError(Exception):
    """A statement page was to start at a reference that is not an applied transfer of that account."""


class LedgerReader:
    """The read-only half of `LedgerStore`."""

    personal: PersonalData
    _db: LedgerDb
    _state: LedgerState
    _bound: RowBound
    _reserve_bytes: int
    # Held while an entry is applied, because its references enter the rows and ID table before its batch is readable.
    _applying: threading.Lock
    _applied_position: int
    _active: Memtable
    _flushing: Memtable | None
    _generations: tuple[Generation, ...]  # all generations after the first
    _principal_scans: PrincipalScans
    _receipts: Receipts | None  # set once the log contains the receipt key

    @property
    def receipts(self) -> Receipts:
        """Return the receipt generator for all payments that have been applied so far."""
        if self._receipts is None and (key := self.document(receipts.KIND, receipts.KEY)) is not None:
            self._receipts = Receipts(key, self._generations)
        return self._receipts or Receipts()

    @property
    def generation(self) -> Generation:
        return max(self._generations) if self._generations else _FIRST_GENERATION

    def restore_that_lost(self, position: int) -> Generation | None:
        """Return the restore that skipped this position, or None."""
        return next((one for one in self._generations if one.behind < position < one.position), None)

    def stored_from(self, position: int) -> int:
        """Return this position, or the next existing one if a restore skipped it."""
        restore = self.restore_that_lost(position) if self._generations else None
        return restore.position if restore is not None else position

    def stored_up_to(self, position: int) -> int:
        """Return this position, or the previous existing one if a restore skipped it."""
        restore = self.restore_that_lost(position) if self._generations else None
        return restore.behind if restore is not None else position

    def _memtables(self) -> tuple[Memtable, ...]:
        # Read the active memtable first. Meanwhile it can only become the flushing one, whose data is on disk before it
        # is dropped.
        active = self._active
        flushing = self._flushing
        return (active, flushing) if flushing is not None else (active,)

    def find_ids(self, words: Int64s, out: Int64s) -> None:
        """Fill `out` with the references of IDs from before the active memtable, which the state searches itself."""
        flushing = self._flushing  # read first: its data is on disk before it is dropped
        if flushing is not None and not flushing.ids.find_ids(words, out):
            return
        self._db.find_ids(words, out)

    def _batch(self, position: int) -> AppliedBatch | None:
        for memtable in self._memtables():
            batch = memtable.batches.get(position)
            if batch is not None:
                return batch
        value = self._db.batch(position)
        return decode_batch(value) if value is not None else None

    def _copied(self, reference: int, take: Callable[[OpenBatch, int], T]) -> T:
        """Return what `take` extracts for one record, without copying the record's whole batch."""
        position, offset = reference >> OFFSET_BITS, reference & _OFFSET_MASK
        for memtable in self._memtables():
            batch = memtable.batches.get(position)
            if batch is not None:
                return take(open_batch(batch), offset)
        return self._db.from_batch(position, lambda opened: take(opened, offset))

    def from_entry(self, position: int, take: Callable[[OpenBatch], T]) -> T:
        """Return what `take` copies out of an applied entry. The entry's own arrays are valid only during the call."""
        return self._copied(position << OFFSET_BITS, lambda opened, _: take(opened))

    def payment_at(self, reference: int) -> StoredPayment:
        return self._copied(reference, stored_payment)

    def first_seen(self, reference: int) -> FirstSeen:
        return self._copied(reference, first_seen_in)

    def pending_end(self, reference: int) -> int:
        for memtable in self._memtables():
            state = memtable.ended.get(reference, 0)
            if state or reference >> OFFSET_BITS in memtable.batches:  # Older data cannot hold its end.
                return state
        return self._db.ended(reference)

    def ended_among(self, references: Sequence[int]) -> set[int]:
        """Return the references of those pending transfers that have ended, in at most one read transaction."""
        memtables = self._memtables()
        older = [one for one in references if one >> OFFSET_BITS not in memtables[0].batches]
        return self._db.ended_among(older).union(*[memtable.ended.keys() & references for memtable in memtables])

    def account_by_handle(self, ledger: int, key: str, value: str) -> int:
        for memtable in self._memtables():
            number = memtable.handles.get((ledger, key, value))
            if number is not None:
                return number
        return self._db.account_by_handle(ledger, key, value)

    def accounts_with_handle(self, ledger: int, key: str) -> set[int]:
        """Return the accounts that have a handle of this kind. Some may have lost it since the last checkpoint."""
        recent = [item for memtable in self._memtables() for item in memtable.handles.copy().items()]
        found = {number for handle, number in recent if number and handle[:2] == (ledger, key)}
        return found.union(self._db.accounts_with_handle(ledger, key))

    def may_remember_any(self, request_ids: list[bytes]) -> bool:
        """Check many IDs with one lookup. The IDs of a transaction are consecutive, so no stored ID lies between."""
        if not all(memtable.requests.keys().isdisjoint(request_ids) for memtable in self._memtables()):
            return True
        return self._db.has_request_between(min(request_ids), max(request_ids))

    def remembered(self, request_id: bytes) -> StoredCommand | None:
        found = self._active.requests.get(request_id)  # same order as `_memtables`, at a third of its cost
        if found is None and (flushing := self._flushing) is not None:
            found = flushing.requests.get(request_id)
        return found if found is not None else self._db.remembered(request_id)

    def customer_key(self, key_id: bytes) -> bytes | None:
        """Return a wrapped customer key, b"" if it was destroyed, or None if it never existed."""
        for memtable in self._memtables():
            if (found := memtable.customer_keys.get(key_id)) is not None:
                return found
        return self._db.customer_key(key_id)

    def customer_key_ids(self, page_size: int) -> Iterator[list[bytes]]:
        """Yield pages in which the ID of every existing customer key appears at least once."""
        recent, after = [key_id for memtable in self._memtables() for key_id in list(memtable.customer_keys)], b""
        for first in range(0, len(recent), page_size):
            yield recent[first : first + page_size]
        while page := self._db.customer_key_ids(after, page_size):
            yield page
            after = page[-1]

    def erasures(self) -> set[Erasure]:
        return {one for memtable in self._memtables() for one in memtable.erasures[:]}.union(self._db.erasures())

    def created_ns(self, account_number: int) -> int:
        """Return the time at which an account was created, or 0 if it does not exist."""
        exists = 0 < account_number <= self._state.accounts_total
        return int(self._state.columns.item(account_number, Column.CREATED_NS)) if exists else 0

    # Methods whose names begin with `stored_` return personal data in its encrypted form. The others decrypt it.

    def profile(self, account_number: int) -> Profile | None:
        stored = self.stored_profile(account_number)
        return self.personal.profile(account_number, stored) if stored is not None else None

    def stored_profile(self, account_number: int) -> Profile | None:
        for memtable in self._memtables():
            found = memtable.profiles.get(account_number)
            if found is not None:
                return found
        return self._db.profile(account_number)

    def document(self, kind: str, key: str) -> Document | None:
        stored = self.stored_document(kind, key)
        return self.personal.document(stored) if stored is not None and kind in CONVERTERS else stored

    def stored_document(self, kind: str, key: str) -> Document | None:
        versions = self._active.documents.get(kind, _NO_VERSIONS).get(key)  # same order as `_memtables`, but cheaper
        if not versions and (flushing := self._flushing) is not None:
            versions = flushing.documents.get(kind, _NO_VERSIONS).get(key)
        return versions[-1] if versions else self._db.document(kind, key)

    def document_version(self, kind: str, key: str) -> int:
        """Return a document's current version, or 0. This never reads the archive."""
        versions = self._active.documents.get(kind, _NO_VERSIONS).get(key)
        if not versions and (flushing := self._flushing) is not None:
            versions = flushing.documents.get(kind, _NO_VERSIONS).get(key)
        return versions[-1].version if versions else self._db.document_version(kind, key)

    def _recent_documents(self, kind: str) -> list[Versions]:
        """Return each memtable's documents of this kind, the older memtable's first."""
        return [one.documents[kind] for one in reversed(self._memtables()) if kind in one.documents]

    def current_versions(self, kind: str, keys: list[str]) -> list[int]:
        """Do `document_version` for many documents in at most one read transaction."""
        found = {key: one[key][-1].version for one in self._recent_documents(kind) for key in keys if key in one}
        if len(found) < len(keys):
            found |= self._db.current_versions(kind, [key for key in keys if key not in found])
        return [found.get(key, 0) for key in keys]

    def document_bodies(self, kind: str, keys: Sequence[str]) -> list[bytes | None]:
        """Return the current body of each of these documents, or None."""
        if kind in CONVERTERS:
            return [None if (one := self.document(kind, key)) is None else one.body for key in keys]
        found: dict[str, bytes | None]
        found = {key: one[key][-1].body for one in self._recent_documents(kind) for key in keys if key in one}
        if older := [key for key in keys if key not in found]:
            found.update(zip(older, self._db.document_bodies(kind, older), strict=True))
        return [found[key] for key in keys]

    def documents(
        self, kind: str, after_key: str = "", limit: int = DOCUMENTS_PAGE_MAX, last_key: str = NO_LAST_KEY
    ) -> list[Document]:
        """Return a page of a kind's current documents in key order, up to `last_key`.

        Pass the page's last key as `after_key` for the next page.
        """
        return [*map(self.personal.document, self.stored_documents(kind, after_key, limit, last_key))]

    def stored_documents(self, kind: str, after_key: str, limit: int, last_key: str = NO_LAST_KEY) -> list[Document]:
        recent = self._recent_documents(kind)
        found = {document.key: document for document in self._db.documents(kind, after_key, limit, last_key)}
        for of_kind in recent:
            for key in sorted(one for one in of_kind.copy() if one > after_key)[:limit]:
                found[key] = of_kind[key][-1]
        return [found[key] for key in sorted(found)[:limit] if key <= last_key]

    def document_versions(
        self, kind: str, key: str, before_version: int = 0, limit: int = DOCUMENTS_PAGE_MAX
    ) -> list[Document]:
        """Return a page of a document's versions below `before_version`, newest first. With 0, start at the newest."""
        memtables = self._memtables()
        found = {one.version: one for one in self._db.document_versions(kind, key, before_version, limit)}
        for memtable in memtables:
            versions = memtable.documents.get(kind, _NO_VERSIONS).get(key, [])
            end = (
                bisect_left(versions, before_version, key=lambda one: one.version) if before_version else len(versions)
            )
            found.update((one.version, one) for one in versions[max(end - limit, 0) : end])
        return [self.personal.document(found[version]) for version in sorted(found, reverse=True)[:limit]]

    def references(self, ids: Int64s) -> Int64s:
        """Return the reference of each transfer ID's first use, or 0. Each row of `ids` is a low and a high word."""
        words, out = np.zeros((len(ids), TRANSFER_WORDS), dtype=np.int64), np.zeros(len(ids), dtype=np.int64)
        words[:, : ID_HI + 1] = ids
        with self._applying:
            if self._active.ids.find_ids(words, out):
                self.find_ids(words, out)
        return out

    def are_used(self, numbers: Sequence[int]) -> list[bool]:
        """Return whether each transfer ID is taken, which costs little more than one `lookup_transfer`."""
        return [*map(bool, self.references(id_words(map(id_key, numbers))).tolist())] if numbers else []

    def lookup_transfer(self, number: int) -> StoredTransfer | None:
        low, high = split_id(number)
        with self._applying:
            reference = self._active.ids.find(low, high)
            if not reference:
                words, out = np.zeros((1, TRANSFER_WORDS), dtype=np.uint64), np.zeros(1, dtype=np.int64)
                words[0, 0], words[0, ID_HI] = low, high
                self.find_ids(words.view(np.int64), out)
                reference = out.item()
        return self.transfer_at(reference) if reference else None

    def reserved_for(self, references: Int64s) -> Int64s:
        """Return each reservation's purpose and accounts (see reservations.py). Each batch is opened once."""
        found = np.zeros((len(references), 3), dtype=np.int64)
        positions = references >> OFFSET_BITS
        for position in np.unique(positions).tolist():
            mine = positions == position
            found[mine] = self.from_entry(position, partial(reserved_for_in, offsets=references[mine] & _OFFSET_MASK))
        for at in np.flatnonzero(found[:, 0] == COURT).tolist():
            if self.rules_at(positions.item(at)) < ruleset.ATOMIC_GROUPS:  # Any client could then use the code.
                found[at, 0] = NOBODY
        return found

    def rules_at(self, position: int) -> int:
        """Return the rules version that was in force before this position."""
        if (newest := self.document(ruleset.KIND, ruleset.KEY)) is not None and newest.position < position:
            return ruleset.parse_version(newest.body)
        earlier = (one for one in self.document_versions(ruleset.KIND, ruleset.KEY) if one.position < position)
        return next((ruleset.parse_version(one.body) for one in earlier), ruleset.FIRST)

    def waiting_references(
        self, codes: Sequence[int], *, debit_account: int = 0, held: bool = False, timed: bool | None = None
    ) -> list[int]:
        """Return the references of `waiting_rows`, oldest first."""
        rows = self.waiting_rows(codes, debit_account=debit_account, held=held, timed=timed)
        return sorted(rows[:, layout.P_REF].tolist())

    def waiting_rows(
        self, codes: Sequence[int], *, debit_account: int = 0, held: bool = False, timed: bool | None = None
    ) -> Int64s:
        """Return the rows of the active pending transfers with these codes.

        `held` adds the raw transfers that the fraud check held. A non-zero `debit_account` selects one payer. `timed`
        selects only the transfers with a time-out (True) or only those without (False).
        """
        with self._applying:
            if not debit_account:
                return self._state.pending.rows_of_codes([*codes, layout.HELD_CODE] if held else codes, timed=timed)
            if not int(self._state.columns[debit_account, Column.DEBITS_PENDING]):
                return np.empty((0, layout.PENDING_FIELDS), np.int64)  # the usual case
            rows = self._state.pending.rows_of_payer(debit_account)
        code = rows[:, layout.P_CODE]
        wanted = np.isin(code, codes) | (held & (code >= layout.HELD_CODE))
        if timed is not None:
            wanted &= (rows[:, layout.P_EXPIRES_NS] != 0) == timed
        return rows.compress(wanted, axis=0)

    def count_held(self, codes: Sequence[int], ending_by_ns: int) -> tuple[int, int]:
        """Count the active pending transfers with a time-out that have these codes or were held by the fraud check.

        Return that count, and how many of them expire by `ending_by_ns`.
        """
        expires_ns = self.waiting_rows(codes, held=True, timed=True)[:, layout.P_EXPIRES_NS]
        return len(expires_ns), int((expires_ns <= ending_by_ns).sum())

    def held_chain(self, reference: int) -> HeldChain | None:
        """Return the chain of raw transfers held with this one, or None if the fraud check did not hold it."""
        return self._copied(reference, held_chain_in)

    def transfer_at(self, reference: int) -> StoredTransfer:
        return self.filled(self._copied(reference, stored_transfer))

    def filled(self, stored: StoredTransfer) -> StoredTransfer:
        """Fill the empty fields of a post or void from its pending transfer, and return it."""
        if not (original := int(stored.outcome["original"])):
            return stored
        left_empty = [name for name in ("debit_account", "credit_account", "ledger") if not int(stored.record[name])]
        if int(stored.record["flags"]) & TransferFlag.POST and not int(stored.record["amount_minor"]):
            left_empty.append("amount_minor")  # 0 means the whole pending amount
        if left_empty:
            pending = self._copied(original, stored_transfer).record
            for name in left_empty:
                stored.record[name] = pending[name]
        return stored

    def statement(self, account_number: int, before_reference: int, limit: int) -> list[StoredTransfer]:
        """Return a page of an account's transfers before `before_reference`, newest first. With 0, start at the newest.

        Raise UnknownReferenceError if `before_reference` is not an applied transfer of this account.
        """
        if before_reference:
            reference = self.behind(before_reference, account_number)
        else:
            _, reference = self.newest_move(account_number)
        return list(islice(self.history(account_number, reference), limit))

    def history(self, account_number: int, reference: int) -> Iterator[StoredTransfer]:
        """Yield an account's transfers from `reference` backwards, following each transfer's link.

        With 0, yield none.
        """
        while reference:
            stored = self.transfer_at(reference)
            yield stored
            reference = self._previous(stored, account_number)

    def debits(self, account_number: int, reference: int, count: int) -> Iterator[Debit]:
        """Yield the account's outgoing transfers among the `count` transfers from `reference` backwards.

        Many callers stop early, so the first scan is short, and no archived entry is read in advance.
        """
        read = 0
        while reference and count > 0:
            bounds = min(2 * read + 6, count), min(reference >> OFFSET_BITS, self._db.archived_position + 1)
            with self._scanned_batches() as batches:
                debits, reference, read = debits_of(batches, account_number, reference, *bounds)
            yield from debits
            count -= read

    def payments_made(
        self, accounts: Sequence[int], references: Sequence[int], transfers_max: int, codes: Set[int] = PRINCIPALS,
        *, archived_max: float = math.inf,
    ) -> list[tuple[list[PaymentMade], int]]:  # fmt: skip
        """Return each account's payments among at most `transfers_max` transfers from its reference backwards.

        Each result also has the reference of the next unread transfer, or 0 if the history ends there. The scan also
        stops once it has read `archived_max` archived entries.
        """
        with self._scanned_batches(archived_max) as batches:
            return [
                payments_made(batches, *one, transfers_max, codes) for one in zip(accounts, references, strict=True)
            ]

    def principals_from(
        self, scans: Sequence[tuple[int, int, int]], transfers_max: int
    ) -> list[list[Principal] | None]:
        """Do `PrincipalScans.find` for many scans, each a payer, an account and the earliest time."""
        newest = self.applied_table([account for _, account, _ in scans])[:, Column.LAST_REFERENCE].tolist()
        with self._scanned_batches() as batches:
            return [
                self._principal_scans.find(batches, *scan, reference, transfers_max)
                for scan, reference in zip(scans, newest, strict=True)
            ]

    def moves(self, account: int, newest: tuple[int, int] | None = None, after: int = 0) -> Iterator[Move]:
        """Yield the changes of an account's posted balance, newest first. No LMDB transaction stays open.

        They begin at `newest`, a result of `newest_move`, and end before the transfer with the reference `after`.
        """
        balance_minor, reference = newest or self.newest_move(account)
        while reference > after:
            with self._scanned_batches() as batches:
                moves, reference = moves_of(batches, account, reference, balance_minor, after)
            for move in moves:
                balance_minor = move.before_minor
                yield move

    @contextmanager
    def _scanned_batches(self, archived_max: float = math.inf) -> Iterator[Batches]:
        memtables = self._memtables()  # read first: their batches are on disk before they are dropped
        with self._db.stored_batches() as stored:

            def read(position: int) -> BatchBytes:
                for memtable in memtables:
                    if (batch := memtable.batches.get(position)) is not None:
                        return batch.timestamp_ns, memoryview(batch.entry), batch.outcomes.data
                return stored(position)

            yield Batches(read, self._db.archived_position, archived_max)

    def behind(self, reference: int, account_number: int) -> int:
        """Return the reference of the account's previous transfer, or 0.

        Raise UnknownReferenceError if `reference` is not an applied transfer of this account.
        """
        return self._previous(self._page_start(reference, account_number), account_number)

    def _page_start(self, reference: int, account_number: int) -> StoredTransfer:
        position, offset = reference >> OFFSET_BITS, reference & _OFFSET_MASK
        batch = self._batch(position) if 0 < position <= self._applied_position else None
        if batch is not None and offset < len(batch.outcomes) and is_applied(batch.outcomes[offset]):
            stored = self.transfer_at(reference)
            if account_number in (int(stored.record["debit_account"]), int(stored.record["credit_account"])):
                return stored
        raise UnknownReferenceError(f"{reference:#x} is not an applied transfer of account {account_number}")

    @staticmethod
    def _previous(stored: StoredTransfer, account_number: int) -> int:
        if int(stored.record["debit_account"]) == account_number:
            return int(stored.outcome["debit_previous"])
        if int(stored.record["credit_account"]) == account_number:
            return int(stored.outcome["credit_previous"])
        raise BrokenHistoryError(f"the history of account {account_number} leads to another account's transfer")

    def lookup_payment(self, number: int) -> StoredPayment | None:
        """Return the first payment with this ID, or None. For an answered challenge, return the answer's record.

        A later payment with the same ID, proposed by a leader that had not seen the first, has no effect.
        """
        stored = self._payment(number)
        if stored is None or int(stored.record["status"]) != PaymentStatus.PAYMENT_CHALLENGED:
            return stored
        answered = self._payment(answered_id(number))
        return answered if answered is not None and int(answered.record["answer"]) else stored

    def _payment(self, number: int) -> StoredPayment | None:
        reference = self.payment_reference(number)
        return self._copied(reference, stored_payment) if reference else None

    def payment_reference(self, number: int) -> int:
        """Return the reference (position and offset) of the first payment with this ID, or 0."""
        return self.payment_references([number])[0]

    def payment_references(self, numbers: Sequence[int]) -> list[int]:
        """Return the references of many payment IDs at once, which costs little more than one look-up."""
        memtables, keys = self._memtables(), list(map(id_key, numbers))
        references = self._db.payments(keys)
        for known in (memtable.payments for memtable in reversed(memtables)):
            if not known.keys().isdisjoint(keys):
                references = [found or known.get(key, 0) for found, key in zip(references, keys, strict=True)]
        return references

    def payments_at(self, place: ParsedReceipt) -> Iterator[StoredPayment]:
        """Yield the payments that a keyed or unkeyed receipt may identify. The caller must compare their receipts."""
        tick = self.receipts.tick_of(place)
        if tick is not None and (position := self.position_at(tick * PAYMENT_TICK_NS)) <= self._applied_position:
            offset = self.timestamp_at(position) // PAYMENT_TICK_NS - tick
            opened = self._open_or_none(position) if 0 <= offset < BATCH_PAYMENTS_MAX else None
            if opened is not None and offset < len(opened.entry.payments):
                yield stored_payment(opened, offset)
        yield from self._unkeyed_payments_at(place)

    def _unkeyed_payments_at(self, place: ParsedReceipt) -> Iterator[StoredPayment]:
        """Yield the payment at the receipt's offset in every entry of its time span whose position fits its code."""
        last, span_ns, offset = self._applied_position, place.span_ns, place.offset
        position = place.first_position_from(max(self.position_at(span_ns[0]), 1))
        while position <= last:
            if (stored := self.stored_from(position)) != position:
                position = place.first_position_from(stored)
                continue
            opened = self._open_or_none(position)
            if opened is not None and opened.batch.timestamp_ns >= span_ns[1]:
                return
            if opened is not None and offset < len(opened.entry.payments):
                yield stored_payment(opened, offset)
            position += POSITIONS

    def position_at(self, timestamp_ns: int) -> int:
        """Return the first applied position at or after this time, or else the next position to be applied."""
        positions = self._db.positions_around(timestamp_ns, self._applied_position)
        return self.stored_from(positions.start + bisect_left(positions, timestamp_ns, key=self.timestamp_at))

    def timestamp_at(self, position: int) -> int:
        """Return the timestamp of the entry at this position, or of the next one if a restore skipped it."""
        position = self.stored_from(position)
        for memtable in self._memtables():
            batch = memtable.batches.get(position)
            if batch is not None:
                return batch.timestamp_ns
        return self._db.timestamp_at(position)

    def _open_or_none(self, position: int) -> OpenBatch | None:
        """Return the decoded batch at this position, or None if it is missing or a leader's no-op."""
        batch = self._batch(position)
        return open_batch(batch) if batch is not None and batch.entry else None

    def posted_now(self) -> tuple[int, Int64s]:
        """Return the applied position, and its totals as int64 (n, 4): ledger, kind, debits posted, credits posted."""
        with self._applying:
            position, scan = self._applied_position, RowScan(self._state.rows, self._state.accounts_total)
        return position, scan.finish()[0][:, :POSTED_FIELDS]

    def applied_row(self, account_number: int) -> Int64s:
        """Return a copy of an account's row, taken between two entries so that its last transfer is readable."""
        with self._applying:
            row: Int64s = self._state.columns[account_number]
        return row

    def applied_table(self, account_numbers: Sequence[int]) -> Int64s:
        """Return copies of these rows, taken between the same two entries. An unknown account reads as zeros."""
        with self._applying:
            rows: Int64s = self._state.columns[account_numbers]
        return rows

    def applied_rows(self, account_numbers: Sequence[int]) -> dict[int, Int64s]:
        """Return copies of the rows of those accounts that exist, all taken between the same two entries."""
        with self._applying:
            known = [number for number in account_numbers if 0 < number <= self._state.accounts_total]
            rows = self._state.columns[known]
        return dict(zip(known, rows, strict=True))

    def newest_move(self, account_number: int) -> tuple[int, int]:
        """Return an account's balance and the reference of its last transfer, which is 0 if it has none."""
        with self._applying:
            row = self._state.columns[account_number]
            return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED]), int(row[Column.LAST_REFERENCE])

    # --- hashes and verification ---

    def chain_hash_at(self, position: int) -> bytes | None:
        """Return the hash chain's value at this position, or None if no batch is stored there."""
        position = self.stored_up_to(position)
        for memtable in self._memtables():
            batch = memtable.batches.get(position)
            if batch is not None:
                return batch.chain_hash
        value = self._db.batch(position)
        return chain_hash_of(value) if value is not None else None

    def export(
        self, first: int, last: int, bytes_max: int, is_over: Callable[[], bool] = lambda: False
    ) -> list[AppliedBatch]:
        """Return the applied batches from `first` to `last`, and at least one. This is thread-safe.

        The result ends early once it reaches `bytes_max`, or when `is_over()` returns true.
        """
        batches: list[AppliedBatch] = []
        size, first = 0, self.stored_from(first)
        while first <= last and size < bytes_max:
            batch = self._batch(first)
            if batch is None:
                raise BrokenHistoryError(f"no batch is stored at {first}, though it was applied")
            batches.append(batch)
            size += len(batch.entry) + batch.outcomes.nbytes
            first = self.stored_from(first + 1)
            if is_over():
                break
        return batches

    @property
    def database(self) -> LedgerDb:
        """Return the underlying database, for code that reads all of it (scrub.py and snapshot_files.py)."""
        return self._db

    def state_hash(self) -> bytes:
        """Return the state hash at the applied position, after waiting for any entry that is being applied."""
        with self._applying:
            return self._state.state_hash()

    def state_hash_at(self, position: int) -> tuple[int, bytes]:
        """Return the newest position up to this one whose state hash is available, and that hash, or (0, b"")."""
        with self._applying:
            if position == self._applied_position:
                return position, self._state.state_hash()
            return self._kept_hash(position)

    def ledger_hash_kept(self, position: int) -> tuple[int, bytes]:
        """Return a kept position and the hash of the whole ledger there, or (0, b""). Call this on the engine thread.

        The hash covers the state and, through the hash chain, every outcome including refusals.
        """
        at, state = self._kept_hash(position)
        if not at:
            return 0, b""
        digest = blake3(state + (self.chain_hash_at(at) or b"")).digest()
        return at, bytes([LEDGER_HASH_FORM]) + digest[1:]

    def _kept_hash(self, position: int) -> tuple[int, bytes]:
        hashes = self._state.hashes
        at = position - position % self._state.hash_every
        return (at, hashes[at]) if at in hashes else (0, b"")

    @property
    def row_bound(self) -> RowBound:
        return self._bound

    def growth_guard(self) -> GrowthGuard:
        """Return the guard for a long read that begins now."""
        return GrowthGuard(self._db.folder, self._db.map_bytes(), self._reserve_bytes)

    def verify(self, is_unwanted: Callable[[], bool] = lambda: False, spare_bytes: int = 0) -> VerifyReport:
        """Recompute every balance and the hash chain from the stored history up to the last checkpoint, and report.

        `spare_bytes` is the memory that it may use (see verify.py). Raise ReaderCancelledError if the ledger's
        file grows too much meanwhile.
        """
        guard = self.growth_guard()

        def must_stop() -> bool:
            guard.check()
            return is_unwanted()

        with self._db.snapshot() as snapshot:
            return verify_history(snapshot, must_stop, self._db.folder, self._bound, spare_bytes)
