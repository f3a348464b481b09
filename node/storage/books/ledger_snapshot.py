"""Reads the ledger's databases as they were at one checkpoint. ledger_db.py describes their layout."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from node.ledger.history import (
    BrokenHistoryError,
    Document,
    Int64s,
    Reservation,
    StoredCommand,
)
from node.ledger.layout import PENDING_FIELDS
from node.storage.archive.catalog import Catalog
from node.storage.archive.reader import ArchiveReader
from node.storage.books import closings, documents, id_runs
from node.storage.books.memtable import number_key, remembered_in, reservation_in
from node.storage.disk.checksums import verified_value

INDEXES = {"transfers": ("ids", "runs"), "payments": ("payment_ids", "payment_runs")}
STATE = struct.Struct("<QqQQ32s32s")
ROWS_POSITION = b"rows"
DIGEST_KEY = b"digest"  # use a new key if the definition of the state hash ever changes
DIGEST = struct.Struct("<Q32s")


@dataclass(frozen=True, slots=True)
class DurableState:
    position: int = 0
    timestamp_ns: int = 0
    accounts_total: int = 0
    transfers_total: int = 0
    chain_hash: bytes = bytes(32)
    commands_hash: bytes = bytes(32)


class Snapshot:
    """A consistent view of the whole database, through one read transaction."""

    def __init__(self, txn: Any, db: dict[str, Any], archive: ArchiveReader) -> None:
        self._txn = txn
        self._archive, self.catalog = archive, Catalog(txn, db["meta"])
        self._db = db
        self._runs: dict[str, id_runs.Directory] = {}

    def state(self) -> DurableState:
        return state_in(self._txn, self._db["meta"])

    def items(self, db: str, first: int = 0) -> Iterator[tuple[bytes, bytes]]:
        """Yield one database's keys and values in key order. If the keys are numbers, start at `first`."""
        with self._txn.cursor(self._db[db]) as cursor:
            found = cursor.set_range(number_key(first)) if first else cursor.first()
            for key, value in cursor.iternext() if found else ():
                yield key, verified_value(db, key, value)

    def get(self, db: str, key: bytes) -> bytes | None:
        value = self._txn.get(key, db=self._db[db])
        return verified_value(db, key, value) if value is not None else None

    def count(self, db: str) -> int:
        return int(self._txn.stat(self._db[db])["entries"])

    def check_ids(self, index: str) -> int:
        """Verify the "transfers" or "payments" ID index and return its size.

        Raise BrokenHistoryError if it is corrupt.
        """
        return id_runs.check_runs(self._txn, index_databases(self._db, index))

    def find_ids(self, words: Int64s, out: Int64s, index: str = "transfers") -> None:
        """Fill each zero in `out` with the stored reference of that transfer's or payment's ID, if there is one."""
        databases = index_databases(self._db, index)
        if index not in self._runs:
            self._runs[index] = id_runs.load(self._txn, databases)
        id_runs.find(id_runs.candidates_of(self._runs[index], words, out), self._txn, databases, words, out)

    def batch(self, position: int) -> bytes | None:
        value = self.get("batches", number_key(position))
        return value if value is not None else self._archive.batch(self.catalog, position)

    def batches(self, first: int = 0) -> Iterator[tuple[int, bytes]]:
        """Yield (position, stored batch) from position `first` on, from both the archive and LMDB."""
        if (newest := self.catalog.newest()) is not None:
            yield from self._archive.batches(self.catalog, first)
            first = max(first, newest.last + 1)
        for key, value in self.items("batches", first):
            yield int.from_bytes(key, "big"), value

    def chunk(self, chunk: int) -> bytes | None:
        """Return a stored chunk of account rows (see row_chunks.py), or None."""
        return self.get("rows", number_key(chunk))

    def rows_position(self) -> int:
        """Return the position up to which all stored rows are current. Some chunks are more recent."""
        return int.from_bytes(self.get("meta", ROWS_POSITION) or b"", "little")

    def state_digest(self) -> bytes | None:
        """Return the state hash of the last checkpoint, or None if an older release wrote that checkpoint."""
        value = self.get("meta", DIGEST_KEY)
        position, digest = DIGEST.unpack(value) if value is not None else (None, None)
        return digest if position == self.state().position else None

    def reservation(self, reference: int) -> Reservation | None:
        """Return what an ended pending transfer had reserved, or None if it is active or has an older format."""
        body = self.get("ended", number_key(reference)) or b""
        return reservation_in(body)

    def remembered(self, request_id: bytes) -> StoredCommand | None:
        value = self.get("requests", request_id)
        return remembered_in(value) if value is not None else None

    def document_versions(self, kind: str, key: str, before_version: int = 0) -> Iterator[Document]:
        """Yield a document's versions, newest first. Here and in `document_before`, archived bodies are not read."""
        return documents.versions(self._txn, self._db["documents"], kind, key, before_version)

    def document_before(self, kind: str, key: str, position: int) -> Document | None:
        return documents.in_force_before(self._txn, self._db["documents"], kind, key, position)

    def closed_days(self, offset_s: int) -> Iterator[closings.Closing]:
        """Yield the closed days of this UTC offset, newest first. Some days may be missing."""
        return closings.newest_first(self._txn, self._db[closings.NAME], offset_s)

    def row_of_day(self, closing: closings.Closing, account: int) -> tuple[int, int] | None:
        """Return an account's closing balance and last reference, or None if it moved no money on that day."""
        return closings.row_of(self._txn, self._db[closings.NAME], closing, account)

    def pending(self) -> Iterator[tuple[int, tuple[int, int], Int64s]]:
        """Yield (reference, ID words, fields) for each active pending transfer."""
        for key, value in self.items("pending"):
            if len(value) != (2 + PENDING_FIELDS) * 8:
                raise BrokenHistoryError(
                    f"pending transfer {key.hex()} has the wrong size: it is stored in {len(value)} bytes"
                )
            words = np.frombuffer(value, dtype="<i8")
            yield int.from_bytes(key, "big"), (int(words[0]), int(words[1])), words[2 : 2 + PENDING_FIELDS].copy()


def state_in(txn: Any, meta: Any) -> DurableState:
    value = txn.get(b"state", db=meta)
    return DurableState(*STATE.unpack(verified_value("meta", b"state", value))) if value else DurableState()


def index_databases(databases: dict[str, Any], name: str) -> id_runs.Databases:
    ids, runs = INDEXES[name]
    return {"ids": databases[ids], "runs": databases[runs]}
