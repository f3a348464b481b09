"""What was applied since a checkpoint and is not on disk yet. Two of them exist at most: one that grows and one that
is being written."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import count

import numpy as np

from node.ledger.entry import decode_entry, payments_in
from node.ledger.history import AppliedBatch, Document, Int64s, Profile, Remembered, Reservation
from node.ledger.records import PAYMENT, reference_of
from node.ledger.tables import IdTable

COMMAND_BYTES = 1_500  # what a new account's name, handles and request hold until they are on disk
_KEYED = np.dtype({"names": ["key"], "formats": ["V16"], "itemsize": PAYMENT.itemsize})  # a record begins with its id


@dataclass(slots=True)
class Memtable:
    ids: IdTable
    batches: dict[int, AppliedBatch] = field(default_factory=dict)
    payments: dict[bytes, int] = field(default_factory=dict)  # payment id, as `id_key` has it -> reference
    handles: dict[tuple[int, str, str], int] = field(default_factory=dict)  # 0 = it names no account any more
    handles_more: int = 0  # than before
    handles_dropped: int = 0
    profiles: dict[int, Profile] = field(default_factory=dict)
    requests: dict[bytes, Remembered] = field(default_factory=dict)
    documents: dict[tuple[str, str], list[Document]] = field(default_factory=dict)  # versions, oldest first
    document_keys: dict[str, list[str]] = field(default_factory=dict)  # by kind
    kinds_set: set[str] = field(default_factory=set)  # of documents, since the store has last looked
    documents_set: int = 0
    profiles_set: int = 0
    ended: dict[int, int] = field(default_factory=dict)  # pending reference -> state in which it ended
    released: dict[int, Reservation] = field(default_factory=dict)  # what it had reserved
    closings: list[tuple[bytes, bytes]] = field(default_factory=list)  # of days that ended: see closings.py
    transfers: int = 0
    bytes_held: int = 0

    # Facts, as commands leave them.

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
        versions = self.documents.setdefault((document.kind, document.key), [])
        versions.append(document)
        if len(versions) == 1:
            self.document_keys.setdefault(document.kind, []).append(document.key)
        self.kinds_set.add(document.kind)
        self.documents_set += 1

    def remember(self, request_id: bytes, remembered: Remembered) -> None:
        self.requests[request_id] = remembered

    def add(self, batch: AppliedBatch) -> None:
        self.batches[batch.position] = batch
        self.transfers += len(batch.outcomes)
        self.bytes_held += len(batch.entry) + batch.outcomes.nbytes + COMMAND_BYTES * len(batch.command_outcomes)
        self.note(batch)

    def note(self, batch: AppliedBatch) -> None:
        """What is looked up by other keys than position and transfer id. The first payment of an id stands."""
        self.ended.update(batch.ended)
        self.released.update(batch.released)
        if batch.entry and payments_in(batch.entry):
            keys = decode_entry(batch.entry).payments.view(_KEYED)["key"].tolist()
            references = count(reference_of(batch.position, 0))
            deque(map(self.payments.setdefault, keys, references), 0)  # a loop, at the speed of C


def payment_ids(memtable: Memtable) -> tuple[Int64s, Int64s]:
    """(ids as words, references)"""
    references = np.fromiter(memtable.payments.values(), dtype=np.int64, count=len(memtable.payments))
    return id_words(memtable.payments), references


def id_key(number: int) -> bytes:
    return number.to_bytes(16, "little")


def id_words(keys: Iterable[bytes]) -> Int64s:
    """(ids, 2): low and high word of each, as the index of ids has them."""
    return np.frombuffer(bytearray(b"".join(keys)), np.int64).reshape(-1, 2)
