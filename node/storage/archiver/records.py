"""Drops the live copies of records whose retention has ended, once the entries that wrote them are archived.

The archived entry contains the record's body, so nothing is lost, and a read finds the body there. The mover follows
the archive with a position of its own, so it resumes after a crash and also covers an archive of an earlier release.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import islice

from node.ledger.history import Document
from node.ledger.ruleset import ATOMIC_GROUPS
from node.storage.books.documents import ArchivedDocument, writes_in
from node.storage.books.ledger_snapshot import Snapshot
from node.storage.books.ledger_store import LedgerStore

STEP_BYTES, STEPS_MAX = 256 << 10, 128  # of stored batches in one transaction, and transactions in one call

Retentions = Mapping[str, Callable[[bytes], bool]]
"""The kinds whose replaced versions leave the live database. Each function says whether a current body leaves too."""


class RecordMover:
    def __init__(self, store: LedgerStore, retentions: Retentions, pause: Callable[[], None]) -> None:
        self._store, self._db, self._retentions, self._pause = store, store.database, retentions, pause

    def move_next(self) -> bool:
        """Handle the next archived entries. Return False if none is left, or if an older node may get this database."""
        if not self._retentions or self._store.rules < ATOMIC_GROUPS:
            return False
        return bool([*islice(iter(self._step, False), STEPS_MAX)])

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
                if (size := size + len(batch)) >= STEP_BYTES or position == self._db.archived_position:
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
