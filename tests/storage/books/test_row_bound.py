"""The bound on rows in memory, at its borders."""

from __future__ import annotations

from node.storage.books.row_chunks import HELD_ROWS_MIN, ROOM_STEPS, STEP_ROWS_MAX, RowBound

BOUND, ACCOUNTS, MOST = RowBound(), 60_000_000, 12_000_000


def test_a_ledger_that_fits_is_never_hurried() -> None:
    assert not BOUND.is_due(HELD_ROWS_MIN, HELD_ROWS_MIN)
    assert not BOUND.is_full(HELD_ROWS_MIN, HELD_ROWS_MIN, 0)
    assert BOUND.is_due(HELD_ROWS_MIN + 1, HELD_ROWS_MIN)
    assert not RowBound(percent=100).is_due(ACCOUNTS, ACCOUNTS)


def test_a_checkpoint_is_due_well_before_entries_wait() -> None:
    due = MOST - (ROOM_STEPS - 1) * STEP_ROWS_MAX
    assert [BOUND.is_due(ACCOUNTS, held) for held in (due, due + 1)] == [False, True]
    assert [BOUND.is_full(ACCOUNTS, held, due) for held in (MOST, MOST + 1)] == [False, True]


def test_a_node_that_started_with_too_many_goes_on_by_a_step() -> None:
    started = 2 * MOST
    waits = [BOUND.is_full(ACCOUNTS, started + more, started) for more in (STEP_ROWS_MAX - 1, STEP_ROWS_MAX)]
    assert waits == [False, True]
