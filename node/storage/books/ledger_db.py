"""Manages the ledger's LMDB environment, and writes each checkpoint in one transaction.

The environment has these databases (key sizes are in bytes):

- `meta`: the cluster, node and format; the archive's catalogue; `state` (position, timestamp, numbers of accounts and
  transfers, chain hash and commands hash); `rows` (the position up to which all stored rows are current); and `digest`
  (a position and its state hash, which releases up to 0.2.0 neither read nor update).
- `batches`: position (8, big-endian) -> stored batch, appended in order. Old ones move to node/storage/archive.
- `ids` and `runs`: transfer ID -> reference, in sorted runs (see id_runs.py).
- `payment_ids` and `payment_runs`: the same for payment IDs. The first payment with an ID wins.
- `rows`: chunk (8) -> position and account rows (see row_chunks.py).
- `handles`: ledger, key and value -> account number (8).
- `profiles`: account number (8) -> name, handles and language.
- `requests`: request ID (16) -> content hash, status, account, position and timestamp.
- `documents`: kind, key and version -> position, timestamp, author and body (see documents.py).
- `pending`: reference (8) -> ID words and fields of an active pending transfer.
- `ended`: reference (8) -> the final state of a pending transfer, and what it had reserved.
- `days`: the closing balances of each local day (see closings.py). Older releases ignore it.
- `customer_keys`: the keys of personal data, and the erasures (see personal_data.py). They are not part of the history.

Every value has a checksum (see checksums.py). id_runs.py adds its own.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import islice, takewhile
from pathlib import Path
from typing import Any, TypeVar

import lmdb
import numpy as np

from kibubu_client.country_clock import HOME, Clock
from node.ledger.columns import COLUMN_COUNT
from node.ledger.history import (
    BrokenHistoryError,
    Document,
    Erasure,
    Int64s,
    Profile,
    StoredCommand,
)
from node.ledger.records import OFFSET_BITS
from node.storage.archive.catalog import FOLDER, Catalog, Segment
from node.storage.archive.copies import ImageWithArchive
from node.storage.archive.reader import BATCHES_KEPT_MAX, ArchiveReader
from node.storage.batch_codec import (
    BatchBytes,
    OpenBatch,
    batch_bytes,
    decode_batch,
    encode_batch,
    open_batch,
    timestamp_of,
)
from node.storage.books import closings, documents, id_runs, personal_data, row_chunks
from node.storage.books.documents import ArchivedDocument, Gaps, Writes
from node.storage.books.ledger_snapshot import (
    DIGEST,
    DIGEST_KEY,
    INDEXES,
    ROWS_POSITION,
    STATE,
    DurableState,
    Snapshot,
    index_databases,
    state_in,
)
from node.storage.books.long_readers import copy_compacted, oldest_reader_lag
from node.storage.books.memtable import (
    Memtable,
    fact_items,
    handle_key,
    id_words,
    number_key,
    payment_ids,
    profile_in,
    remembered_in,
)
from node.storage.books.row_store import ChunkRowStore
from node.storage.books.scrub import check_copy
from node.storage.disk.checksums import CHECKSUM_BYTES, add_checksum, verified_value, with_checksums
from node.storage.disk.database_image import DatabaseImage, clear_slack
from node.storage.disk.host import SYSTEM_HOST, Host

FORMAT = b"kibubu-ledger-6"
LATER_RULES = b"kibubu-ledger-7"
"""The same layout under a name that older releases refuse.

