"""The end of each local day, as a checkpoint writes it and as it is made from the log afterwards."""

from __future__ import annotations

from pathlib import Path

import lmdb
import numpy as np
import pytest

from node.ledger.records import TransferFlag
from node.storage.books import closings, row_sums
from node.storage.books.day_backfill import DayBackfill
from node.storage.books.history_start import newest_move_before
from node.storage.books.ledger_db import adopt_copy, copy_ledger, read_copy
from node.storage.books.ledger_store import LedgerStore
from node.storage.disk.checksums import add_checksum
from tests.ledger.building import START_NS, commands_entry, create, transfer, transfers_entry
from tests.storage.stores import HeldHost, open_store, write

KES, NGN, DAY_NS, HOUR_NS = 404, 566, 86_400 * 10**9, 3_600 * 10**9
EAST, LAGOS = 10_800, 3_600
MAP_BYTES = 1 << 28
PENDING, POST, VOID, LINKED = TransferFlag.PENDING, TransferFlag.POST, TransferFlag.VOID, TransferFlag.LINKED


def days_of(store: LedgerStore) -> list[tuple[bytes, bytes]]:
    with store.database.snapshot() as snapshot:
        return [(bytes(key), bytes(value)) for key, value in snapshot.items(closings.NAME)]


def some_days(store: LedgerStore) -> None:
    """Every kind of transfer, a quiet day, a leader's no-op, an account that moves once, and another country's."""
    write(store, b"")
    write(store, commands_entry([create(KES) for _ in range(4)] + [create(NGN) for _ in range(2)]))
    rng, number = np.random.default_rng(7), 100
    for hour in range(0, 24 * 6, 5):
        if 24 <= hour < 72:
            continue
        at_ns = START_NS + hour * HOUR_NS
        number += 10
        batch = [
            transfer(number, 1, 2, 5), transfer(number + 1, 2, int(rng.integers(3, 5)), 3),
            transfer(number + 2, 1, 2, 9, flags=PENDING), transfer(number + 3, 5, 6, 2, ledger=NGN),
            transfer(number + 4, 1, 3, 1, flags=LINKED), transfer(number + 5, 1, 6, 1),
        ]  # fmt: skip
        write(store, transfers_entry(batch, at_ns))
        ending = transfer(number + 6, flags=POST if hour % 2 else VOID, pending_id=number + 2)
        write(store, transfers_entry([ending], at_ns + HOUR_NS))
        write(store, b"")


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LedgerStore:
    monkeypatch.setattr(row_sums, "SLICE_ACCOUNTS", 1)  # As in a large ledger, later entries overtake each scan.
    made = open_store(tmp_path, map_bytes=MAP_BYTES)
    some_days(made)
    made.checkpoint(wait=True)
    return made


def forget(folder: Path, *, all_but: int = 0) -> None:
    """As an older program leaves the folder; `all_but`: days that it did not see."""
    with lmdb.open(str(folder), max_dbs=20, map_size=MAP_BYTES) as env, env.begin(write=True) as txn:
        database = env.open_db(b"days", txn=txn)
        keys = [key for key, _ in txn.cursor(database)]
        newest = sorted({key[2:6] for key in keys})[:all_but]
        for key in keys:
            if key[2:6] not in newest:
                txn.delete(key, db=database)


def test_what_a_checkpoint_writes_is_what_the_log_leads_to(store: LedgerStore, tmp_path: Path) -> None:
    written = days_of(store)
    with store.database.snapshot() as snapshot:
        days = [closing.day - closings.day_of(START_NS, EAST) for closing in snapshot.closed_days(EAST)]
        assert days[:-1] == [5, 4, 3, 1, 0]  # the last one is the no-op's, which has no time; 2 was quiet
    store.close()
    for all_but in (0, 2):
        forget(tmp_path, all_but=all_but)
        store = open_store(tmp_path, map_bytes=MAP_BYTES)
        assert len(days_of(store)) < len(written)
        maker = DayBackfill(store)
        while maker.step():
            pass
        made = dict(days_of(store))
        in_use = [(key, value) for key, value in written if int.from_bytes(key[:2], "big") in (60, 180)]
        assert [(key, made.get(key)) for key, _ in in_use] == in_use
        store.close()


def test_totals_are_those_of_one_position_although_entries_are_applied_during_the_scan(store, monkeypatch):
    position, before = store.posted_now()
    finish = row_sums.RowScan.finish

    def overtaken(scan):
        write(store, commands_entry([create(KES)]))
        write(store, transfers_entry([transfer(1, 1, 4, 5), transfer(2, 3, 7, 1), transfer(3, 2, 99, 1)]))
        store.checkpoint(wait=True)
        return finish(scan)

    with monkeypatch.context() as patched:
        patched.setattr(row_sums.RowScan, "finish", overtaken)
        found = store.posted_now()
    assert (found[0], found[1].tolist()) == (position, before.tolist())
    assert store.posted_now()[1][:, 2].sum() == before[:, 2].sum() + 6


