"""Provides the `History` for `verify`'s replay, in bounded memory.

IDs, payments, commands, handles, documents and ended pending transfers are looked up in the database. Only those of the
current window of batches are kept in memory.

The database is what is being verified, so a stored item is trusted only if it points to an earlier batch, whose items
were compared when it was replayed. An item that points to the wrong place is detected when its batch is replayed. An
item that no batch produces is detected by the total count.

Profiles and handles can change, and only their last state is stored. Those that differ from the stored state are
therefore kept in memory until a later batch changes them, and none may remain at the end of the history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

import numpy as np

from node.ledger import encrypted_text
from node.ledger.entry import decode_entry
from node.ledger.history import AppliedBatch, BrokenHistoryError, FirstSeen, Int64s, Profile, StoredCommand
from node.ledger.layout import ID_HI
from node.ledger.records import OFFSET_BITS
from node.ledger.state import LedgerState
from node.ledger.tables import IdTable
from node.storage.batch_codec import decode_batch, first_seen_in, open_batch
from node.storage.books import personal_data
from node.storage.books.documents import archived_form
from node.storage.books.ledger_snapshot import Snapshot
from node.storage.books.memtable import (
    Memtable,
    fact_items,
    handle_key,
    number_key,
    payment_ids,
    profile_in,
    remembered_in,
)

WINDOW_BYTES = 16 << 20  # the stored batches that are replayed before their results are compared
LOOKED_UP = ("requests", "documents", "ended")
_OFFSET_MASK = (1 << OFFSET_BITS) - 1


def windows_of(snapshot: Snapshot, problem: Callable[[str], None]) -> Iterator[list[AppliedBatch]]:
    """Yield all stored batches, oldest first, in windows of about `WINDOW_BYTES`."""
    window: list[AppliedBatch] = []
    size = 0
    for position, value in snapshot.batches():
        stored = decode_batch(value)
        if position != stored.position:
            problem(f"position {stored.position}: the batch is stored as {position}, which is the wrong key")
        window.append(stored)
        size += len(value)
        if size >= WINDOW_BYTES:
            yield window
            window, size = [], 0
    yield window


class ReplayedHistory:
    """The `History` of a state that is being replayed, which also compares the replay's results with the database."""

    def __init__(self, snapshot: Snapshot, state: LedgerState, problem: Callable[[str], None]) -> None:
        self._snapshot, self._problem = snapshot, problem
        self.state = state
        self._has_keys = (
            next(snapshot.document_versions(personal_data.KIND, personal_data.MASTER_KEY), None) is not None
        )
        self.memtable = Memtable(state.ids)
        self.totals: Counter[str] = Counter()  # database -> number of items that the replay produced
        self.unlike_stored: dict[int, Profile] = {}  # account -> replayed profile, if the stored one differs
        self.handles_unlike_stored: dict[tuple[int, str, str], int] = {}
        self._first_position = 1  # the first position of the current window
        self._ids: dict[int, tuple[Int64s, Int64s]] = {}  # for the window: position -> (IDs, references in the index)

    def begin(self, window: Sequence[AppliedBatch]) -> None:
        """Start a window, and look up all of its transfer IDs in the index at once."""
        self._first_position = self.state.position + 1
        parts = [(batch.position, _ids_of(batch)) for batch in window if len(batch.outcomes)]
        ids = np.concatenate([np.zeros((0, 2), dtype=np.int64), *(part for _, part in parts)])
        found = np.zeros(len(ids), dtype=np.int64)
        self._snapshot.find_ids(ids, found)
        at = 0
        for position, part in parts:
            self._ids[position] = part, found[at : at + len(part)]
            at += len(part)

    def applied(self, batch: AppliedBatch) -> None:
        """Record a replayed batch, and check that the index points to it for every ID that it was the first to use."""
        self.memtable.note(batch)
        if batch.recorded is None or not len(batch.recorded):
            return
        ids, found = self._ids[batch.position]
        self.totals["ids"] += len(batch.recorded)
        expected = (batch.position << OFFSET_BITS) | batch.recorded
        for at in np.flatnonzero(found[batch.recorded] != expected).tolist():
            low, high = (int(word) % (1 << 64) for word in ids[batch.recorded[at]])
            leads = int(found[batch.recorded[at]])
            self._problem(f"id {high << 64 | low:#034x}: the index points to {leads:#x}, not to {expected[at]:#x}")

    def settle(self) -> None:
        """Finish a window: compare its results with the database, and drop them from memory."""
        memtable = self.memtable
        self._compare_payments()
        self._compare_handles()
        for db, expected in fact_items(memtable):
            for key, value in expected if db in LOOKED_UP else ():
                self._compare(db, key, value)
            for key, value in expected if db == "profiles" else ():
                number = int.from_bytes(key, "big")
                self.unlike_stored.pop(number, None)
                if self._snapshot.get(db, key) != value:
                    self.unlike_stored[number] = memtable.profiles[number]
                self._compare_key(number, memtable.profiles[number].name)
        for erasure in memtable.erasures:
            if self._snapshot.get(personal_data.KEYS_DATABASE, erasure.key_id) != b"":
                self._problem(f"customer key {erasure.key_id.hex()}: it is stored, although it was destroyed")
        memtable.erasures.clear()
        memtable.customer_keys.clear()
        memtable.profiles.clear()
        memtable.handles.clear()
        memtable.payments.clear()
        memtable.requests.clear()
        memtable.documents.clear()
        memtable.ended.clear()
        memtable.released.clear()
        self.state.ids = memtable.ids = IdTable()
        self._ids = {}

    def _compare(self, db: str, key: bytes, value: bytes) -> None:
        stored = self._snapshot.get(db, key)
        is_older_form = db == "ended" and stored == value[:1]  # It stored only the state.
        if stored == value or is_older_form or (db == "documents" and stored == archived_form(value)):
            self.totals[db] += 1
        else:
            found = stored.hex() if stored is not None else "nothing"
            self._problem(f"{db} {key.hex()}: {found} is stored, but replaying the history gives {value.hex()}")

    def _compare_key(self, number: int, name: str) -> None:
        """Check that an encrypted name has a key, or the mark of its destruction. Keys are not in the history."""
        parts = encrypted_text.unpack(name) if self._has_keys else None
        if parts is not None and self._snapshot.get(personal_data.KEYS_DATABASE, parts[0]) is None:
            self._problem(f"account {number}: the key of its personal data is missing")

    def _compare_handles(self) -> None:
        self.totals["handles"] += self.memtable.handles_more
        self.memtable.handles_more = 0
        for handle, number in self.memtable.handles.items():
            self.handles_unlike_stored.pop(handle, None)
            if self._stored_handle(handle) != number:
                self.handles_unlike_stored[handle] = number

    def _stored_handle(self, handle: tuple[int, str, str]) -> int:
        return int.from_bytes(self._snapshot.get("handles", handle_key(*handle)) or b"", "big")

    def _compare_payments(self) -> None:
        ids, expected = payment_ids(self.memtable)
        found = np.zeros_like(expected)
        self._snapshot.find_ids(ids, found, "payments")
        self.totals["payments"] += int((found == expected).sum())
        keys = list(self.memtable.payments)
        for at in np.flatnonzero(found != expected).tolist():
            payment_id = int.from_bytes(keys[at], "little")
            if not self._came_before(payment_id, int(found[at])):
                leads = f"the index points to {int(found[at]):#x}, not to {int(expected[at]):#x}"
                self._problem(f"payment {payment_id:#034x}: {leads}")

    def _came_before(self, payment_id: int, reference: int) -> bool:
        """Return whether `reference` is a payment with this ID in an earlier window.

        The first payment with an ID wins.
        """
        position, offset = reference >> OFFSET_BITS, reference & _OFFSET_MASK
        value = self._snapshot.batch(position) if position < self._first_position else None
        if value is None:
            return False
        payments = open_batch(decode_batch(value)).entry.payments
        if offset >= len(payments):
            return False
        return int(payments["id_hi"][offset]) << 64 | int(payments["id_lo"][offset]) == payment_id

    # The `History` interface

    def find_ids(self, words: Int64s, out: Int64s) -> None:
        position = self.state.position + 1
        ids, leads = self._ids.get(position, (words[:0, : ID_HI + 1], out[:0]))
        if len(ids) == len(words) and np.array_equal(ids, words[:, : ID_HI + 1]):
            found = leads.copy()
        else:
            found = np.zeros(len(words), dtype=np.int64)
            self._snapshot.find_ids(words, found)
        found[found >> OFFSET_BITS >= position] = 0
        np.copyto(out, found, where=out == 0)

    def first_seen(self, reference: int) -> FirstSeen:
        value = self._snapshot.batch(reference >> OFFSET_BITS)
        if value is None:
            raise BrokenHistoryError(f"no batch at {reference >> OFFSET_BITS}")
        return first_seen_in(open_batch(decode_batch(value)), reference & _OFFSET_MASK)

    def pending_end(self, reference: int) -> int:
        """Return the final state of a pending transfer that ended in this window or an earlier one."""
        stored = self._snapshot.get("ended", number_key(reference))
        return self.memtable.ended.get(reference) or (stored[0] if stored else 0)

    def account_by_handle(self, ledger: int, key: str, value: str) -> int:
        """Return the account with this handle at this point of the replay, or 0.

        A stored handle counts only if it is already in the account's replayed profile.
        """
        handle = (ledger, key, value)
        for known in (self.memtable.handles, self.handles_unlike_stored):
            if handle in known:
                return known[handle]
        number = self._stored_handle(handle)
        profile = self.profile(number)
        return number if profile and (key, value) in profile.handles else 0

    def may_remember_any(self, request_ids: list[bytes]) -> bool:
        return True

    def remembered(self, request_id: bytes) -> StoredCommand | None:
        found = self.memtable.requests.get(request_id)
        stored = self._snapshot.get("requests", request_id) if found is None else None
        if stored is not None and (earlier := remembered_in(stored)).outcome.position < self._first_position:
            return earlier
        return found

    def profile(self, account_number: int) -> Profile | None:
        found = self.memtable.profiles.get(account_number) or self.unlike_stored.get(account_number)
        if found is not None or account_number > self.state.accounts_total:
            return found
        stored = self._snapshot.get("profiles", number_key(account_number))
        return profile_in(stored) if stored is not None else None

    def current_versions(self, kind: str, keys: list[str]) -> list[int]:
        return [self.document_version(kind, key) for key in keys]

    def document_version(self, kind: str, key: str) -> int:
        versions = self.memtable.documents.get(kind, {}).get(key)
        found = versions[-1] if versions else self._snapshot.document_before(kind, key, self._first_position)
        return 0 if found is None else found.version


def _ids_of(batch: AppliedBatch) -> Int64s:
    transfers = decode_entry(batch.entry).transfers
    return np.stack([transfers["id_lo"].astype(np.int64), transfers["id_hi"].astype(np.int64)], axis=1)
