"""Holds what has been applied since the last checkpoint, and encodes its facts for the disk.

Facts are the ledger data that is neither a batch nor an account row: handles, profiles, command outcomes, documents and
ended pending transfers. Each is a key and a value in one of the databases that ledger_db.py lists.

At most two memtables exist: the active one, and the one that a checkpoint is writing.
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import count
from json.encoder import encode_basestring_ascii as _quoted

import msgspec
import numpy as np

from node.ledger.entry import payments_in
from node.ledger.history import (
    AppliedBatch,
    ByKey,
    CommandOutcome,
    Erasure,
    Int64s,
    Profile,
    Reservation,
    StoredCommand,
)
from node.ledger.records import PAYMENT, reference_of
from node.ledger.statuses import CommandStatus
from node.ledger.tables import IdTable
from node.storage.batch_codec import open_batch
from node.storage.books.documents import Versions, document_items

COMMAND_BYTES = 1_500  # the memory that a new account's name, handles and request use
DOCUMENT_BYTES = 350  # the same for a document without its body; one command can write many
_KEYED = np.dtype({"names": ["key"], "formats": ["V16"], "itemsize": PAYMENT.itemsize})  # a record starts with its ID

_REQUEST = struct.Struct("<16sHxxxxxxQQq")
_NUMBER = struct.Struct(">Q")
_ENDED = struct.Struct("<BQQqq")  # the final state, and the fields of history.Reservation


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
    documents: dict[str, Versions] = field(default_factory=dict)  # by kind
    # key ID -> wrapped customer key, or b"" once it is destroyed; see personal_data.py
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

    def set_documents(self, kind: str, documents: ByKey) -> None:
        of_kind, size = self.documents.setdefault(kind, {}), DOCUMENT_BYTES * len(documents)
        for key, document in documents.items():
            if key in of_kind:
                of_kind[key].append(document)
            else:  # Other threads must never see an empty list.
                of_kind[key] = [document]
            size += len(document.body)
        self.kinds_set.add(kind)
        self.documents_set += len(documents)
        self.bytes_held += size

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
            keys = open_batch(batch).entry.payments.view(_KEYED)["key"].tolist()
            references = count(reference_of(batch.position, 0))
            deque(map(self.payments.setdefault, keys, references, strict=False), 0)  # a loop that runs in C


def payment_ids(memtable: Memtable) -> tuple[Int64s, Int64s]:
    """Return a memtable's payment IDs as words, and their references."""
    references = np.fromiter(memtable.payments.values(), dtype=np.int64, count=len(memtable.payments))
    return id_words(memtable.payments), references


def id_key(number: int) -> bytes:
    return number.to_bytes(16, "little")


def id_words(keys: Iterable[bytes]) -> Int64s:
    """Convert ID keys to an (n, 2) array of low and high words, as the ID index uses them."""
    return np.frombuffer(bytearray(b"".join(keys)), np.int64).reshape(-1, 2)


def number_key(number: int) -> bytes:
    return _NUMBER.pack(number)


def handle_key(ledger: int, key: str, value: str) -> bytes:
    return f"{ledger}|{key}|{value}".encode()


def fact_items(memtable: Memtable) -> Iterator[tuple[str, list[tuple[bytes, bytes]]]]:
    """Yield each database's name with its new (key, value) pairs in key order, except transfers and account rows."""
    yield "handles", sorted((handle_key(*handle), number_key(n)) for handle, n in memtable.handles.items() if n)
    yield "profiles", sorted((number_key(n), _profile_value(profile)) for n, profile in memtable.profiles.items())
    yield "requests", _request_items(memtable.requests)
    for kind in sorted(memtable.documents):
        yield "documents", document_items(kind, memtable.documents[kind])
    ended, released = memtable.ended, memtable.released
    yield "ended", [(_NUMBER.pack(ref), _ENDED.pack(ended[ref], *released[ref])) for ref in sorted(ended)]


def remembered_in(value: bytes) -> StoredCommand:
    content_hash, status, number, position, timestamp_ns = _REQUEST.unpack(value)
    return StoredCommand(content_hash, CommandOutcome(CommandStatus(status), number, position, timestamp_ns))


def reservation_in(value: bytes) -> Reservation | None:
    """Return what an ended pending transfer had reserved, or None if an older format did not store that."""
    return Reservation(*_ENDED.unpack(value)[1:]) if len(value) > 1 else None


def profile_in(value: bytes) -> Profile:
    name, handles, *language = msgspec.json.decode(value)
    return Profile(name, tuple(map(tuple, handles)), *language)


def _profile_value(profile: Profile) -> bytes:
    """Encode a profile as `json.dumps([name, handles, language])` would, but faster. An empty language is omitted."""
    handles = ", ".join([f"[{_quoted(key)}, {_quoted(value)}]" for key, value in profile.handles])
    language = f", {_quoted(profile.language)}" if profile.language else ""
    return f"[{_quoted(profile.name)}, [{handles}]{language}]".encode()


def _request_items(requests: dict[bytes, StoredCommand]) -> list[tuple[bytes, bytes]]:
    items, pack = [], _REQUEST.pack
    for request_id in sorted(requests):
        one = requests[request_id]
        first = one.outcome
        value = pack(one.content_hash, first.status, first.account_number, first.position, first.timestamp_ns)
        items.append((request_id, value))
    return items
