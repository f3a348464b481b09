"""Declares a type of replicated record, and reads and writes its records.

    REPEAT_RULE = RecordType("repeat-rule", NUMBER_KEY, DECIMAL)

    window_s = REPEAT_RULE.read(store, account)
    command = REPEAT_RULE.put(account, 120, request_id=request_id, author=person)

Versions of a record count from 1, and all of them are kept. Declare each type at the top level of a module, and add its
name to tests/architecture/record_names.txt.

A type's retention says which versions stay in the live database. By default all do, which suits settings, and lists
whose versions are their items. With `is_finished`, a replaced version leaves once the entry that replaced it is
archived, and a finished version leaves with its own entry. Reads then use the archive, which is slower.
`is_finished=never` thus moves only the replaced versions. A new retention applies only to newly archived entries.

With `is_joined`, a transaction's writes of the type share one command, as in `put_all`. Its `overwrite` is then refused
after a concurrent write, so use that only in a single writer.

A type whose records contain personal data declares those fields. They are then encrypted in the log, decrypted by every
read, and empty once the person is erased:

    def _personal(fields: Fields, key: str, note: Note) -> Note:
        return replace(note, text=fields.of_account(int(key), note.text))

    NOTE = RecordType("note", NUMBER_KEY, versioned_json(Note), personal=_personal)
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Iterable, Iterator

from kibubu.raft.v1 import raft_pb2
from msgspec import Struct

from node.ledger.documents import KIND_FORM
from node.ledger.history import Document
from node.service import sources
from node.service.records.codecs import Codec
from node.storage.books.ledger_reader import DOCUMENTS_PAGE_MAX, NO_LAST_KEY, LedgerReader
from node.storage.books.personal_data import CONVERTERS, Fields

RETENTIONS: dict[str, Callable[[bytes], bool]] = {}  # see node/storage/archiver.py
JOINED: set[str] = set()  # the types that are declared with `is_joined`


def always(value: object) -> bool:
    return True


def never(value: object) -> bool:
    return False


class RecordVersion[V](Struct, frozen=True, gc=False):
    """One stored version of a record. The body is decoded each time that `value` is read."""

    key: str
    version: int
    body: bytes
    author: str
    position: int
    timestamp_ns: int
    _codec: Codec[V]

    @property
    def value(self) -> V:
        return self._codec.decode(self.body)


class RecordType[K, V]:
    """A stored name with the encoding of its keys and bodies. The codec holds the format version."""

    def __init__(
        self, name: str, key: Callable[[K], str], codec: Codec[V], author: str = "kibubu", *,
        personal: Callable[[Fields, str, V], V] | None = None, is_erased: Callable[[V], bool] | None = None,
        is_finished: Callable[[V], bool] | None = None, is_joined: bool = False,
    ) -> None:  # fmt: skip
        """`personal` converts a value's personal fields. `read` returns None for a value that `is_erased` accepts."""
        if not KIND_FORM.fullmatch(name):
            raise ValueError(f"name: must match {KIND_FORM.pattern}, is {name!r}")
        self.name, self.key, self.codec, self.author = name, key, codec, author
        self.encode, self.decode = codec.encode, codec.decode
        self._is_erased = is_erased
        if is_joined:
            JOINED.add(name)
        if is_finished is not None:
            RETENTIONS[name] = lambda body: is_finished(codec.decode(body))
        if personal is not None:
            CONVERTERS[name] = lambda fields, key, body: codec.encode(personal(fields, key, codec.decode(body)))

    def read(self, store: LedgerReader, key: K) -> V | None:
        """Return the current value, or None if the record does not exist."""
        document = store.document(self.name, self.key(key))
        return None if document is None else self.value_in(document.body)

    def value_in(self, body: bytes) -> V | None:
        """Decode a body, and return None if its person was erased."""
        value = self.decode(body)
        return None if self._is_erased is not None and self._is_erased(value) else value

    def read_or_empty(self, store: LedgerReader, key: K) -> V:
        """Return the current value, or the codec's empty value if the record does not exist."""
        document = store.document(self.name, self.key(key))
        return self.codec.empty() if document is None else self.decode(document.body)

    def read_each(self, store: LedgerReader, keys: Iterable[K]) -> list[V]:
        """Do `read_or_empty` for many keys in one read transaction. Equal records share one value."""
        bodies = store.document_bodies(self.name, [*map(self.key, keys)])
        values = {body: self.codec.empty() if body is None else self.decode(body) for body in set(bodies)}
        return [values[body] for body in bodies]

    def version(self, store: LedgerReader, key: K) -> int:
        """Return the current version number, or 0 if the record does not exist."""
        return store.document_version(self.name, self.key(key))

    def newest(self, store: LedgerReader, key: K) -> RecordVersion[V] | None:
        """Return the current value together with its version, author and time."""
        document = store.document(self.name, self.key(key))
        return None if document is None else self._typed(document)

    def at(self, store: LedgerReader, key: K, version: int) -> RecordVersion[V]:
        """Return one version, which must exist."""
        return self._typed(store.document_versions(self.name, self.key(key), version + 1, 1)[0])

    def versions(
        self, store: LedgerReader, key: K, before_version: int = 0, limit: int = DOCUMENTS_PAGE_MAX
    ) -> list[RecordVersion[V]]:
        """Return the versions below `before_version`, newest first. With 0, the list starts at the current version."""
        return [*map(self._typed, store.document_versions(self.name, self.key(key), before_version, limit))]

    def page(
        self, store: LedgerReader, after_key: str = "", limit: int = DOCUMENTS_PAGE_MAX, last_key: str = NO_LAST_KEY
    ) -> list[RecordVersion[V]]:
        """Return the current versions of the records that follow `after_key`, in the order of their stored keys."""
        return [*map(self._typed, store.documents(self.name, after_key, limit, last_key))]

    def pages(self, store: LedgerReader, after_key: str = "") -> Iterator[list[RecordVersion[V]]]:
        """Yield all records after `after_key`, a page at a time."""
        while page := self.page(store, after_key):
            yield page
            after_key = page[-1].key

    def put(
        self,
        key: K,
        value: V,
        *,
        request_id: bytes | int | None = None,
        author: str | None = None,
        replaces_version: int | None = None,
    ) -> raft_pb2.Command:
        """Return the command that writes one record, for a log entry that the caller builds.

        The ledger refuses the write if `replaces_version` is given and is not the current version. The request ID makes
        a retry harmless. By default it is a hash of the write if `replaces_version` is given, and otherwise random.
        """
        command = self.command(key, value, author, replaces_version)
        if request_id is None and replaces_version is not None:
            content = command.put_document.SerializeToString(deterministic=True)
            request_id = hashlib.blake2b(content, digest_size=16).digest()
        elif isinstance(request_id, int):
            request_id = request_id.to_bytes(16, "big")
        command.request_id = sources.random_bytes(16) if request_id is None else request_id
        return command

    def command(
        self, key: K, value: V, author: str | None = None, replaces_version: int | None = None
    ) -> raft_pb2.Command:
        """Return the command of `put` without a request ID, which the caller must then assign."""
        author = self.author if author is None else author
        return put_command(self.name, self.key(key), self.encode(value), author, replaces_version)

    def put_all(self, writes: Iterable[tuple[K, V, int]], author: str) -> raft_pb2.Command:
        """Return one command without a request ID for many writes, each a key, a value and the version to replace.

        All apply or none does, at a fraction of the cost of single commands. This needs the rules version
        ATOMIC_GROUPS. Such writes cause no revocation, and `written_by` does not see them.
        """
        keys, values, versions = zip(*writes, strict=True)
        return put_all_command(self.name, map(self.key, keys), map(self.encode, values), author, versions)

    def written_again(self, current: Document) -> raft_pb2.Command:
        """Return a command without a request ID that repeats a record's current version, unless it has changed."""
        return put_command(self.name, current.key, current.body, current.author, current.version)

    def written_by(self, command: raft_pb2.Command) -> V | None:
        """Return the value that a command writes, or None if it writes no record of this type."""
        put = command.put_document
        return self.decode(put.body) if put.kind == self.name else None

    @property
    def wire_name(self) -> bytes:
        """The bytes that occur in every log entry that writes this type, for skipping other entries unparsed."""
        return raft_pb2.PutDocument(kind=self.name).SerializeToString()

    def _typed(self, one: Document) -> RecordVersion[V]:
        return RecordVersion(one.key, one.version, one.body, one.author, one.position, one.timestamp_ns, self.codec)