It is used once a cluster has newer rules (node/ledger/ruleset.py) or has been restored (generation.py).
"""
WITH_ARCHIVE = b"kibubu-ledger-8"  # the same layout, once old batches have been archived
WITH_CUSTOMER_KEYS = b"kibubu-ledger-9"  # once personal data is encrypted, with or without an archive
WITH_ARCHIVED_RECORDS = b"kibubu-ledger-10"  # once some documents' bodies are only in the archive
WITH_PAYMENT_KEYS = b"kibubu-ledger-5"  # an older format, with one LMDB key for each payment
WITH_ROW_KEYS = b"kibubu-ledger-4"  # still older, also with one LMDB value for each account row
_RAISED_FORMATS = (LATER_RULES, WITH_ARCHIVE, WITH_CUSTOMER_KEYS, WITH_ARCHIVED_RECORDS)  # in ascending order
FORMATS = (FORMAT, WITH_PAYMENT_KEYS, WITH_ROW_KEYS, *_RAISED_FORMATS)
DATABASES = (
    b"meta",
    b"batches",
    b"ids",
    b"runs",
    b"payment_ids",
    b"payment_runs",
    b"rows",
    b"handles",
    b"profiles",
    b"requests",
    b"documents",
    b"pending",
    b"ended",
    b"days",
    b"customer_keys",
)
_PAYMENT_KEYS = b"payments"
_WITHOUT_CUSTOMER_KEYS = tuple(name for name in DATABASES if name != b"customer_keys")
_WITHOUT_DAYS = tuple(name for name in _WITHOUT_CUSTOMER_KEYS if name != b"days")
_COPIED = (
    DATABASES,
    _WITHOUT_CUSTOMER_KEYS,
    _WITHOUT_DAYS,
    (*(name for name in _WITHOUT_DAYS if not name.startswith(b"payment_")), _PAYMENT_KEYS),
)
"""The sets of databases that a copy may have, including one made by an older release."""
CHECKED_BATCHES_MAX = 65_536
_LONG_READER_COMMITS = 2  # Any short read may overlap with one commit.
_OVERHEAD_BYTES = 1 << 20  # for LMDB's own pages, such as its list of free pages
T = TypeVar("T")
_RECORDS_POSITION = b"records"  # the last archived entry that archiver.py has handled


class ForeignDataError(Exception):
    """The data folder belongs to another cluster or node, or has an unsupported format version."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Everything that one checkpoint writes. It is captured at one position, and written by another thread."""

    state: DurableState
    memtable: Memtable
    rows: row_chunks.RowChanges
    rows_position: int
    pending: dict[int, bytes]  # reference -> ID words and fields
    state_hash: bytes
    has_later_rules: bool = False
    has_reader: bool = False  # whether a long read keeps freed pages from being reused


