"""Reads the archive's files again and again, and names those that are missing, damaged or foreign."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

from node.storage.archive import files
from node.storage.archive.catalog import ArchiveError, ArchiveFile
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import STEP_BYTES

_log = logging.getLogger("kibubu.storage")


class ArchiveScrubber:
    """`step` is for one thread, the rest for any."""

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._folder = store, store.database.archive.folder
        self._problems: dict[str, str] = {}  # by the file's name
        self._steps = self._pass()

    @property
    def problems(self) -> list[str]:
        """What was wrong with each file when it was last read."""
        return sorted(self._problems.copy().values())

    def step(self) -> int:
        """Reads STEP_BYTES on average; 0 = a pass is complete."""
        size = next(self._steps, 0)
        if not size:
            self._steps = self._pass()
        return size

    def check(self, is_unwanted: Callable[[], bool] = lambda: False) -> list[str]:
        """The problems after a whole pass at full speed."""
        for _ in self._pass():
            if is_unwanted():
                break
        return self.problems

    def _pass(self) -> Iterator[int]:
        for file in self._compare_names():
            self._read(file)
            yield from (STEP_BYTES for _ in range(0, file.size, STEP_BYTES))

    def _compare_names(self) -> list[ArchiveFile]:
        """Notes files that do not belong here, which a query over the folder would count. Returns those that do, the
        missing ones first: a pass may take days."""
        names = set(files.names_in(self._folder))  # The folder is listed first, as a move may add to both meanwhile.
        with self._store.database.snapshot() as snapshot:
            listed, newest = snapshot.catalog.files(), snapshot.catalog.newest()
        known = {file.name for file in listed}
        next_position = self._store.stored_from(newest.last + 1 if newest is not None else 1)
        for name in self._problems.copy().keys() - names - known:
            self._problems.pop(name, None)
        for name in names - known:
            if not files.is_unfinished(name, next_position):
                self._note(name, f"{self._folder / name} is no file of this ledger: move it away")
        return sorted(listed, key=lambda file: file.name in names)

    def _read(self, file: ArchiveFile) -> None:
        try:
            files.read(self._folder, file)
        except ArchiveError as error:
            self._note(file.name, str(error))
        else:
            self._problems.pop(file.name, None)

    def _note(self, name: str, problem: str) -> None:
        problem = problem.encode(errors="replace").decode()  # A foreign file's name need not be text.
        if self._problems.get(name) != problem:
            _log.error("archive: %s", problem)
        self._problems[name] = problem
