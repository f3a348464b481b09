"""Moves the oldest entries from LMDB into the archive, drops expired records, and scrubs the archive's files.

The scrubber reports files that are missing, damaged or unknown.

Entries move one segment at a time:

1. The entries are read, and must continue the hash chain.
2. Their files are written and synced, then read back from the disk and compared with the entries.
3. One transaction adds the segment to the catalogue.
4. The entries are deleted, a few in each transaction, so that no checkpoint waits for long.

A crash before step 3 leaves unreferenced files, and a crash after it leaves entries in both places. The next move
cleans up both. A segment's end depends only on the entries and the cutoff, so all nodes write identical files.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from node.ledger import ruleset
from node.ledger.history import AppliedBatch, Document
from node.ledger.state import CHAIN_START, chain_hash
from node.storage.archive import catalog, encryption
from node.storage.archive.catalog import ArchiveError, ArchiveFile, Segment
from node.storage.batch_codec import chain_hash_of, decode_batch, timestamp_of
from node.storage.books.documents import ArchivedDocument, writes_in
from node.storage.books.ledger_snapshot import Snapshot
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import STEP_BYTES
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.host import free_bytes

RECORD_STEP_BYTES = 256 << 10  # of stored batches in one transaction
RECORD_STEPS_MAX = 128  # transactions in one call

Retentions = Mapping[str, Callable[[bytes], bool]]
"""The kinds whose replaced versions leave the live database. Each function says whether a current body leaves too."""

SEGMENT_BYTES = 32 << 20  # a segment ends with the stored batch that reaches this size
GROUP_BYTES = 256 << 10  # the same for a row group, which is one step of work
DELETED_AT_ONCE_MAX = 512
DAY_NS = 86_400 * 10**9

_log = logging.getLogger("kibubu.storage")


class RecordMover:
    """Drops the live copies of records whose retention has ended, once the entries that wrote them are archived.

    The archived entry contains the record's body, so nothing is lost, and a read finds the body there. The mover
    follows the archive with a position of its own, so it resumes after a crash and also covers an archive of an earlier
    release.
    """

    def __init__(self, store: LedgerStore, retentions: Retentions, pause: Callable[[], None]) -> None:
        self._store, self._db, self._retentions, self._pause = store, store.database, retentions, pause

    def move_next(self) -> bool:
        """Handle the next archived entries. Return False if none is left, or if an older node may get this database."""
        if not self._retentions or self._store.rules < ruleset.ATOMIC_GROUPS:
            return False
        return bool([*islice(iter(self._step, False), RECORD_STEPS_MAX)])

    def _step(self) -> bool:
        done, size, ended = self._db.records_archived_position(), 0, list[Document]()
        if done >= self._db.archived_position:
            return False
        self._pause()
        with self._db.snapshot() as snapshot:
            for position, batch in snapshot.batches(done + 1):  # This reads the files themselves, and no cache.
                for kind, key in writes_in(batch):
                    if kind in self._retentions:
                        ended += self._ended(snapshot, kind, key, position)
                if (size := size + len(batch)) >= RECORD_STEP_BYTES or position == self._db.archived_position:
                    break
        self._db.archive_documents([one for one in ended if not isinstance(one, ArchivedDocument)], position)
        return True

    def _ended(self, snapshot: Snapshot, kind: str, key: str, position: int) -> Iterator[Document]:
        """Yield the versions that this entry replaced, and its own last version if that is finished."""
        last = snapshot.document_before(kind, key, position + 1)
        if last is None or last.position != position:  # The ledger refused the write.
            return
        if self._retentions[kind](last.body):
            yield last
        for replaced in snapshot.document_versions(kind, key, last.version):
            yield replaced
            if replaced.position < position:
                return


class NotMovedError(Exception):
    """Archiving cannot continue now, and no data was lost. The message gives the reason."""


class Cutoff(NamedTuple):
    """The limit of archiving. An entry is archived only if it is before both this time and this position."""

    time_ns: int
    position: int


@dataclass(slots=True)
class _Draft:
    first: int
    previous: Segment | None
    groups: list[list[bytes]] = field(default_factory=list)

    @property
    def previous_hash(self) -> bytes:
        return self.previous.chain_hash if self.previous is not None else CHAIN_START


class Mover:
    """The single-threaded archiver of one ledger.

    It calls `pause` between steps, outside any transaction. `pause` may raise an exception to abort the move.
    """

    def __init__(
        self,
        store: LedgerStore,
        reserve_bytes: int = 0,
        pause: Callable[[], None] = lambda: None,
        retentions: Retentions | None = None,
    ) -> None:
        self._store, self._db, self._reserve_bytes, self._pause = store, store.database, reserve_bytes, pause
        self._folder = store.database.archive.folder
        self._records = RecordMover(store, retentions or {}, self._before_deleting)

    def move_next(self, cutoff: Cutoff) -> bool:
        """Archive the next segment, or else the next records. Return False if there is nothing to archive.

        The newest stored entry always stays in LMDB. This can raise NotMovedError, ArchiveError or one of
        `damage.STORAGE_FAILURES`.
        """
        try:
            draft = self._tidy()
            if not self._fill(draft, cutoff):
                return self._records.move_next()
            segment = self._write(draft)
        except (OSError, ImportError) as error:
            raise NotMovedError(f"{self._folder} cannot be written: {error}") from error
        self._db.add_segment(segment)
        self._delete(segment)
        return True

    def _tidy(self) -> _Draft:
        """Finish or undo an interrupted move, and return an empty draft of the next segment."""
        newest = self._db.newest_segment()
        if newest is not None and self._db.still_has(newest.last):
            self._check_files(newest)
            self._delete(newest)
        first = self._store.stored_from(newest.last + 1 if newest is not None else 1)
        self._remove_unfinished(first)
        return _Draft(first, newest)

    def _remove_unfinished(self, first: int) -> None:
        for name in catalog.file_names_in(self._folder):
            if catalog.is_unfinished(name, first):
                (self._folder / name).unlink()

    def _fill(self, draft: _Draft, cutoff: Cutoff) -> bool:
        """Collect entries into the draft, and return whether they form a complete segment.

        A segment is complete only once the entry after it is stored.
        """
        chain, end_ns, size, group_size = draft.previous_hash, cutoff.time_ns, 0, GROUP_BYTES
        has_day = False
        for position, (batch, value) in enumerate(self._stored(draft.first), draft.first):
            if batch.position != position or size >= SEGMENT_BYTES:  # A restore skips positions.
                return bool(size)
            if position >= cutoff.position or batch.timestamp_ns >= end_ns:
                return has_day
            if not has_day and batch.timestamp_ns >= DAY_NS:  # The no-ops at the start of a log have no time.
                has_day = True
                end_ns = min(end_ns, (batch.timestamp_ns // DAY_NS + 1) * DAY_NS)
            if (chain := chain_hash(chain, batch)) != batch.chain_hash:
                raise DamagedDataError(f"batch {position} does not continue the hash chain")
            if group_size >= GROUP_BYTES:
                self._pause()
                draft.groups.append([])
                group_size = 0
            draft.groups[-1].append(value)
            size, group_size = size + len(value), group_size + len(value)
        return False

    def _stored(self, position: int) -> Iterator[tuple[AppliedBatch, bytes]]:
        while (value := self._db.batch(position)) is not None:
            yield decode_batch(value), value
            position = self._store.stored_from(position + 1)

    def _check_rules(self) -> None:
        """Raise NotMovedError while the first rules version is in force.

        Under later rules, nodes refuse peers of release 0.1.0, so no such peer can be sent a ledger with an archive.
        """
        if self._db.document(ruleset.KIND, ruleset.KEY) is None:
            raise NotMovedError(
                "a node may still run release 0.1.0, which cannot read an archive: upgrade all nodes first"
            )

    def _write(self, draft: _Draft) -> Segment:
        self._check_rules()
        segment, contents = self._encode(draft)
        self._check_room(sum(map(len, contents)))
        try:
            for file, content in zip(segment.files, contents, strict=True):
                catalog.write_file(self._folder, file.name, content)
                self._pause()
            self._read_back(segment, draft)
        except Exception:
            self._remove_unfinished(draft.first)
            raise
        return segment

    def _encode(self, draft: _Draft) -> tuple[Segment, list[bytes]]:
        # Only a node with an archive loads pyarrow.
        from node.storage.archive.parquet import EntriesWriter, TablesWriter

        values = [value for group in draft.groups for value in group]
        key = encryption.key_of(values)
        entries, tables = EntriesWriter(draft.first, draft.previous_hash, key), TablesWriter(self._store.first_seen)
        for group in draft.groups:
            entries.add_group(group)
            tables.add(group)
            self._pause()
        contents = {"entries": entries.content(), **tables.contents()}
        first, last, time_ns = draft.first, draft.first + len(values) - 1, timestamp_of(values[-1])
        made = [
            catalog.described_file(catalog.file_name_of(name, time_ns, first, last), data)
            for name, data in contents.items()
        ]
        segment = Segment(
            first=first,
            last=last,
            first_time_ns=timestamp_of(values[0]),
            last_time_ns=time_ns,
            chain_hash=chain_hash_of(values[-1]),
            commands_key=key,
            files=tuple(made),
            group_firsts=tuple(entries.group_firsts),
            group_digests=tuple(entries.group_digests),
            files_total=len(made) + (draft.previous.files_total if draft.previous else 0),
            bytes_total=sum(file.size for file in made) + (draft.previous.bytes_total if draft.previous else 0),
        )
        return segment, list(contents.values())

    def _check_room(self, size: int) -> None:
        """Raise NotMovedError unless twice the reserve would stay free, so that the node keeps taking payments."""
        free, needed = free_bytes(self._folder.parent), size + 2 * self._reserve_bytes
        if free < needed:
            raise NotMovedError(
                f"{self._folder} has too little free space: {needed >> 20:,} MiB are needed, and "
                f"{free >> 20:,} MiB are free"
            )

    def _read_back(self, segment: Segment, draft: _Draft) -> None:
        self._check_files(segment)
        for number, values in enumerate(draft.groups):
            group = self._db.archive.group(segment, number)
            if [group.batch(position) for position in group.positions] != values:
                raise NotMovedError(
                    f"the entries read back from {segment.files[0].name} differ from those that were written; "
                    "nothing was deleted"
                )
            self._pause()

    def _check_files(self, segment: Segment) -> None:
        for file in segment.files:
            catalog.read_file(self._folder, file)

    def _before_deleting(self) -> None:
        self._pause()
        self._check_room(0)

    def _delete(self, segment: Segment) -> None:
        while self._db.still_has(segment.last):
            self._before_deleting()
            self._db.delete_archived(DELETED_AT_ONCE_MAX)


class ArchiveScrubber:
    """The scrubber of one archive. Only one thread may call `step`; the other methods are thread-safe."""

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._folder = store, store.database.archive.folder
        self._problems: dict[str, str] = {}  # by file name
        self._steps = self._pass()

    @property
    def problems(self) -> list[str]:
        """Return the problem that each bad file had when it was last read."""
        return sorted(self._problems.copy().values())

    def step(self) -> int:
        """Do one step, which reads `STEP_BYTES` on average, and return that size. Return 0 when a pass is complete."""
        size = next(self._steps, 0)
        if not size:
            self._steps = self._pass()
        return size

    def check(self, is_unwanted: Callable[[], bool] = lambda: False) -> list[str]:
        """Run a whole pass at full speed, or until `is_unwanted()` is true, and return the problems."""
        for _ in self._pass():
            if is_unwanted():
                break
        return self.problems

    def _pass(self) -> Iterator[int]:
        for file in self._compare_names():
            self._read(file)
            yield from (STEP_BYTES for _ in range(0, file.size, STEP_BYTES))

    def _compare_names(self) -> list[ArchiveFile]:
        """Report unknown files in the folder, which a query over it would include, and return the catalogue's files.

        Missing files come first in the result, because a pass may take days.
        """
        # List the folder first, because a move may add to both meanwhile.
        names = set(catalog.file_names_in(self._folder))
        with self._store.database.snapshot() as snapshot:
            listed, newest = snapshot.catalog.files(), snapshot.catalog.newest()
        known = {file.name for file in listed}
        next_position = self._store.stored_from(newest.last + 1 if newest is not None else 1)
        for name in self._problems.copy().keys() - names - known:
            self._problems.pop(name, None)
        for name in names - known:
            if not catalog.is_unfinished(name, next_position):
                self._note(name, f"{self._folder / name} does not belong to this ledger: move it away")
        return sorted(listed, key=lambda file: file.name in names)

    def _read(self, file: ArchiveFile) -> None:
        try:
            catalog.read_file(self._folder, file)
        except ArchiveError as error:
            self._note(file.name, str(error))
        else:
            self._problems.pop(file.name, None)

    def _note(self, name: str, problem: str) -> None:
        problem = problem.encode(errors="replace").decode()  # An unknown file's name may not be valid text.
        if self._problems.get(name) != problem:
            _log.error("archive: %s", problem)
        self._problems[name] = problem
