"""The ledger's pages of one moment: always the same bytes, and a whole database, whatever is written meanwhile."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import lmdb
import pytest
from lmdb.verify import verify

from node.storage.disk import database_image as image
from node.storage.disk.database_image import DatabaseImage, UnknownPagesError
from node.storage.disk.files import Bytes, SystemFile
from node.storage.disk.host import open_environment

NAMES = ("one", "two")
MAP_BYTES = 1 << 28


class Ledger:
    """A database that is written to all the time, with values of one page and of many."""

    def __init__(self, path: Path) -> None:
        self.path, self._rng = path, random.Random(7)
        self.env = lmdb.open(str(path), max_dbs=len(NAMES), map_size=MAP_BYTES, sync=False)
        self.databases = {name: self.env.open_db(name.encode()) for name in NAMES}

    def write(self, commits: int) -> None:
        rng = self._rng
        for _ in range(commits):
            with self.env.begin(write=True) as txn:
                for _ in range(rng.randrange(1, 60)):
                    key, db = rng.randrange(900).to_bytes(4, "big"), self.databases[rng.choice(NAMES)]
                    txn.delete(key, db=db)
                    if rng.random() < 0.7:
                        txn.put(key, rng.randbytes(rng.choice((4, 40, 400, 9_000))), db=db)

    def image(self) -> DatabaseImage:
        return DatabaseImage(self.env, self.path, self.databases)


@pytest.fixture
def ledger(tmp_path: Path) -> Iterator[Ledger]:
    ledger = Ledger(tmp_path / "ledger")
    with closing(ledger.env):
        yield ledger


def rows(txn: Any, databases: dict[str, Any]) -> dict[str, list[tuple[bytes, bytes]]]:
    return {name: [(bytes(key), bytes(value)) for key, value in txn.cursor(db)] for name, db in databases.items()}


def test_a_moment_stays_as_it_is_and_opens_as_a_database(ledger: Ledger, tmp_path: Path) -> None:
    for number, commits in enumerate((0, 1, 30, 60)):
        ledger.write(commits)
        state = ledger.image()
        with state.read() as (txn, databases):
            expected = rows(txn, databases)
        whole = state.bytes_at(0, state.size)
        ledger.write(20)
        pieces = bytearray()
        while len(pieces) < state.size:
            pieces += state.bytes_at(len(pieces), random.Random(len(pieces)).randrange(1, 200_000))
        state.close()
        assert pieces == whole
        copy = tmp_path / f"copy-{number}"
        copy.mkdir()
        (copy / "data.mdb").write_bytes(pieces)
        assert verify(str(copy)) == []
        with closing(Ledger(copy).env) as env:
            databases = {name: env.open_db(name.encode()) for name in NAMES}
            with env.begin() as txn:
                assert rows(txn, databases) == expected
        again = Ledger(copy)
        again.write(10)  # whoever receives it goes on with it
        again.env.close()
        assert verify(str(copy)) == []


def test_growth_is_what_a_moment_keeps_from_being_used_again(ledger: Ledger) -> None:
    ledger.write(20)
    with closing(ledger.image()) as held:
        before = held.growth()
        ledger.write(60)
        grown, left = held.growth()
        assert grown > before[0] + (1 << 20)
        assert grown + left == sum(before)
    with closing(ledger.image()) as later:
        ledger.write(3)
        assert later.growth()[0] <= 0  # the pages are free again


def test_another_form_of_file_is_refused(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image, "_VERSION", 2)
    with pytest.raises(UnknownPagesError, match="version 1"):
        ledger.image()
    ledger.write(1)  # nothing is held


def test_newest_state_is_written_again_before_a_start(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    """The two places that name a state, and nothing else: the rest may hold money."""
    done: list[object] = []

    class Watched(SystemFile):
        def write(self, parts: Sequence[Bytes], offset: int) -> None:
            done.append((offset, len(b"".join(parts))))
            super().write(parts, offset)

        def sync(self) -> None:
            done.append("synced")
            super().sync()

    ledger.write(5)
    ledger.env.close()
    before = (ledger.path / "data.mdb").read_bytes()
    monkeypatch.setattr(image, "SystemFile", Watched)
    open_environment(ledger.path, map_bytes=MAP_BYTES, max_dbs=2).close()
    assert done == [(0, 152), (4_096, 152), "synced"]
    assert (ledger.path / "data.mdb").read_bytes() == before
