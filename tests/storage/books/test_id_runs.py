"""The index of ids against a dict: many checkpoints, merges, restarts, and bits that flip."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import lmdb
import numpy as np
import pytest

from node.ledger.history import BrokenHistoryError
from node.storage.books import id_runs

MASK = (1 << 64) - 1


class Index:
    """What LedgerDb does with the runs, without the rest of it."""

    def __init__(self, folder: Path) -> None:
        self.env = lmdb.open(str(folder), map_size=1 << 28, max_dbs=2)
        self.db = {name: self.env.open_db(name.encode()) for name in ("ids", "runs")}
        self.reload()

    def reload(self) -> None:
        with self.env.begin(buffers=True) as txn:
            self.directory = id_runs.load(txn, self.db)

    def add(self, found: dict[int, int], *, defers_merges: bool = False) -> None:
        ids = _words(list(found))
        refs = np.array(list(found.values()), dtype=np.int64)
        with self.env.begin(write=True) as txn:
            self.directory = id_runs.write(self.directory, txn, self.db, ids, refs, defers_merges=defers_merges)

    def find(self, numbers: list[int]) -> list[int]:
        words, out = _words(numbers), np.zeros(len(numbers), dtype=np.int64)
        with self.env.begin(buffers=True) as txn:
            id_runs.find(id_runs.candidates_of(self.directory, words, out), txn, self.db, words, out)
        return out.tolist()

    def all(self) -> dict[int, int]:
        found: dict[int, int] = {}
        with self.env.begin(buffers=True) as txn:
            directory = id_runs.load(txn, self.db)
            assert id_runs.check_runs(txn, self.db) == directory.ids_total
            for run in directory.runs:
                for ids, refs in id_runs._chunks(txn, self.db, run):
                    numbers = [(int(hi) & MASK) << 64 | (int(lo) & MASK) for lo, hi in ids.tolist()]
                    found |= dict(zip(numbers, refs.tolist(), strict=True))
        return found


def _words(numbers: list[int]) -> np.ndarray[Any, Any]:
    unsigned = np.array([(n & MASK, n >> 64) for n in numbers], dtype=np.uint64).reshape(-1, 2)
    return unsigned.view(np.int64)


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Index]:
    monkeypatch.setattr(id_runs, "CHUNK_IDS", 16)
    made = Index(tmp_path)
    yield made
    made.env.close()


def in_order(chance: random.Random, count: int) -> int:
    return 1_000_000 * count << 64 | chance.getrandbits(63)


def anyhow(chance: random.Random, _: int) -> int:
    return chance.getrandbits(128) or 1


def near_the_edges(chance: random.Random, _: int) -> int:
    """Words with their top bit set, and neighbours: what a signed comparison would put in the wrong place."""
    return (chance.choice((0, 1, MASK >> 1, (MASK >> 1) + 1, MASK)) << 64 | chance.getrandbits(64)) or 1


@pytest.mark.parametrize("kind", [in_order, anyhow])
def test_deferred_runs_are_merged_although_together_they_exceed_one_merge(index, kind, monkeypatch) -> None:
    monkeypatch.setattr(id_runs, "MERGED_IDS_MAX", 80)
    chance, known = random.Random(5), {}
    for checkpoint in range(13):
        assert (len(index.directory.runs), index.directory.growing) == (checkpoint, None)
        fresh = {kind(chance, len(known) + at): len(known) + at + 1 for at in range(10)}
        index.add(fresh, defers_merges=checkpoint < 12)
        known |= fresh
    assert sorted(run.count for run in index.directory.runs) == [*[10] * 5, 80]
    assert index.all() == known


def test_a_backlog_of_merges_is_spread_over_checkpoints(index, monkeypatch) -> None:
    runs = []
    for checkpoint in range(27):
        monkeypatch.setattr(id_runs, "MERGED_IDS_MAX", 80 if checkpoint >= 24 else 1)
        index.add({number: number for number in range(10 * checkpoint + 1, 10 * checkpoint + 11)})
        runs.append(len(index.directory.runs))
    assert runs[-4:] == [24, 18, 12, 6]
    assert index.all() == {number: number for number in range(1, 271)}


@pytest.mark.parametrize("kind", [in_order, anyhow, near_the_edges])
def test_every_id_is_found_and_no_other(index: Index, kind: Callable[[random.Random, int], int]) -> None:
    chance, known = random.Random(5), {}
    for checkpoint in range(60):
        fresh: dict[int, int] = {}
        for _ in range(chance.choice((0, 1, 3, 40, 150))):
            number = kind(chance, len(known) + len(fresh))
            if number not in known:
                fresh[number] = (checkpoint + 1) << 16 | len(fresh)
        index.add(fresh)
        known |= fresh
        if checkpoint % 7 == 0:
            index.reload()
        asked = chance.sample(sorted(known), min(60, len(known))) + [anyhow(chance, 0) for _ in range(40)]
        assert index.find(asked) == [known.get(number, 0) for number in asked]
    assert index.all() == known
    assert index.directory.ids_total == len(known)
    assert 1 < len(index.directory.runs) < 30, "sixty runs were merged into fewer"


def test_a_directory_serves_until_the_second_checkpoint_after_it(index: Index) -> None:
    """A reader may hold the directory of before a merge while the merge is committed."""
    known = {number + 1: number + 7 for number in range(8 * 20)}
    numbers = list(known)
    for part in range(id_runs.MERGE_RUNS - 1):
        index.add({n: known[n] for n in numbers[part * 20 : part * 20 + 20]})
    before = index.directory
    index.add({n: known[n] for n in numbers[7 * 20 :]})
    after = index.directory
    assert len(after.runs) == 1
    assert len(after.dead) == id_runs.MERGE_RUNS
    index.directory = before
    assert index.find(numbers[:140]) == [known[n] for n in numbers[:140]]
    index.directory = after
    index.add({})
    assert index.directory.dead == ()
    index.directory = before
    with pytest.raises(BrokenHistoryError, match="is missing"):
        index.find(numbers[:140])


def test_a_flipped_bit_is_found_when_it_is_read(index: Index) -> None:
    index.add({number: number for number in range(1, 41)})
    with index.env.begin(write=True) as txn, txn.cursor(index.db["ids"]) as cursor:
        assert cursor.first()
        key, value = cursor.item()
        txn.put(key, value[:40] + bytes([value[40] ^ 4]) + value[41:], db=index.db["ids"])
    with pytest.raises(BrokenHistoryError, match="does not match its checksum"):
        index.find([5])
    with pytest.raises(BrokenHistoryError, match="does not match its checksum"):
        index.all()


def test_ids_that_grow_with_time_are_not_merged_into_large_runs(index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(id_runs, "MERGED_IDS_MAX", 100)
    for part in range(20):
        index.add({part * 100 + number + 1: 1 for number in range(20)})
    assert len(index.directory.runs) == 20
    assert index.directory.growing is None
    assert len(index.all()) == 400


@pytest.mark.parametrize("restart_every", [0, 40, 2])
def test_large_runs_are_merged_over_many_checkpoints(
    index: Index, monkeypatch: pytest.MonkeyPatch, restart_every: int
) -> None:
    """In each of them a few chunks, however large the runs; whoever restarts all the time gets no further."""
    monkeypatch.setattr(id_runs, "MERGED_IDS_MAX", 400)
    chance, known, most, grown = random.Random(11), dict[int, int](), 0, 0
    put_chunk = id_runs._put_chunk
    put: list[int] = []
    monkeypatch.setattr(id_runs, "_put_chunk", lambda *arguments: (put.append(1), put_chunk(*arguments)))
    for checkpoint in range(1, 161):
        fresh = {anyhow(chance, 0): checkpoint << 16 | at for at in range(40)}
        index.add(fresh)
        known |= fresh
        most, grown = max(most, len(put)), grown + (index.directory.growing is not None)
        put.clear()
        if restart_every and checkpoint % restart_every == 0:
            index.reload()
        asked = chance.sample(sorted(known), 40) + [anyhow(chance, 0) for _ in range(10)]
        assert index.find(asked) == [known.get(number, 0) for number in asked]
    assert index.all() == known
    assert grown > 20
    assert most < 70, "of 400 chunks"
    runs = [run.count for run in index.directory.runs]
    assert (max(runs) > 2_000) == (restart_every != 2), runs
    index.reload()
    index.add({})  # which deletes what is left of merges
    with index.env.begin() as txn, txn.cursor(index.db["ids"]) as cursor:
        numbers = {int.from_bytes(key[:8], "big") for key in cursor.iternext(values=False)}
    assert numbers == {run.number for run in index.directory.runs}


def test_a_merge_holds_a_few_chunks_and_not_the_runs(index: Index, monkeypatch: pytest.MonkeyPatch) -> None:
    chance, largest = random.Random(7), 0
    merge_two = id_runs.merge_two

    def watched(*runs: Any) -> Any:
        nonlocal largest
        merged = merge_two(*runs)
        largest = max(largest, len(merged[1]))
        return merged

    monkeypatch.setattr(id_runs, "merge_two", watched)
    known: dict[int, int] = {}
    for part in range(id_runs.MERGE_RUNS):
        fresh = {anyhow(chance, 0): part << 16 | at for at in range(500)}
        index.add(fresh)
        known |= fresh
    assert len(index.directory.runs) == 1
    assert index.all() == known
    assert 16 <= largest <= id_runs.MERGE_RUNS * 16
