"""Defines the memtable, which holds what has been applied since the last checkpoint and is not on disk yet.

At most two memtables exist: the active one, and the one that a checkpoint is writing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import count

import numpy as np

from node.ledger.entry import decode_entry, payments_in
from node.ledger.history import AppliedBatch, Document, Erasure, Int64s, Profile, Reservation, StoredCommand
from node.ledger.records import PAYMENT, reference_of
from node.ledger.tables import IdTable

COMMAND_BYTES = 1_500  # the memory that a new account's name, handles and request use
_KEYED = np.dtype({"names": ["key"], "formats": ["V16"], "itemsize": PAYMENT.itemsize})  # a record starts with its ID


@dataclass(slots=True)
class Memtable:
    ids: IdTable
    batches: dict[int, AppliedBatch] = field(default_factory=dict)
    payments: dict[bytes, int] = field(default_factory=dict)  # payment ID (see `id_key`) -> reference
    handles: dict[tuple[int, str, str], int] = field(default_factory=dict)  # 0 marks a removed handle
    handles_more: int = 0  # the net number of handles added
    handles_dropped: int = 0
    profiles: dict[int, Profile] = field(default_factory=dict)
    requests: dict[bytes, StoredCommand] = field(default_factory=dict)
    documents: dict[tuple[str, str], list[Document]] = field(default_factory=dict)  # versions, oldest first
    document_keys: dict[str, list[str]] = field(default_factory=dict)  # by kind
    # key ID -> wrapped customer key, or b"" once it is destroyed; see customer_keys.py
    customer_keys: dict[bytes, bytes] = field(default_factory=dict)
    erasures: list[Erasure] = field(default_factory=list)
    kinds_set: set[str] = field(default_factory=set)  # document kinds written since the store last checked
    documents_set: int = 0
    profiles_set: int = 0
    ended: dict[int, int] = field(default_factory=dict)  # pending transfer's reference -> its final state
    released: dict[int, Reservation] = field(default_factory=dict)  # what those transfers had reserved
    # the closings of days that ended, which the checkpoint finishes; see closings.py
    closings: list[Callable[[], list[tuple[bytes, bytes]]]] = field(default_factory=list)
    transfers: int = 0
    bytes_held: int = 0

    # The `Facts` interface, which commands write to.

    def set_handle(self, ledger: int, key: str, value: str, account_number: int) -> None:
        self.handles[ledger, key, value] = account_number
        self.handles_more += 1

    def drop_handle(self, ledger: int, key: str, value: str) -> None:
        self.handles[ledger, key, value] = 0
        self.handles_more -= 1
        self.handles_dropped += 1

    def set_profile(self, account_number: int, profile: Profile) -> None:
        self.profiles[account_number] = profile
        self.profiles_set += 1

    def set_document(self, document: Document) -> None:
        name = kind, key = document.kind, document.key
        if (versions := self.documents.get(name)) is None:
            self.documents[name] = [document]
            self.document_keys.setdefault(kind, []).append(key)
        else:
            versions.append(document)
        self.kinds_set.add(kind)
        self.documents_set += 1

    def destroy_key(self, erasure: Erasure) -> None:
        self.customer_keys[erasure.key_id] = b""
        self.erasures.append(erasure)

    def remember(self, request_id: bytes, remembered: StoredCommand) -> None:
        self.requests[request_id] = remembered

    def add(self, batch: AppliedBatch) -> None:
        self.batches[batch.position] = batch
        self.transfers += len(batch.outcomes)
        self.bytes_held += len(batch.entry) + batch.outcomes.nbytes + COMMAND_BYTES * len(batch.command_outcomes)
        self.note(batch)

    def note(self, batch: AppliedBatch) -> None:
        """Index a batch's ended pending transfers and its payment IDs. The first payment with an ID wins."""
        self.ended.update(batch.ended)
        self.released.update(batch.released)
        if batch.entry and payments_in(batch.entry):
            keys = decode_entry(batch.entry).payments.view(_KEYED)["key"].tolist()
            references = count(reference_of(batch.position, 0))
            deque(map(self.payments.setdefault, keys, references), 0)  # a loop that runs in C


def payment_ids(memtable: Memtable) -> tuple[Int64s, Int64s]:
    """Return a memtable's payment IDs as words, and their references."""
    references = np.fromiter(memtable.payments.values(), dtype=np.int64, count=len(memtable.payments))
    return id_words(memtable.payments), references


def id_key(number: int) -> bytes:
    return number.to_bytes(16, "little")


def id_words(keys: Iterable[bytes]) -> Int64s:
    """Convert ID keys to an (n, 2) array of low and high words, as the ID index uses them."""
    return np.frombuffer(bytearray(b"".join(keys)), np.int64).reshape(-1, 2)