class LedgerDb:
    def __init__(self, path: Path, cluster_id: str, node_id: str, map_bytes: int, host: Host = SYSTEM_HOST) -> None:
        self.folder = path
        self.archive = ArchiveReader(path / FOLDER)
        self._env = host.open_environment(path, map_bytes=map_bytes, max_dbs=len(DATABASES) + 1)
        with self._env.begin(write=True) as txn:
            self._db = {name.decode(): self._env.open_db(name, txn) for name in DATABASES}
        self._indexes = {name: index_databases(self._db, name) for name in INDEXES}
        self._checked_batches: set[int] = set()
        self._last_reusable = (0, 0)  # the file's size and reusable bytes when there was last no long reader
        self._gaps = Gaps(self._env)
        self.row_store = ChunkRowStore(partial(_check_chunk, self._env, self._db["rows"]), path)
        self._check_identity(cluster_id, node_id)
        with self._env.begin(buffers=True) as txn:
            self._runs = {name: id_runs.load(txn, index) for name, index in self._indexes.items()}
            newest = self._catalog(txn).newest()
        self.archived_position = newest.last if newest is not None else 0
        # This comes last, because its reference cycle would keep a refused environment open.
        self._writes_at = lru_cache(BATCHES_KEPT_MAX)(self._read_writes)

    def _check_identity(self, cluster_id: str, node_id: str) -> None:
        wanted = {b"format": FORMAT, b"cluster": cluster_id.encode(), b"node": node_id.encode()}
        with self._env.begin(write=True, db=self._db["meta"]) as txn:
            for key, value in wanted.items():
                found = txn.get(key)
                if key == b"format" and found in [add_checksum(key, raised) for raised in _RAISED_FORMATS]:
                    continue
                if key == b"format" and found in [
                    add_checksum(key, before) for before in (WITH_PAYMENT_KEYS, WITH_ROW_KEYS)
                ]:
                    if found == add_checksum(key, WITH_ROW_KEYS):
                        self._rows_in_chunks(txn)
                    self._payments_in_runs(txn)
                    found = None
                if found is None:
                    txn.put(key, add_checksum(key, value))
                elif found != add_checksum(key, value):
                    mine = verified_value("meta", key, found)
                    raise ForeignDataError(
                        f"the data folder's {key.decode()} is {mine.decode()!r}, this node's is {value.decode()!r}"
                    )

    def _payments_in_runs(self, txn: Any) -> None:
        """Convert the older formats' payment keys into a sorted run, within the caller's transaction."""
        keys = self._env.open_db(_PAYMENT_KEYS, txn=txn)
        ids, references = bytearray(), bytearray()  # there may be many millions
        with txn.cursor(keys) as cursor:
            for key, value in cursor.iternext():
                ids += key[::-1]
                references += verified_value("payments", key, value)[::-1]
        words: Int64s = np.frombuffer(ids, dtype="<i8").reshape(-1, 2)
        found: Int64s = np.frombuffer(references, dtype="<i8")
        id_runs.write(id_runs.Directory(), txn, self._indexes["payments"], words, found)
        txn.drop(keys)

    def _rows_in_chunks(self, txn: Any) -> None:
        snapshot = Snapshot(txn, self._db, self.archive)
        state = snapshot.state()
        rows: Int64s = np.zeros((state.accounts_total + 1, COLUMN_COUNT), dtype=np.int64)
        loaded = 0
        for key, value in snapshot.items("rows"):
            rows[int.from_bytes(key, "big")] = np.frombuffer(value, "<i8")
            loaded += 1
        if loaded != state.accounts_total:
            raise BrokenHistoryError(f"{loaded} account rows are stored instead of {state.accounts_total}")
        txn.drop(self._db["rows"], delete=False)
        for chunk, value in row_chunks.chunk_values(rows, state.position) if loaded else ():
            txn.put(number_key(chunk), add_checksum(number_key(chunk), value), db=self._db["rows"])
        position = state.position.to_bytes(8, "little")
        txn.put(ROWS_POSITION, add_checksum(ROWS_POSITION, position), db=self._db["meta"])

    @contextmanager
    def read(self) -> Iterator[tuple[Any, dict[str, Any]]]:
        with self._env.begin(buffers=True) as txn:
            yield txn, self._db

    def image(self) -> tuple[int, DatabaseImage]:
        """Return the last checkpoint's position, and an image of it that can be read like a file.

        This is thread-safe.
        """
        image = ImageWithArchive(self._env, self.folder, self._db)
        try:
            with image.read() as (txn, db):
                return state_in(txn, db["meta"]).position, image
        except BaseException:
            image.close()
            raise

    def size_bytes(self) -> int:
        """Return the size of the database's pages, including free ones."""
        return int(self._env.info()["last_pgno"] + 1) * int(self._env.stat()["psize"])

    def bytes_by_table(self) -> dict[str, int]:
        """Return the size of each database's pages, by name."""
        with self._env.begin() as txn:
            stats = {name: txn.stat(db) for name, db in self._db.items()}
        kinds = ("branch_pages", "leaf_pages", "overflow_pages")
        return {name: stat["psize"] * sum(stat[kind] for kind in kinds) for name, stat in stats.items()}

    def unused_bytes(self) -> int:
        """Return the size of the pages that hold no data, whether or not a long read keeps them from being reused."""
        return max(self.size_bytes() - sum(self.bytes_by_table().values()), 0)

    def reusable_bytes(self) -> int:
        """Estimate the free space inside the file that new data can use. Call this from only one thread.

        Pages that are freed during a long read do not count. Pages that were free before it count until the file grows.
        """
        size = self.size_bytes()
        if self.reader_lag() < _LONG_READER_COMMITS:
            self._last_reusable = size, max(size - sum(self.bytes_by_table().values()) - _OVERHEAD_BYTES, 0)
        size_then, reusable = self._last_reusable
        return reusable if size == size_then else 0

    def map_bytes(self) -> int:
        return int(self._env.info()["map_size"])

    def map_room(self) -> int:
        """Return how many more bytes fit in LMDB's map, including reusable pages."""
        return self.map_bytes() - self.size_bytes() + self.reusable_bytes()

    def reader_lag(self) -> int:
        """Return the number of commits since the oldest open read transaction began."""
        return oldest_reader_lag(self._env)

    def close(self) -> None:
        self.row_store.close()
        self._env.close()

    # --- reads ----------------------------------------------------------------------------------------------------

    def _get(self, db: str, key: bytes) -> bytes | None:
        with self._env.begin(db=self._db[db]) as txn:
            value = txn.get(key)
            return verified_value(db, key, value) if value is not None else None

    def find_ids(self, words: Int64s, out: Int64s) -> None:
        """Fill each zero in `out` with the stored reference of that transfer's ID, if there is one."""
        self._find("transfers", words, out)

    def _find(self, index: str, words: Int64s, out: Int64s) -> None:
        while (directory := self._runs[index]).runs:
            found = id_runs.candidates_of(directory, words, out)
            if not found:
                return
            with self._env.begin(buffers=True) as txn:
                # A directory's runs are not deleted before the second checkpoint after it.
                if id_runs.version_of(txn, self._indexes[index]) <= directory.version + 1:
                    id_runs.find(found, txn, self._indexes[index], words, out)
                    return

    def batch(self, position: int) -> bytes | None:
        value = self._get("batches", number_key(position))
        if value is not None:
            return value
        with self._env.begin() as txn:
            return self.archive.batch(self._catalog(txn), position)

    def from_batch(self, position: int, take: Callable[[OpenBatch], T]) -> T:
        """Return what `take` extracts from a stored batch, without copying the rest of its thousands of records.

        Raise BrokenHistoryError if no batch is stored at this position.
        """
        with self._env.begin(buffers=True, db=self._db["batches"]) as txn:
            return take(open_batch(decode_batch(self._batch_in(txn, position), aligned=False)))

    @contextmanager
    def stored_batches(self) -> Iterator[Callable[[int], BatchBytes]]:
        """Yield a function that reads batches by position within one transaction.

        The batches are not copied, so they must not be used after the block ends.
        """
        with self._env.begin(buffers=True, db=self._db["batches"]) as txn:
            yield lambda position: batch_bytes(self._batch_in(txn, position))

    def _batch_in(self, txn: Any, position: int) -> Any:
        value = self._stored_batch(txn, position)
        if value is None:
            raise BrokenHistoryError(f"no batch is stored at {position}, although a reference points to it")
        return value

    def timestamp_at(self, position: int) -> int:
        """Return the timestamp of a stored batch. Raise BrokenHistoryError if the batch is missing."""
        with self._env.begin(buffers=True, db=self._db["batches"]) as txn:
            return timestamp_of(self._batch_in(txn, position))

    def _stored_batch(self, txn: Any, position: int) -> Any:
        """Return a stored batch from LMDB or the archive, or None.

        Its checksum is verified only at the first read, because that costs far more than reading one transfer. The
        scrubber verifies it again later.
        """
        value = txn.get(number_key(position))
        if value is None:
            return self.archive.batch(self._catalog(txn), position)
        if position in self._checked_batches:
            return value[:-CHECKSUM_BYTES]
        body = verified_value("batches", number_key(position), value)
        if len(self._checked_batches) >= CHECKED_BATCHES_MAX:
            self._checked_batches.clear()
        self._checked_batches.add(position)
        return body

    def payments(self, ids: Sequence[bytes]) -> list[int]:
        """Return the reference of each payment ID, or 0 if it is not stored."""
        if not self._runs["payments"].runs:
            return [0] * len(ids)
        out: Int64s = np.zeros(len(ids), dtype=np.int64)
        self._find("payments", id_words(ids), out)
        references: list[int] = out.tolist()
        return references

    def account_by_handle(self, ledger: int, key: str, value: str) -> int:
        found = self._get("handles", handle_key(ledger, key, value))
        return int.from_bytes(found, "big") if found else 0

    def accounts_with_handle(self, ledger: int, key: str) -> list[int]:
        prefix = handle_key(ledger, key, "")
        with self._env.begin() as txn:
            cursor = txn.cursor(self._db["handles"])
            items = takewhile(
                lambda item: bytes(item[0]).startswith(prefix), cursor if cursor.set_range(prefix) else ()
            )
            return [int.from_bytes(verified_value("handles", handle, number), "big") for handle, number in items]

    def profile(self, account_number: int) -> Profile | None:
        value = self._get("profiles", number_key(account_number))
        return profile_in(value) if value is not None else None

    def customer_key(self, key_id: bytes) -> bytes | None:
        return self._get(personal_data.KEYS_DATABASE, key_id)

    def customer_key_ids(self, after: bytes, count: int) -> list[bytes]:
        with self._env.begin() as txn:
            return personal_data.key_ids_in(txn, self._db[personal_data.KEYS_DATABASE], after, count)

    def erasures(self) -> list[Erasure]:
        with self._env.begin() as txn:
            return personal_data.erasures_in(txn, self._db[personal_data.KEYS_DATABASE])

    def remembered(self, request_id: bytes) -> StoredCommand | None:
        found = self._gaps.first_with(self._db["requests"], "", request_id)
        return (
            remembered_in(verified_value("requests", *found)) if found is not None and found[0] == request_id else None
        )

    def has_request_between(self, first_id: bytes, last_id: bytes) -> bool:
        # Its own family keeps the gap of the applying thread apart from that of the services.
        return self._gaps.first_with(self._db["requests"], "applying", first_id, last_id) is not None

    def document_version(self, kind: str, key: str) -> int:
        found = documents.newest(self._gaps, self._db["documents"], kind, key)
        return 0 if found is None else found.version

    def document(self, kind: str, key: str) -> Document | None:
        found = documents.newest(self._gaps, self._db["documents"], kind, key)
        return found and self._with_body(found)

    def current_versions(self, kind: str, keys: Sequence[str]) -> dict[str, int]:
        with self._env.begin() as txn:
            return documents.newest_versions(txn, self._db["documents"], kind, keys)

    def document_bodies(self, kind: str, keys: Sequence[str]) -> list[bytes | None]:
        with self._env.begin() as txn:
            found = list(documents.newest_bodies(txn, self._db["documents"], kind, keys))
        return [self._with_body(one).body if isinstance(one, Document) else one for one in found]

    def documents(self, kind: str, after_key: str, limit: int, last_key: str) -> list[Document]:
        with self._env.begin() as txn:
            found = list(islice(documents.newest_of(txn, self._db["documents"], kind, after_key), limit))
        return [self._with_body(one) for one in found if one.key <= last_key]

    def document_versions(self, kind: str, key: str, before_version: int, limit: int) -> list[Document]:
        with self._env.begin() as txn:
            found = list(islice(documents.versions(txn, self._db["documents"], kind, key, before_version), limit))
        return [*map(self._with_body, found)]

    def _with_body(self, found: Document) -> Document:
        return found.completed_from(self._writes_at(found.position)) if isinstance(found, ArchivedDocument) else found

    def _read_writes(self, position: int) -> Writes:
        return documents.writes_in(batch) if (batch := self.batch(position)) is not None else {}

    def ended(self, reference: int) -> int:
        value = self._get("ended", number_key(reference))
        return value[0] if value else 0

    def ended_among(self, references: Sequence[int]) -> set[int]:
        if not references:
            return set()
        with self._env.begin(db=self._db["ended"]) as txn:
            found = txn.cursor().getmulti([*map(number_key, references)])
        return {int.from_bytes(key) for key, value in found if verified_value("ended", key, value)[0]}

    @contextmanager
    def snapshot(self) -> Iterator[Snapshot]:
        """Yield a consistent view of the database, which later writes do not affect.

        Values point into LMDB's memory, and must not be used after the block ends.
        """
        with self._env.begin(buffers=True) as txn:
            yield Snapshot(txn, self._db, self.archive)

    # --- the archive ----------------------------------------------------------------------------------------------

    def _catalog(self, txn: Any) -> Catalog:
        return Catalog(txn, self._db["meta"])

    def newest_segment(self) -> Segment | None:
        with self._env.begin() as txn:
            return self._catalog(txn).newest()

    def positions_around(self, timestamp_ns: int, last: int) -> range:
        """Return the positions among which to search for a time (see `Catalog.positions_around`)."""
        with self._env.begin() as txn:
            return self._catalog(txn).positions_around(timestamp_ns, last)

    def still_has(self, position: int) -> bool:
        """Return whether this batch is still in LMDB, as opposed to only in the archive."""
        return self._get("batches", number_key(position)) is not None

    def add_segment(self, segment: Segment) -> None:
        """Add a segment to the archive's catalogue. Its files must already be durable and verified."""
        with self._env.begin(write=True) as txn:
            self._catalog(txn).add(segment)
            self._raise_format(txn, WITH_ARCHIVE)
        self.archived_position = segment.last

    def check_archived(self, positions: Iterable[int]) -> None:
        """Verify that these entries can be read from the archive's files. Raise ArchiveError if not."""
        with self._env.begin() as txn:
            self.archive.check(self._catalog(txn), positions)

    def delete_archived(self, count: int) -> None:
        """Delete from LMDB up to `count` batches that are already archived, oldest first."""
        with self._env.begin(write=True) as txn, txn.cursor(self._db["batches"]) as cursor:
            newest = self._catalog(txn).newest()
            if newest is not None and cursor.first():
                while count and cursor.key() <= number_key(newest.last) and cursor.delete():
                    count -= 1

    def records_archived_position(self) -> int:
        return int.from_bytes(self._get("meta", _RECORDS_POSITION) or b"", "big")

    def archive_documents(self, versions: Sequence[Document], position: int) -> None:
        """Replace the bodies of these versions, whose entries are archived, and store how far that work has come."""
        with self._env.begin(write=True, db=self._db["documents"]) as txn:
            items = [item for one in versions for item in documents.document_items(one.kind, {one.key: [one]})]
            for key, value in sorted(items):
                if len(shorter := documents.archived_form(value)) < len(value):
                    txn.delete(key)  # Only a deletion merges pages that have become sparse.
                    txn.put(key, add_checksum(key, shorter))
            txn.put(_RECORDS_POSITION, add_checksum(_RECORDS_POSITION, number_key(position)), db=self._db["meta"])
            if versions:
                self._raise_format(txn, WITH_ARCHIVED_RECORDS)

    # --- the checkpoint -------------------------------------------------------------------------------------------

    def write(self, checkpoint: Checkpoint) -> None:
        """Write a checkpoint in one synced transaction."""
        # A killed reader, such as a backup, would otherwise prevent LMDB from ever reusing freed pages.
        self._env.reader_check()
        self.row_store.ask_for_chunks(checkpoint.rows.chunks)
        # Other threads read rows at the old addresses until the new ones are recorded, and other transactions may
        # commit meanwhile. Keeping `before` open prevents those from reusing the old pages.
        with self.snapshot() as before:
            self._commit(checkpoint, before)
            with self._env.begin(buffers=True, db=self._db["rows"]) as txn:
                for chunk in checkpoint.rows.chunks.tolist():
                    self.row_store.note(chunk, txn.get(number_key(chunk))[:-CHECKSUM_BYTES])

    def _commit(self, checkpoint: Checkpoint, before: Snapshot) -> None:
        memtable = checkpoint.memtable
        with self._env.begin(write=True) as txn:

            def put_all(db: str, items: Iterable[tuple[bytes, Any]], *, append: bool = False) -> None:
                """Write the items, checksumming one at a time. All at once would double a checkpoint's memory."""
                with txn.cursor(self._db[db]) as cursor:
                    cursor.putmulti(with_checksums(items), append=append)

            batches = memtable.batches.values()
            put_all("batches", ((number_key(batch.position), encode_batch(batch)) for batch in batches), append=True)
            recorded = {"transfers": memtable.ids.recorded(), "payments": self._new_payments(txn, memtable)}
            runs = {
                name: id_runs.write(self._runs[name], txn, index, *recorded[name], defers_merges=checkpoint.has_reader)
                for name, index in self._indexes.items()
            }
            put_all("rows", ((number_key(chunk), value) for chunk, value in checkpoint.rows.values(before.chunk)))
            put_all("meta", [(ROWS_POSITION, checkpoint.rows_position.to_bytes(8, "little"))])
            for db, items in fact_items(memtable):
                put_all(db, items)
            put_all("pending", ((number_key(ref), value) for ref, value in sorted(checkpoint.pending.items())))
            put_all(closings.NAME, (item for finish in memtable.closings for item in finish()))
            for reference in memtable.ended:
                if reference >> OFFSET_BITS not in memtable.batches:  # A newer one was never stored as pending.
                    txn.delete(number_key(reference), db=self._db["pending"])
            for handle in (handle for handle, number in memtable.handles.items() if not number):
                txn.delete(handle_key(*handle), db=self._db["handles"])
            put_all(personal_data.KEYS_DATABASE, personal_data.key_items(memtable))
            if memtable.customer_keys or checkpoint.has_later_rules:
                self._raise_format(txn, WITH_CUSTOMER_KEYS if memtable.customer_keys else LATER_RULES)
            state = checkpoint.state
            numbers = (state.position, state.timestamp_ns, state.accounts_total, state.transfers_total)
            packed = STATE.pack(*numbers, state.chain_hash, state.commands_hash)
            txn.put(b"state", add_checksum(b"state", packed), db=self._db["meta"])
            put_all("meta", [(DIGEST_KEY, DIGEST.pack(state.position, checkpoint.state_hash))])
        self._runs, self._gaps = runs, Gaps(self._env)

    def _raise_format(self, txn: Any, wanted: bytes) -> None:
        """Label the database with this format, unless it has a later one."""
        labels = [add_checksum(b"format", one) for one in _RAISED_FORMATS[_RAISED_FORMATS.index(wanted) :]]
        if txn.get(b"format", db=self._db["meta"]) not in labels:
            txn.put(b"format", labels[0], db=self._db["meta"])

    def replace_chunks(self, chunks: Iterable[tuple[int, bytes]]) -> None:
        """Store rebuilt chunks of rows in one transaction. This invalidates the row store's addresses."""
        with self._env.begin(write=True, db=self._db["rows"]) as txn:
            for chunk, value in chunks:
                txn.put(number_key(chunk), add_checksum(number_key(chunk), value))

    def finish_rebuild(self, position: int, pending: dict[int, bytes], state_hash: bytes) -> None:
        """Store the rest of a rebuilt state, after every chunk has been replaced as of `position`."""
        items = [("pending", number_key(reference), value) for reference, value in pending.items()]
        items.append(("meta", ROWS_POSITION, position.to_bytes(8, "little")))
        items.append(("meta", DIGEST_KEY, DIGEST.pack(position, state_hash)))
        with self._env.begin(write=True) as txn:
            txn.drop(self._db["pending"], delete=False)
            for db, key, value in items:
                txn.put(key, add_checksum(key, value), db=self._db[db])

    def home_clock(self) -> Clock:
        """Return the operator's clock by which the stored days end."""
        return Clock(int(bytes(minutes))) if (minutes := self._get("meta", b"utc_offset")) else HOME

    def set_home_clock(self, clock: Clock) -> None:
        with self._env.begin(write=True, db=self._db["meta"]) as txn:
            txn.put(b"utc_offset", add_checksum(b"utc_offset", b"%d" % clock.offset_minutes))

    def write_day(self, items: Iterable[tuple[bytes, bytes]]) -> None:
        """Store a backfilled day's closing in one transaction."""
        with self._env.begin(write=True) as txn, txn.cursor(self._db[closings.NAME]) as cursor:
            cursor.putmulti((key, add_checksum(key, value)) for key, value in items)

    def _new_payments(self, txn: Any, memtable: Memtable) -> tuple[Int64s, Int64s]:
        """Return the IDs and references of the memtable's payments whose IDs are not already stored."""
        ids, references = payment_ids(memtable)
        stored, index = np.zeros_like(references), self._indexes["payments"]
        id_runs.find(id_runs.candidates_of(self._runs["payments"], ids, stored), txn, index, ids, stored)
        return ids[stored == 0], references[stored == 0]