def plain_history(store: LedgerStore, account: int) -> list[tuple[int, int, int]]:
    """(time, reference, balance after it), newest first, by walking through all of it."""
    found = []
    for stored in store.statement(account, 0, 10_000):
        side = "debit" if int(stored.record["debit_account"]) == account else "credit"
        reference = stored.position << 16 | stored.offset
        found.append((stored.timestamp_ns, reference, int(stored.outcome[f"{side}_balance_minor"])))
    return found


@pytest.mark.parametrize("looked_at", [0, 3, 128])
@pytest.mark.parametrize("known", ["all days", "the newest ones", "no day"])
def test_the_last_move_before_any_moment(
    store: LedgerStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known: str, looked_at: int
) -> None:
    monkeypatch.setattr("node.storage.books.history_start.ENTRIES_LOOKED_AT_MAX", looked_at)
    if known != "all days":
        store.close()
        forget(tmp_path, all_but=2 if known == "the newest ones" else 0)
        store = open_store(tmp_path, map_bytes=MAP_BYTES)
    for account in range(1, 7):
        history = plain_history(store, account)
        for hour in range(-2, 150, 7):
            at_ns = START_NS + hour * HOUR_NS
            before = [(reference, balance) for time_ns, reference, balance in history if time_ns < at_ns]
            move = newest_move_before(store, account, at_ns)
            if move.is_last:
                assert (move.reference, move.balance_minor) == (before[0] if before else (0, 0))
            else:  # further on, but all that came before lies behind it
                assert move.reference > (before[0][0] if before else 0)
                offset_s = LAGOS if account > 4 else EAST
                days = [closings.day_of(one, offset_s) for one in (store.timestamp_at(move.reference >> 16), at_ns - 1)]
                assert days[0] == days[1] or known != "all days"
    store.close()


def test_a_day_that_ended_is_written_once_whatever_is_lost(store: LedgerStore, tmp_path: Path) -> None:
    """Nothing of a day is on the disk before the checkpoint that has its end, and all of it afterwards."""
    written = days_of(store)
    held = HeldHost()
    again = open_store(tmp_path / "again", held=held, map_bytes=MAP_BYTES)
    some_days(again)
    assert days_of(again) == []
    again.checkpoint(wait=False)
    some = again.applied_position
    held.started[-1].join()
    assert days_of(again) == written
    write(again, transfers_entry([transfer(9_000, 1, 2, 5)], START_NS + 30 * DAY_NS))
    assert days_of(again) == written
    again.database.close()
    killed = open_store(tmp_path / "again", map_bytes=MAP_BYTES)
    assert killed.applied_position == some
    for store_ in (killed, store):
        write(store_, transfers_entry([transfer(9_000, 1, 2, 5)], START_NS + 30 * DAY_NS))
        store_.checkpoint(wait=True)
    assert days_of(killed) == days_of(store) != written


@pytest.mark.parametrize("wrong", ["a balance", "a row too many"])
def test_the_proof_of_the_books_covers_the_days(store: LedgerStore, tmp_path: Path, wrong: str) -> None:
    assert store.verify().ok
    store.close()
    with lmdb.open(str(tmp_path), max_dbs=20, map_size=MAP_BYTES) as env, env.begin(write=True) as txn:
        database = env.open_db(b"days", txn=txn)
        key, value = next((key, value) for key, value in txn.cursor(database) if key[6:] != bytes(8))
        if wrong == "a balance":
            said = f"days {key.hex()}: the stored closing balances do not match the history"
        else:
            key, said = key[:6] + b"\xff" * 8, "are stored, but replaying the history gives"
        txn.put(key, add_checksum(key, value[:8] + b"\x01" + value[9:-4]), db=database)  # under a right seal
    again = open_store(tmp_path, map_bytes=MAP_BYTES)
    (problem,) = again.verify().problems
    assert said in problem
    again.close()


def test_a_copy_that_an_older_node_sends_has_no_days_and_gets_them(store: LedgerStore, tmp_path: Path) -> None:
    written, position = days_of(store), store.applied_position
    store.close()
    with lmdb.open(str(tmp_path), max_dbs=20, map_size=MAP_BYTES) as env, env.begin(write=True) as txn:
        txn.drop(env.open_db(b"days", txn=txn))
    copy = tmp_path / "copy"
    copy.mkdir()
    copy_ledger(tmp_path, copy)
    assert read_copy(copy)[2].position == position
    adopt_copy(copy, position, "test", "n1", MAP_BYTES)
    again = open_store(copy, map_bytes=MAP_BYTES)
    assert days_of(again) == []
    no_room = DayBackfill(again, has_room=lambda: False)
    assert no_room.step() == 0
    maker = DayBackfill(again)
    while maker.step():
        pass
    assert set(days_of(again)) <= set(written)
    assert again.verify().ok
    again.close()
