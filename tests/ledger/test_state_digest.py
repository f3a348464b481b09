"""The hash of the state: it costs what changed, and finds whatever differs."""

from __future__ import annotations

import numpy as np
import pytest
from blake3 import blake3

from node.ledger.columns import RowMark
from node.ledger.history import AppliedBatch
from node.ledger.rows import RowReader, Rows
from node.ledger.state import chain_hash
from node.ledger.state_digest import StateDigest, digest_row
from tests.ledger.building import commands_entry, create, transfer, transfers_entry
from tests.ledger.plain_history import PlainLedger
from tests.ledger.test_state import history


def table_of(rows: np.ndarray) -> Rows:
    """With all but row 0, which is always zeros."""
    table = Rows()
    for row in rows[1:]:
        table.row(table.add())[:] = row
    return table


def whole(rows: np.ndarray) -> bytes:
    total = sum(int(digest_row(row, number)) for number, row in enumerate(rows))
    return (total % (1 << 64)).to_bytes(8, "little")


def change(table: Rows, chance: np.random.Generator, added: int, changed: int) -> None:
    for _ in range(added):
        table.row(table.add())[:] = chance.integers(-(1 << 62), 1 << 62, 48)
    column = int(chance.integers(0, 48))
    for number in chance.integers(1, table.accounts_total + 1, changed).tolist():
        table.row(number)[column] += 1
        table.touch(number)


def not_hashed(table: Rows) -> int:
    return int(np.count_nonzero(table.marks[: table.used] & RowMark.NOT_HASHED))


@pytest.mark.parametrize("seed", range(5))
def test_what_changed_is_enough(seed: int) -> None:
    chance, table = np.random.default_rng(seed), Rows()
    digest = StateDigest(table)
    for _ in range(40):
        change(table, chance, int(chance.integers(1, 15)), 5)
        if chance.random() < 0.5:  # a checkpoint takes its own mark away
            table.take_changed(np.arange(100), 10)
        assert digest.update() == whole(RowReader(table)[:])


@pytest.mark.parametrize("seed", range(5))
def test_slices_ahead_change_nothing_and_leave_little(seed: int) -> None:
    chance, table = np.random.default_rng(seed), Rows()
    digest = StateDigest(table)
    change(table, chance, 500, 0)
    for changed_each in (7, 0, 40, 400, 1):
        for left in (*range(29, 0, -1), 0):
            change(table, chance, int(chance.integers(0, 4)), changed_each)
            if left:
                digest.ahead(left)
        assert not_hashed(table) <= (changed_each + 3) * 30
        assert digest.update() == whole(RowReader(table)[:])
        digest.begin(changed_each * 30, 30)


def test_the_last_slice_ends_with_the_last_row_wherever_the_first_one_came() -> None:
    for left_first in (1, 2, 31, 999):
        table = table_of(np.ones((1_000, 48), dtype=np.int64))
        digest = StateDigest(table)
        digest.begin(1, 1_000)
        looked_at = []
        for left in range(left_first, 0, -1):
            digest.ahead(left)
            looked_at.append(1_000 - not_hashed(table))
        assert looked_at[-1] == 1_000
        steps = np.diff([0, *looked_at])
        assert steps.max() <= -(-1_000 // min(left_first, 45)), "a slice took more than its share"
        assert digest.update() == whole(RowReader(table)[:])


def test_every_single_bit_and_every_place_count() -> None:
    rows = np.zeros((4, 48), dtype=np.int64)
    rows[1, 0], rows[2, 0] = 1, 2
    seen = {whole(rows), whole(rows[[0, 2, 1, 3]]), whole(rows[:3])}
    for column in (0, 17, 47):
        for bit in range(63):
            flipped = rows.copy()
            flipped[2, column] ^= 1 << bit
            seen.add(whole(flipped))
    assert len(seen) == 3 + 3 * 63


def test_hashes_are_kept_at_agreed_positions_and_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.ledger.state.STATE_HASHES_MAX", 3)
    ledger = PlainLedger()
    ledger.state.hash_every = 5
    seen = {}
    for data in history(3):
        ledger.apply(data)
        seen[ledger.state.position] = ledger.state.state_hash()
    kept = ledger.state.hashes
    last = ledger.state.position // 5 * 5
    assert list(kept) == [last - 10, last - 5, last]
    assert all(kept[position] == seen[position] for position in kept)


def test_hashes_that_were_prepared_are_those_of_the_state_alone() -> None:
    """Many more rows than an entry changes, so that each entry on the way digests some."""
    ledger = PlainLedger()
    ledger.state.hash_every = 20
    ledger.apply(commands_entry([create() for _ in range(3_000)]))
    state, chance, kept = ledger.state, np.random.default_rng(1), 0
    for number in range(1, 100):
        debit, credit = (chance.permutation(3_000)[:2] + 1).tolist()
        ledger.apply(transfers_entry([transfer(number, debit, credit, 5)]))
        if state.position % 20 == 19:
            assert not_hashed(state.rows) <= 2 * 19
        if state.position % 20 == 0:
            rows = (3_001).to_bytes(8, "little") + whole(state.columns[:3_001])
            assert state.hashes[state.position] == blake3(state.commands_hash + rows + bytes(8)).digest()
            kept += 1
    assert kept == 5


@pytest.mark.parametrize("size", [0, 128 << 10, (128 << 10) + 1])
def test_small_and_large_entries_extend_the_chain_alike(size: int) -> None:
    batch = AppliedBatch(1, 2, b"e" * size, np.arange(3, 11).reshape(1, 8), (11, 12), b"")
    hashed = b"p" * 32 + np.arange(1, 3).tobytes() + batch.entry + np.arange(3, 13).tobytes()
    assert chain_hash(b"p" * 32, batch) == blake3(hashed).digest()