def _check_chunk(env: Any, rows: Any, chunk: int) -> None:
    with env.begin(db=rows) as txn:
        verified_value("rows", number_key(chunk), txn.get(number_key(chunk), b""))


def copy_ledger(path: Path, folder: Path, *, is_open: bool = True, check: Callable[[], None] = lambda: None) -> None:
    """Copy a database that another process may have open. An exception from `check` cancels the copy.

    If `is_open` is false, nothing is written to the source folder.
    """
    with closing(lmdb.open(str(path), readonly=True, lock=is_open, max_dbs=1)) as env:
        descriptor = os.open(folder / "data.mdb", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            copy_compacted(env, descriptor, check)
        finally:
            os.close(descriptor)
        clear_slack(folder / "data.mdb", env.stat()["psize"])


def read_copy(folder: Path) -> tuple[str, str, DurableState]:
    """Verify a copy in full, and return its cluster, node and state. Raise one of `damage.DAMAGE` if it is corrupt."""
    check_copy(folder, _COPIED)
    with closing(lmdb.open(str(folder), readonly=True, lock=False, max_dbs=1)) as env:
        meta = env.open_db(b"meta", create=False)
        with env.begin() as txn:
            cluster, node = (
                bytes(verified_value("meta", key, txn.get(key, db=meta))).decode() for key in (b"cluster", b"node")
            )
            return cluster, node, state_in(txn, meta)


def adopt_copy(
    path: Path, position: int, cluster_id: str, node_id: str, map_bytes: int, host: Host = SYSTEM_HOST
) -> None:
    """Relabel a copy of another node's database as this node's.

    Raise ForeignDataError if its position, format or cluster is not the expected one.
    """
    with closing(host.open_environment(path, map_bytes=map_bytes, max_dbs=1)) as env:
        meta = env.open_db(b"meta")
        with env.begin(write=True) as txn:
            found = state_in(txn, meta).position
            if found != position:
                raise ForeignDataError(f"the received database is at position {found}, not {position}")
            for key, wanted in ((b"format", FORMATS), (b"cluster", (cluster_id.encode(),))):
                if txn.get(key, db=meta) not in [add_checksum(key, one) for one in wanted]:
                    raise ForeignDataError(f"the received database's {key.decode()} is not {wanted[0].decode()!r}")
            txn.put(b"node", add_checksum(b"node", node_id.encode()), db=meta)
