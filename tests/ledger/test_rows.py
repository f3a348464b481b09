"""The table of rows against a flat array: whatever is in the pool and whatever on the shelf, it reads the same."""

from __future__ import annotations

from typing import Any, NoReturn

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.ledger import kernel
from node.ledger.columns import COLUMN_COUNT, Column
from node.ledger.history import BrokenHistoryError
from node.ledger.records import TransferFlag
from node.ledger.row_kernels import BRIEF, ROW_BYTES
from node.ledger.rows import ASKED_FOR_FROM, RowReader, Rows
from node.ledger.state_digest import StateDigest
from tests.ledger.building import commands_entry, create, transfer, transfers_entry
from tests.ledger.plain_history import PlainLedger
from tests.ledger.test_state_digest import whole

CHUNK_ROWS, ROWS = 4, 64


class ArrayRowStore:
    chunk_rows = CHUNK_ROWS

    def __init__(self, rows: int = ROWS) -> None:
        self.table = np.zeros((rows, COLUMN_COUNT), dtype=np.int64)
        self.addresses = self.table.ctypes.data + np.arange(0, rows, CHUNK_ROWS) * ROW_BYTES
        self.asked = 0

    def ask_for(self, places: Any, numbers: Any) -> None:
        self.asked += 1

    def complain(self, number: int) -> NoReturn:
        raise LookupError(number)

    def store(self, rows: Rows, chunks: Any) -> None:
        numbers, changed = rows.take_changed(np.array(chunks, dtype=np.int64), CHUNK_ROWS)
        self.table[numbers] = changed


def any_row(seed: int) -> np.ndarray:
    row = np.random.default_rng(seed).integers(-(1 << 63), (1 << 63) - 1, COLUMN_COUNT)
    row[Column.LEDGER], row[Column.KIND] = 1 + seed % 999, seed % 12
    return row