def put_command(name: str, key: str, body: bytes, author: str, replaces_version: int | None) -> raft_pb2.Command:
    """Return a command without a request ID. Only this package may call it."""
    command = raft_pb2.Command()
    put = command.put_document
    put.kind, put.key, put.body, put.author = name, key, body, author
    if replaces_version is not None:
        put.replaces_version = replaces_version
    return command


def put_all_command(
    name: str, keys: Iterable[str], bodies: Iterable[bytes], author: str, replaces_versions: Iterable[int]
) -> raft_pb2.Command:
    """Do `put_command` for many records with different keys."""
    command = raft_pb2.Command()
    put = command.put_documents
    put.kind, put.author = name, author
    put.keys.extend(keys)
    put.bodies.extend(bodies)
    put.replaces_versions.extend(replaces_versions)
    return command


def writes_of(command: raft_pb2.Command) -> list[raft_pb2.PutDocument]:
    """Return the writes of a command that writes one record or many."""
    if not (kind := (many := command.put_documents).kind):
        return [command.put_document]
    return [
        raft_pb2.PutDocument(kind=kind, key=key, body=body, author=many.author, replaces_version=version)
        for key, body, version in zip(many.keys, many.bodies, many.replaces_versions, strict=False)
    ]


async def long_read[**P, V](store: LedgerReader, read: Callable[P, V], *arguments: P.args, **named: P.kwargs) -> V:
    """Run a read of many records, in a thread if it may need the archive's files."""
    if store.database.archived_position:
        return await asyncio.to_thread(read, *arguments, **named)
    return read(*arguments, **named)
