"""What a restore leaves wherever it breaks off, and the generation that it begins."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kibubu_shared.process.restic import BackupError
from node.consensus.contract import LogEntry
from node.ledger.generation import POSITIONS_PER_S, Generation, entry_of, parse_generation
from node.storage.backup import restore, take
from node.storage.books.ledger_store import LedgerStore
from node.storage.data_folder import NEW_CLUSTER, open_data_folder
from node.storage.manifest import LedgerEnd
from node.storage.snapshot_files import SnapshotError
from tests.service.one_node import START_NS
from tests.storage.kept import Kept, config

STEPS = ("mkdir", "fsync", "rename", "unlink", "rmdir")


class Killed(BaseException):
    """No program catches it."""


@pytest.fixture
def backup(tmp_path: Path) -> Path:
    node = Kept(tmp_path / "n1")
    node.people()
    node.store.checkpoint(wait=True)
    node.log.sync()
    node.die()
    take(tmp_path / "n1", tmp_path / "backup", config())
    return tmp_path / "backup"


def kill_at(step: int, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """From that change of the files on, none takes place any more; the names of those that were asked for."""
    asked: list[str] = []

    def counted(name: str, change: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **named: Any) -> Any:
            asked.append(name)
            if len(asked) > step:
                raise Killed
            return change(*arguments, **named)

        return call

    for name in STEPS:
        monkeypatch.setattr(os, name, counted(name, getattr(os, name)))
    return asked


def test_wherever_a_restore_breaks_off_no_empty_voter_starts(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder, begun, was_refused = tmp_path / "new", None, 0
    folder.mkdir()
    (folder / NEW_CLUSTER).touch()  # `kibubu up` has made it, and nobody has started it
    for step in range(100):
        with monkeypatch.context() as patched:
            kill_at(step, patched)
            with contextlib.suppress(Killed):
                begun = restore(backup, folder, config())
        if (folder / "snapshots").exists():
            break
        if any(path.name != NEW_CLUSTER for path in folder.iterdir()):
            was_refused += 1
            with pytest.raises(SnapshotError, match="a restore broke off"):
                open_data_folder(folder, config(), alone=False)
    assert was_refused > 5
    assert begun is None  # it was killed behind the step that counts
    data = open_data_folder(folder, config(), alone=False)
    assert (data.store.accounts_total, data.log.member.voter) == (9, True)
    assert not (folder / "snapshots" / NEW_CLUSTER).exists()
    data.store.close()
    data.log.close()


def test_each_restore_begins_a_generation_of_its_own(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = START_NS // 10**9 + 5
    monkeypatch.setattr("node.storage.backup.time.time", lambda: now_s)
    first = restore(backup, tmp_path / "first", config())
    assert parse_generation(str(first)) == first > Generation()
    assert first.restored_at_s == now_s
    now_s += 86_400
    second = restore(backup, tmp_path / "second", config())
    assert second > first
    assert second.position - first.position == 86_400 * POSITIONS_PER_S
    now_s = START_NS // 10**9 - 61
    with pytest.raises(BackupError, match="is the clock of this machine right"):
        restore(backup, tmp_path / "third", config())
    with pytest.raises(BackupError, match="began with another backup"):
        restore(backup, tmp_path / "third", config(), replace(first, mark="0" * 16))
    with pytest.raises(BackupError, match="of the cluster 'test', but this node belongs to 'other'"):
        restore(backup, tmp_path / "third", config(cluster_id="other"))
    assert not (tmp_path / "third").exists() or not any((tmp_path / "third").iterdir())


def test_a_generation_is_not_begun_twice(backup: Path, tmp_path: Path) -> None:
    """As it would be by who restores once more on new hosts, and has the line with --generation still at hand."""
    begun = restore(backup, tmp_path / "first", config())
    with pytest.raises(BackupError, match="n1 itself began generation"):
        restore(backup, tmp_path / "new host", config(), parse_generation(str(begun)))
    assert not (tmp_path / "new host").exists()


def test_no_generation_begins_where_a_known_log_has_been(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = START_NS // 10**9 + 600
    monkeypatch.setattr("node.storage.backup.time.time", lambda: now_s)
    with pytest.raises(BackupError, match="or wait until 2026-11-24 06:10:01 UTC"):
        restore(backup, tmp_path / "new", config(), known=[LedgerEnd(50, (now_s + 61) * 10**9)])
    assert not any((tmp_path / "new").iterdir())
    far = LedgerEnd(Generation(now_s + 86_400).position, (now_s + 60) * 10**9)
    begun = restore(backup, tmp_path / "new", config(), known=[far])
    assert begun.position == far.position + POSITIONS_PER_S
    with pytest.raises(BackupError, match="a log of this cluster has already passed"):
        restore(backup, tmp_path / "other", config(node_id="n2"), begun, known=[LedgerEnd(begun.position)])


@pytest.mark.parametrize("form", [1, 2])
def test_backup_of_a_log_that_has_outrun_the_clock_is_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, form: int
) -> None:
    now_s = START_NS // 10**9 + 600
    monkeypatch.setattr("node.storage.backup.time.time", lambda: now_s)
    with closing(LedgerStore(tmp_path / "fast" / "ledger", config())) as store:
        ahead = Generation(now_s + 86_400, "0123456789abcdef", form=form)
        store.apply([LogEntry(ahead.position, 1, entry_of(ahead))])
    take(tmp_path / "fast", tmp_path / "copy", config())
    begun = restore(tmp_path / "copy", tmp_path / "new", config())
    assert begun.position > begun.behind == ahead.position


def test_generations_of_earlier_releases_keep_their_positions() -> None:
    old = parse_generation("20261124T140322Z-0123456789abcdef")
    assert (str(old), old.position) == ("20261124T140322Z-0123456789abcdef", 1_795_529_002 * 442)
    assert parse_generation(f"{old}-2").position == 1_012_975_184_384


def test_a_restored_ledger_bears_what_it_has_left_out(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And so does the backup of a restored one."""
    monkeypatch.setattr("node.storage.backup.time.time", lambda: 1_798_000_000)  # shortly before `later`
    begun = restore(backup, tmp_path / "new", config())
    data = open_data_folder(tmp_path / "new", config(), alone=False)
    data.log.close()
    store = data.store
    behind, position = begun.behind, begun.position
    assert [batch.position for batch in store.export(behind, position, 1 << 20)] == [behind, position]
    assert [batch.position for batch in store.export(behind + 7, position, 1 << 20)] == [position]
    assert store.chain_hash_at(behind + 7) == store.chain_hash_at(behind) != store.chain_hash_at(position)
    assert store.position_at(store.last_timestamp_ns) == position
    assert store.position_at(store.last_timestamp_ns - 1) <= behind
    assert store.position_at(store.last_timestamp_ns + 1) == position + 1
    store.close()
    take(tmp_path / "new", tmp_path / "again", config())
    later = parse_generation(f"20270101T000000Z-{store.chain_hash.hex()[:8] * 2}-2")
    restore(tmp_path / "again", tmp_path / "later", config(), later)
    data = open_data_folder(tmp_path / "later", config(), alone=False)
    data.log.close()
    store = data.store
    assert store.verify().ok
    assert [one.behind for one in store._generations] == [position, behind]
    assert isinstance(store, LedgerStore)
    store.close()
