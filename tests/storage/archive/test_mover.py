"""Whatever happens to a move, every entry stays in one place or the other."""

from __future__ import annotations

import errno
import shutil
from collections.abc import Callable
from contextlib import closing
from itertools import count, pairwise
from pathlib import Path
from typing import Any

import pytest

from node.storage import archiver
from node.storage.archive import catalog, parquet
from node.storage.archive.catalog import ArchiveError
from node.storage.archiver import DAY_NS, ArchiveScrubber, Cutoff, Mover, NotMovedError
from node.storage.books import scrub
from node.storage.books.ledger_db import LedgerDb
from node.storage.disk.files import SystemFile, SystemFolder
from tests.ledger.building import START_NS, transfer, transfers_entry
from tests.service.one_node import OneNode
from tests.storage.archive.moved import ALL, assert_proven, files_of, flipped, history, in_lmdb, move, oldest_file
from tests.storage.scrubbing import run_pass
from tests.storage.stores import open_store

FIRST_DAY = Cutoff(START_NS + DAY_NS, ALL.position)
FILE_STEPS = [(SystemFile, "write"), (SystemFile, "sync"), (SystemFolder, "rename"), (SystemFolder, "sync")]


def before_each(patch: pytest.MonkeyPatch, steps: list[tuple[Any, str]], action: Callable[[str], None]) -> None:
    for owner, name in steps:
        real = getattr(owner, name)

        def step(*arguments: Any, real: Any = real) -> Any:
            action(real.__qualname__)
            return real(*arguments)

        patch.setattr(owner, name, step)


def format_of(node: OneNode) -> bytes:
    with node.store.database.snapshot() as snapshot:
        return bytes(snapshot.get("meta", b"format"))


def test_the_format_changes_with_the_first_file_and_for_good(node: OneNode) -> None:
    move(node.store, Cutoff(START_NS, ALL.position))
    assert (format_of(node), node.store.database.archive.folder.exists()) == (b"kibubu-ledger-7", False)
    move(node.store, FIRST_DAY)
    assert in_lmdb(node.store) == 8
    node.write(b"")
    node.store.checkpoint(wait=True)
    assert format_of(node) == b"kibubu-ledger-8"


def test_nothing_moves_while_the_first_release_may_take_part(tmp_path: Path) -> None:
    node = OneNode(tmp_path)
    node.people()
    with closing(node.store):
        with pytest.raises(NotMovedError, match="upgrade all nodes first"):
            move(node.store)
        assert (format_of(node), files_of(node.store)) == (b"kibubu-ledger-6", {})


@pytest.mark.parametrize(("more_bytes", "last"), [(0, 3), (1, 4)])
def test_a_segment_ends_at_its_size(node: OneNode, monkeypatch: pytest.MonkeyPatch, more_bytes: int, last: int) -> None:
    monkeypatch.setattr(archiver, "SEGMENT_BYTES", sum(map(len, history(node.store)[:3])) + more_bytes)
    assert Mover(node.store).move_next(ALL)
    assert oldest_file(node.store).name == f"entries-2026-11-24-000000000000001-00000000000000{last}.parquet"


def test_a_kill_at_any_step_loses_nothing(node: OneNode, tmp_path: Path) -> None:
    """A killed process leaves what it has written so far: the folder is copied before each write of any kind."""
    expected, steps = history(node.store), list[str]()

    def copy(step: str) -> None:
        shutil.copytree(tmp_path / "n1" / "ledger", tmp_path / f"killed-{len(steps)}")
        steps.append(step)

    with pytest.MonkeyPatch.context() as patch:
        before_each(patch, [*FILE_STEPS, (LedgerDb, "add_segment"), (LedgerDb, "delete_archived")], copy)
        move(node.store, FIRST_DAY)
    one_file = ["SystemFile.write", "SystemFile.sync", "SystemFolder.rename", "SystemFolder.sync"]
    assert steps == [*one_file * 3, "LedgerDb.add_segment", *["LedgerDb.delete_archived"] * 3]
    for number in range(len(steps)):
        with closing(open_store(tmp_path / f"killed-{number}")) as store:
            assert (history(store), ArchiveScrubber(store).check()) == (expected, [])
            assert_proven(store)
            move(store, FIRST_DAY)
            assert (history(store), files_of(store), in_lmdb(store)) == (expected, files_of(node.store), 8)


def test_a_disk_that_fills_up_at_any_step_is_left_as_it_was(node: OneNode) -> None:
    for failing in range(3 * len(FILE_STEPS)):
        steps = count(-failing)

        def fail(_: str, steps: Any = steps) -> None:
            if not next(steps):
                raise OSError(errno.ENOSPC, "No space left on device")

        with pytest.MonkeyPatch.context() as patch:
            before_each(patch, FILE_STEPS, fail)
            with pytest.raises(NotMovedError, match="No space left"):
                move(node.store)
        assert (files_of(node.store), in_lmdb(node.store)) == ({}, node.store.applied_position)
    with pytest.raises(NotMovedError, match="too little free space"):
        Mover(node.store, reserve_bytes=1 << 60).move_next(ALL)
    assert not files_of(node.store)


@pytest.mark.parametrize("fault", ["disk", "encoder"])
def test_nothing_is_deleted_that_is_not_read_back(node: OneNode, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    write, encode = catalog.write_file, parquet.without_chain_hash
    if fault == "disk":
        monkeypatch.setattr(
            catalog, "write_file", lambda folder, name, content: write(folder, name, flipped(content, 99))
        )
    else:
        monkeypatch.setattr(parquet, "without_chain_hash", lambda value: flipped(encode(value), 17))
    with pytest.raises((ArchiveError, NotMovedError), match="entries-2026-11-24"):
        move(node.store)
    assert (files_of(node.store), in_lmdb(node.store)) == ({}, node.store.applied_position)


def test_deleting_does_not_go_on_once_the_file_is_gone(node: OneNode) -> None:
    def stop() -> None:
        if node.store.database.newest_segment():
            raise NotMovedError

    with pytest.raises(NotMovedError):
        move(node.store, pause=stop)
    oldest_file(node.store).unlink()
    with pytest.raises(ArchiveError, match="is missing"):
        move(node.store)
    assert in_lmdb(node.store) == node.store.applied_position


def test_payments_and_the_scrubber_go_on_between_small_steps(node: OneNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scrub, "STEP_BYTES", 1)
    store, sizes = node.store, list[int]()
    scrubber = scrub.Scrubber(store.database)

    def pay() -> None:
        assert not node.write(transfers_entry([transfer(900 + len(sizes), 5, 6, 1)])).replies["status"].any()
        store.checkpoint(wait=True)
        scrubber.step()
        sizes.append(in_lmdb(store) - len(sizes))

    move(store, pause=pay)
    assert max(before - after for before, after in pairwise(sizes)) == archiver.DELETED_AT_ONCE_MAX
    run_pass(scrubber)
    assert_proven(store)