def half_stored(accounts: int = 20) -> tuple[Rows, ArrayRowStore, np.ndarray]:
    row_store = ArrayRowStore()
    rows, flat = Rows(row_store), np.zeros((accounts + 1, COLUMN_COUNT), dtype=np.int64)
    for number in range(1, accounts + 1):
        rows.row(rows.add())[:] = flat[number] = any_row(number)
    row_store.store(rows, range(0, ROWS // CHUNK_ROWS, 2))
    rows.drop_stored()
    assert 0 < rows.held < accounts
    return rows, row_store, flat


STEPS = st.tuples(st.sampled_from(["add", "change", "hold", "store", "drop", "hash"]), st.integers(0, 1 << 16))


@given(st.lists(STEPS, max_size=ROWS - 21))
def test_any_order_of_changes_stores_and_drops_leaves_the_flat_table(steps: list[tuple[str, int]]) -> None:
    rows, row_store, flat = half_stored()
    reader, digest = RowReader(rows), StateDigest(rows)
    for step, chance in [*steps, ("hash", 0)]:
        number = 1 + chance % rows.accounts_total
        if step == "add":
            rows.row(rows.add())[Column.LEDGER] = 404
            flat = np.vstack([flat, [404] + [0] * (COLUMN_COUNT - 1)])
        elif step == "change":
            rows.row(number)[:] = flat[number] = any_row(chance)
            rows.touch(number)
        elif step == "hold":
            rows.hold(np.array([number, -1, 0, number, len(flat), 1 << 62]))
        elif step == "store":
            row_store.store(rows, [chunk for chunk in range(ROWS // CHUNK_ROWS) if chance >> chunk & 1])
        elif step == "drop":
            rows.drop_stored()
            assert rows.held == rows.changed_by_chunk(CHUNK_ROWS).sum()
        else:
            assert digest.update() == whole(flat)
        held = rows.held
        assert np.array_equal(reader[:], flat)
        assert all(np.array_equal(reader[:, column], flat[:, column]) for column in BRIEF)
        assert rows.held == held


SOME = np.array([9, 1, 4, 4, 0, 20])


@pytest.mark.parametrize(
    "key",
    [
        1, 4, np.uint64(9), (1, Column.FLAGS), (4, slice(16)), (9, [2, 13]), slice(3, 99), (slice(None), [4, 5]), SOME,
        [], [3, 4], (SOME, Column.KIND), (SOME, Column.TIER), (SOME, slice(16)), (SOME[:, None], [2, 13]),
        (SOME.astype(np.uint64)[::2], 0), (SOME.reshape(3, 2).T, Column.LEDGER), (SOME, SOME),
    ],
    ids=lambda key: " ".join(str(key).split()),
)  # fmt: skip
def test_it_is_indexed_as_numpy_does_it(key: Any) -> None:
    rows, _, flat = half_stored()
    found = RowReader(rows)[key]
    assert (type(found), found.dtype, found.shape) == (type(flat[key]), np.int64, flat[key].shape)
    assert np.array_equal(found, flat[key])


def test_what_is_no_account_is_zeros_and_what_is_no_number_is_refused() -> None:
    rows, _, flat = half_stored()
    reader = RowReader(rows)
    assert reader.item(20, Column.TIER) == flat[20, Column.TIER]
    assert [reader.item(number, Column.LEDGER) for number in (-1, 0, 21, 1 << 64)] == [0] * 4
    assert not reader[[-1, 21, 1 << 62]].any()
    assert not reader[[-1, 21, 1 << 62], Column.LEDGER].any()
    with pytest.raises(IndexError, match="whole numbers"):
        reader[flat[:, 0] > 0]


def test_a_row_that_changed_in_the_row_store_is_neither_read_nor_held() -> None:
    rows, row_store, flat = half_stored()
    row_store.table[2, 47] ^= 1
    for use in (lambda: RowReader(rows)[2], lambda: RowReader(rows)[[1, 2]], lambda: rows.hold(np.array([1, 2]))):
        with pytest.raises(LookupError, match="2"):
            use()
    assert (rows.places[2], RowReader(rows)[1].tolist()) == (0, flat[1].tolist())


@pytest.mark.parametrize(("count", "asked"), [(ASKED_FOR_FROM - 1, 0), (ASKED_FOR_FROM, 2)])
def test_many_rows_are_asked_for_before_they_are_read(count: int, asked: int) -> None:
    rows, row_store, _ = half_stored()
    RowReader(rows)[np.arange(count)]
    rows.hold(np.arange(count))
    assert row_store.asked == asked


@pytest.mark.parametrize(("accounts", "asked"), [(19, 0), (20, 2)])
def test_in_a_large_ledger_even_one_is(monkeypatch: pytest.MonkeyPatch, accounts: int, asked: int) -> None:
    rows, row_store, _ = half_stored(accounts)
    monkeypatch.setattr("node.ledger.rows.LARGE_FROM", 20)
    RowReader(rows).item(1, Column.FLAGS)
    rows.row(1)
    assert row_store.asked == asked


def test_memory_that_two_checkpoints_did_not_need_goes_back_and_takes_no_row_with_it() -> None:
    row_store = ArrayRowStore(12_000)
    rows = Rows(row_store)
    for _ in range(11_999):
        rows.row(rows.add())[Column.LEDGER] = 404
    row_store.store(rows, range(1_500))
    rows.drop_stored()
    assert rows.pool[11_999].any()
    rows.drop_stored()
    assert not rows.pool[11_999].any()
    assert (RowReader(rows)[1:][:, Column.LEDGER] == 404).all()


def test_a_change_to_a_row_that_was_not_fetched_stops_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    ledger, row_store = PlainLedger(), ArrayRowStore()
    ledger.state.rows.row_store = row_store
    ledger.apply(commands_entry([create(), create()]))
    ledger.apply(transfers_entry([transfer(1, 1, 2, 5, flags=TransferFlag.PENDING)]))
    row_store.store(ledger.state.rows, [0])
    ledger.state.rows.drop_stored()
    monkeypatch.setattr(kernel, "accounts_named", lambda *arrays: arrays[-1].fill(0))
    with pytest.raises(BrokenHistoryError, match="not in memory"):
        ledger.apply(transfers_entry([transfer(2, flags=TransferFlag.POST, pending_id=1)]))
