"""Verifies a backup or snapshot in full before it leaves the node, so that a flipped bit does not spread."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import lmdb

from node.storage.books.scrub import Database, Scrubber
from node.storage.disk.checksums import DamagedDataError
from node.storage.disk.host import SYSTEM_HOST

Formats = tuple[tuple[bytes, ...], ...]  # the database names of each ledger format, newest format first
CHECK_BYTES_PER_S = 256 << 20  # throttled for payments' sake; each entry counts one extra KiB


class Copy:
    """A read-only copy of the ledger's database, with the interface that `Scrubber` needs."""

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
