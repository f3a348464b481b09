"""Looks for damage in a node's stored data: continuously, and in full before a backup or snapshot leaves the node.

Damage must be found while the other nodes still have good copies, and a flipped bit must not spread.

In each database, every value's checksum is verified. Every key is also looked up again from the root, which detects a
damaged branch page, and a database that has entries must be reachable. Batches must continue the hash chain. In the
journal, every entry and the two small files are checked. Each step reads a consistent view, but a whole pass need not.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Protocol

import lmdb

from node.ledger.generation import may_follow
from node.ledger.history import AppliedBatch
from node.ledger.state import CHAIN_START, chain_hash
from node.storage.archive.catalog import Catalog
from node.storage.batch_codec import decode_batch
from node.storage.books import id_runs
from node.storage.disk.checksums import DamagedDataError, verified_value
from node.storage.disk.host import SYSTEM_HOST

IDS = ("ids", "payment_ids")  # id_runs.py checksums these itself
STEP_BYTES = 1 << 20
_ENTRY_BYTES = 1_024  # each entry's overhead costs about as much time as one more KiB

Formats = tuple[tuple[bytes, ...], ...]  # the database names of each ledger format, newest format first
CHECK_BYTES_PER_S = 256 << 20  # throttled for payments' sake; each entry counts one extra KiB


class Database(Protocol):
    """A database that can be scrubbed (see `LedgerDb.read`)."""

    def read(self) -> Any:
        """Return a context manager that yields a read transaction with buffers, and the databases by name."""
        ...


class Journal(Protocol):
    def check(self, first: int, bytes_max: int) -> tuple[int, int]:
        """Verify stored entries from `first` on.

        Return the next index to check, or 0 at the end, and the bytes read.
        """
        ...


def journal_steps(journal: Journal) -> Iterator[int]:
    """Verify the journal in steps, and yield the size of each, which is never 0."""
    first = 1
    while first:
        first, size = journal.check(first, STEP_BYTES)
        yield size + 1


class Scrubber:
    """An incremental scrub. `step` raises DamagedDataError or RaftLogCorruptError at the first damage that it finds."""

    def __init__(self, database: Database, journal: Journal | None = None) -> None:
        self._database, self._journal = database, journal
        self.passes = 0
        self._chain: tuple[int, bytes] | None = None  # the position and hash of the previous batch
        self._archived = (0, CHAIN_START)  # the same for the last archived batch
        self._steps = self._pass()

    def step(self) -> int:
        """Verify about `STEP_BYTES`, and return how many bytes were read. Return 0 when a pass is complete."""
        size = next(self._steps, 0)
        if not size:
            self.passes += 1
            self._steps = self._pass()
        return size

    def _pass(self) -> Iterator[int]:
        self._chain = None
        with self._database.read() as (_, databases):
            names = list(databases)
        for name in names:
            at: bytes | None = b""
            while at is not None:
                at, size = self._read(name, at)
                yield size + 1
        if self._journal is not None:
            yield from journal_steps(self._journal)

    def _read(self, name: str, at: bytes) -> tuple[bytes | None, int]:
        """Verify one step of a database after key `at`. Return the last key read, or None at the end, and the size."""
        size = 0
        with self._database.read() as (txn, databases), txn.cursor(databases[name]) as cursor:
            if name == "batches" and (newest := Catalog(txn, databases["meta"]).newest()) is not None:
                self._archived = (newest.last, newest.chain_hash)
            found = cursor.set_range(at) if at else cursor.first()
            if found and at and cursor.key() == at:
                found = cursor.next()
            if not at and not found and txn.stat(databases[name])["entries"]:
                raise DamagedDataError(f"{name}: its entries cannot be reached")
            while found:
                key, value = cursor.item()
                if at and bytes(key) <= at:
                    raise DamagedDataError(f"{name} {bytes(key).hex()} is out of order")
                again = txn.get(key, db=databases[name])
                # comparing views would create an object for each byte
                if again is None or bytes(again) != bytes(value):
                    raise DamagedDataError(f"{name} {bytes(key).hex()} is not found by its key")
                self._check(name, key, value)
                size += len(value) + _ENTRY_BYTES
                at = bytes(key)
                if size >= STEP_BYTES:
                    return at, size
                found = cursor.next()
        return None, size

    def _check(self, name: str, key: Any, value: Any) -> None:
        if name in IDS:
            id_runs.check_chunk(key, value)
            return
        body = verified_value(name, key, value)
        if name == "batches":
            self._check_batch(int.from_bytes(key, "big"), decode_batch(bytes(body)))

    def _check_batch(self, key: int, batch: AppliedBatch) -> None:
        if 0 < key <= self._archived[0]:
            return  # It has been archived, and is about to be deleted.
        before = max(self._chain or self._archived, self._archived)
        if key != batch.position or not may_follow(batch.position, batch.entry, before[0]):
            raise DamagedDataError(f"batch {batch.position} is stored as {key}, after batch {before[0]}")
        if chain_hash(before[1], batch) != batch.chain_hash:
            raise DamagedDataError(f"batch {batch.position} does not continue the hash chain")
        self._chain = (batch.position, batch.chain_hash)


class Copy:
    """A ledger's database or its copy, opened read-only, with the interface that `Scrubber` needs."""

    def __init__(self, env: Any, formats: Formats) -> None:
        self._env = env
        with env.begin() as txn, txn.cursor() as cursor:
            found = set(cursor.iternext(values=False))
        names = next((names for names in formats if found >= set(names)), None)
        if names is None:
            raise DamagedDataError(
                f"a copy of the ledger lacks databases that its format requires; it has only {len(found)}"
            )
        self._databases = {name.decode(): env.open_db(name, create=False) for name in names}

    @contextmanager
    def read(self) -> Iterator[tuple[Any, dict[str, Any]]]:
        with self._env.begin(buffers=True) as txn:
            yield txn, self._databases


def check_copy(folder: Path, formats: Formats) -> None:
    with closing(lmdb.open(str(folder), max_dbs=len(formats[0]), readonly=True, lock=False)) as env:
        read_through(Copy(env, formats))


def read_through(database: Database, is_wanted: Callable[[], bool] = lambda: True) -> None:
    """Verify every value's checksum, every key's look-up and the whole hash chain.

    Raise one of `damage.DAMAGE` if not.
    """
    scrubber = Scrubber(database)
    started_at, size = SYSTEM_HOST.monotonic(), 0
    while is_wanted() and (step := scrubber.step()):
        size += step
        time.sleep(max(0.0, size / CHECK_BYTES_PER_S - (SYSTEM_HOST.monotonic() - started_at)))
