"""Damaged data is set aside whole, and stays there for as long as it may be the only copy."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from node.storage.damage import FOLDERS, SET_ASIDE, damage_of, mark_damaged, set_aside
from node.storage.data_folder import open_data_folder
from node.storage.journal.raft_log import RaftLog
from tests.storage.books.test_scrub import CONFIG, a_folder


class Stopped(Exception):  # noqa: N818
    """Stands for a crash."""


def set_aside_upto(steps: int, folder: Path, monkeypatch: pytest.MonkeyPatch) -> bool:
    """Whether it was cut off behind so many steps."""
    left = [steps]

    def counted(original: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object, **named: object) -> object:
            if not left[0]:
                raise Stopped
            left[0] -= 1
            return original(*arguments, **named)

        return call

    with monkeypatch.context() as patched:
        for owner, name in ((Path, "mkdir"), (Path, "rename"), (Path, "unlink"), (shutil, "rmtree")):
            patched.setattr(owner, name, counted(getattr(owner, name)))
        try:
            set_aside(folder)
        except Stopped:
            return True
    return False


def test_crash_anywhere_loses_nothing_that_is_set_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The next start does it again, and must not take what it has done for an earlier damage."""
    cuts = 0
    for steps in range(20):
        folder = tmp_path / str(steps)
        for path in (folder / SET_ASIDE / "raft", *(folder / name for name in FOLDERS)):
            path.mkdir(parents=True)
            (path / ("earlier" if path.parent.name == SET_ASIDE else "money")).touch()
        mark_damaged(folder, "why")
        cuts += set_aside_upto(steps, folder, monkeypatch)
        if damage_of(folder):
            set_aside(folder)
        assert sorted(path.name for path in folder.iterdir()) == [SET_ASIDE]
        found = sorted(str(path.relative_to(folder / SET_ASIDE)) for path in (folder / SET_ASIDE).glob("*/*"))
        assert found == sorted(f"{name}/money" for name in FOLDERS), f"cut off behind step {steps}"
    assert cuts >= 8


def test_data_of_a_node_that_has_not_voted_since_replaces_nothing(tmp_path: Path) -> None:
    """Its own acknowledgements from before may be the only ones left; those of a node that joins count for nobody."""
    folder = a_folder(tmp_path)
    mark_damaged(folder, "first")
    for _ in range(2):
        data = open_data_folder(folder, CONFIG, alone=False)
        data.store.close()
        data.log.close()
        mark_damaged(folder, "again, before it has caught up")
    set_aside(folder)
    first = RaftLog(folder / SET_ASIDE / "raft", cluster_id=CONFIG.cluster_id, node_id=CONFIG.node_id)
    assert first.last_index
    first.close()


def test_data_of_a_voter_replaces_what_was_set_aside_before(tmp_path: Path) -> None:
    folder = a_folder(tmp_path)
    (folder / SET_ASIDE / "raft").mkdir(parents=True)
    (folder / SET_ASIDE / "raft" / "earlier").touch()
    mark_damaged(folder, "why")
    set_aside(folder)
    assert not (folder / SET_ASIDE / "raft" / "earlier").exists()
    assert list((folder / SET_ASIDE / "raft").glob("*.log"))
