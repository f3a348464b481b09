"""A file that is missing, damaged or foreign is named, gives no wrong answer, and is mended by another node's."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from node.storage.archive.catalog import ArchiveError
from node.storage.archiver import DAY_NS, ArchiveScrubber
from node.storage.damage import STORAGE_FAILURES
from tests.ledger.building import START_NS, transfer, transfers_entry
from tests.service.one_node import OneNode
from tests.storage.archive.moved import assert_proven, flipped, history, move, oldest_file, three_days


def file_of_another(folder: Path, amount_minor: int) -> Path:
    other = OneNode(folder)
    with closing(other.store):
        three_days(other, amount_minor)
        move(other.store)
        return oldest_file(other.store)


@pytest.mark.parametrize("fault", ["missing", "cut short", "another ledger's", "another table's"])
def test_a_bad_file_is_named_and_mended(node: OneNode, tmp_path: Path, fault: str) -> None:
    store, expected = node.store, history(node.store)
    move(store)
    path, scrubber = oldest_file(store), ArchiveScrubber(store)
    {
        "missing": path.unlink,
        "cut short": lambda: path.write_bytes(path.read_bytes()[:-1]),
        "another ledger's": lambda: shutil.copy(file_of_another(tmp_path / "foreign", 6), path),
        "another table's": lambda: shutil.copy(oldest_file(store, "payments"), path),
    }[fault]()
    while scrubber.step():
        pass
    (problem,) = scrubber.problems
    assert problem.startswith(f"{path} is {'missing' if fault == 'missing' else 'damaged'}")
    assert problem in store.verify().problems[0]
    with pytest.raises(ArchiveError, match=path.name) as caught:
        store.lookup_transfer(100)
    assert not isinstance(caught.value, STORAGE_FAILURES)  # For those the node would set all its data aside.
    shutil.copy(file_of_another(tmp_path / "n2", 5), path)
    assert (scrubber.check(), history(store)) == ([], expected)
    assert_proven(store)


def test_no_flipped_bit_changes_an_answer(node: OneNode) -> None:
    expected = history(node.store)
    move(node.store)
    database, refusals = node.store.database, 0
    segment = database.newest_segment()
    path = database.archive.folder / segment.files[0].name
    content = path.read_bytes()
    for at in range(0, len(content), 3):
        path.write_bytes(flipped(content, at))
        try:
            group = database.archive.group(segment, 0)
        except ArchiveError:
            refusals += 1
        else:
            assert [group.batch(one) for one in group.positions] == expected[segment.first - 1 : segment.last]
    assert refusals > 100


def test_without_any_file_new_days_go_on_and_no_old_id_is_paid_again(node: OneNode) -> None:
    move(node.store)
    shutil.rmtree(node.store.database.archive.folder)
    for day in (3, 4):
        paid = node.write(transfers_entry([transfer(900 + day, 5, 6, 1)], START_NS + day * DAY_NS))
        assert not paid.replies["status"].any()
    with pytest.raises(ArchiveError, match="is missing"):
        node.write(transfers_entry([transfer(100, 5, 6, 5)]))


def test_tables_and_strangers_are_looked_at_too(node: OneNode) -> None:
    move(node.store)
    path, scrubber = oldest_file(node.store, "transfers"), ArchiveScrubber(node.store)
    stranger = path.rename(path.with_name("transfers-copy.parquet"))
    assert scrubber.check() == [f"{path} is missing", f"{stranger} does not belong to this ledger: move it away"]
    stranger.rename(path)
    assert scrubber.check() == []
