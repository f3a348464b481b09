"""Scrubs the archive: it rereads all files continuously, and reports those that are missing, damaged or unknown."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

from node.storage.archive import files
from node.storage.archive.catalog import ArchiveError, ArchiveFile
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import STEP_BYTES

_log = logging.getLogger("kibubu.storage")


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
        names = set(files.names_in(self._folder))  # List the folder first, because a move may add to both meanwhile.
        with self._store.database.snapshot() as snapshot:
            listed, newest = snapshot.catalog.files(), snapshot.catalog.newest()
        known = {file.name for file in listed}
        next_position = self._store.stored_from(newest.last + 1 if newest is not None else 1)
        for name in self._problems.copy().keys() - names - known:
            self._problems.pop(name, None)
        for name in names - known:
            if not files.is_unfinished(name, next_position):
                self._note(name, f"{self._folder / name} does not belong to this ledger: move it away")
        return sorted(listed, key=lambda file: file.name in names)

    def _read(self, file: ArchiveFile) -> None:
        try:
            files.read(self._folder, file)
        except ArchiveError as error:
            self._note(file.name, str(error))
        else:
            self._problems.pop(file.name, None)

    def _note(self, name: str, problem: str) -> None:
        problem = problem.encode(errors="replace").decode()  # An unknown file's name may not be valid text.
        if self._problems.get(name) != problem:
            _log.error("archive: %s", problem)
        self._problems[name] = problem
