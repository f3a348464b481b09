"""Rows that are read in LMDB's own pages: a store that may hold very few agrees with a ledger that holds all."""

from __future__ import annotations

import mmap
import os
import threading
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from node.ledger.columns import Column
from node.ledger.entry import encode_entry
from node.ledger.history import BrokenHistoryError
from node.ledger.rows import ASKED_FOR_FROM
from node.storage.books import row_store, verify
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.memtable import number_key
from node.storage.books.row_chunks import CHUNK_ROWS
from node.storage.books.row_sums import RowScan
from node.storage.disk.checksums import DamagedDataError, add_checksum
from tests.ledger.building import START_NS, commands_entry, create, transfer, transfers_entry
from tests.ledger.plain_history import PlainLedger
from tests.storage.books.test_row_chunks import crashed, entry
from tests.storage.stores import HeldHost, forged_row, open_store, write

ACCOUNTS = 4 * CHUNK_ROWS + 20  # the last chunk is small, and is copied
HELD = 40
ENTRY_ROWS_MAX = 32  # that one entry of `entry` names, time-outs apart
LAZY = {"rows_written_min": 0, "redo_bytes": 1 << 40, "rows_held_percent": 0}  # stores only what the bound asks for


def opened(folder: Path, held: HeldHost | None = None, **config: Any) -> LedgerStore:
    store = open_store(folder, held=held, **config)
    write(store, commands_entry([create() for _ in range(ACCOUNTS)]))
    store.checkpoint(wait=True)
    return store


@pytest.mark.parametrize("seed", range(3))
def test_a_tiny_bound_changes_no_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(verify, "_PIECE_ROWS", 100)
    chance, plain, held = np.random.default_rng(seed), PlainLedger(), HeldHost()
    store, log = open_store(tmp_path, held=held, rows_held_min=HELD, **LAZY), []
    for n in range(70):
        log.append(entry(chance, n, ACCOUNTS) if n else commands_entry([create() for _ in range(ACCOUNTS)]))
        plain.apply(log[-1])
        write(store, log[-1])
        if chance.random() < 0.6:
            store.tick(START_NS)
        if chance.random() < 0.3 and held.started:
            held.started[-1].join()
        if chance.random() < 0.1:
            store._writer = None  # a checkpoint that has not run is lost
            crashed(store)
            store = open_store(tmp_path, held=(held := HeldHost()), rows_held_min=HELD, **LAZY)
            for data in log[store.applied_position :]:
                write(store, data)
        assert store.chain_hash == plain.state.chain_hash
        assert np.array_equal(store.columns[:], plain.state.columns[:])
        assert np.array_equal(store.posted_now()[1], RowScan(plain.state.rows, store.accounts_total).finish()[0][:, :4])
        assert n < 10 or store.rows_held <= HELD + 2 * ENTRY_ROWS_MAX
        if chance.random() < 0.2:
            assert store.state_hash() == plain.state.state_hash()
    store.checkpoint(wait=True)
    report = store.verify()
    assert (report.problems, report.state_hash) == ([], plain.state.state_hash())
    store.close()


def test_neither_a_start_nor_a_walk_brings_rows_into_memory(tmp_path: Path) -> None:
    store = opened(tmp_path, **LAZY)
    write(store, transfers_entry([transfer(1, 1, 400, 5), transfer(2, 2, 3, 0)]))  # the second is refused
    store.close()
    store = open_store(tmp_path, **LAZY)
    assert store.columns[:][:, Column.DEBITS_POSTED].sum() == store.posted_now()[1][:, 2].sum() == 5
    store.state_hash()
    write(store, encode_entry(START_NS + 86_400 * 10**9))  # a day ends
    assert store.verify().ok
    assert store.rows_held == 2
    store.close()


def test_rows_stay_in_memory_until_their_checkpoint_is_through(tmp_path: Path) -> None:
    store = opened(tmp_path, held := HeldHost())
    write(store, transfers_entry([transfer(1, 1, 400, 5)]))
    store.checkpoint(wait=False)
    write(store, transfers_entry([transfer(2, 1, 2, 7)]))
    store.tick(START_NS)
    assert store.rows_held == 3
    held.started[-1].join()
    store.tick(START_NS)
    assert (store.rows_held, store.columns[[1, 2, 400], 4:6].tolist()) == (2, [[12, 0], [0, 7], [0, 5]])
    store.close()


@pytest.mark.parametrize(("percent", "held"), [(99, 0), (100, ACCOUNTS)])
def test_with_room_for_all_rows_they_stay_once_they_are_stored(tmp_path: Path, percent: int, held: int) -> None:
    store = opened(tmp_path, rows_held_percent=percent, rows_held_min=0)
    for number in (1, 2):
        write(store, transfers_entry([transfer(number, 1, 400, 5)]))
        store.checkpoint(wait=True)
    state_hash, report = store.state_hash(), store.verify()
    assert (store.rows_held, report.problems, report.state_hash) == (held, [], state_hash)
    store.close()
    store = open_store(tmp_path)
    assert (store.columns.item(400, Column.CREDITS_POSTED), store.state_hash()) == (10, state_hash)
    store.close()


def test_other_transactions_get_no_page_that_readers_still_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Between a checkpoint's commit and its new addresses, as the archive or the maker of days may."""
    store = opened(tmp_path)
    write(store, transfers_entry([transfer(1, 1, 400, 5)]))
    rows, commit = store.columns[:], store.database._commit

    def others_write(turn: int) -> None:
        for number in range(8):
            store.database.write_day([(bytes([turn, number]), b"\xff" * 60_000)])
        assert np.array_equal(store.columns[:], rows)

    monkeypatch.setattr(store.database, "_commit", lambda *arguments: (commit(*arguments), others_write(1)))
    store.checkpoint(wait=True)
    others_write(2)  # now they get the old pages
    store.close()


def test_another_thread_reads_whole_moments_while_rows_come_and_go(tmp_path: Path) -> None:
    store, chance = opened(tmp_path, rows_held_min=HELD, **LAZY), np.random.default_rng(1)
    seen: set[Any] = set()
    done = threading.Event()

    def read() -> None:
        try:
            while not done.wait(0.000_1):
                seen.add(tuple(store.columns[:, 4:6].sum(axis=0).tolist()))
        except BrokenHistoryError as error:
            seen.add((error, None))

    reader = threading.Thread(target=read)
    reader.start()
    try:
        for number in range(1, 1_000, 10):
            sides = (chance.permutation(ACCOUNTS)[:20].reshape(10, 2) + 1).tolist()
            write(store, transfers_entry([transfer(number + at, *two, 1) for at, two in enumerate(sides)]))
            store.tick(START_NS)
            while number in (1, 501) and reader.is_alive() and (number + 9, number + 9) not in seen:
                done.wait(0.001)
    finally:
        done.set()
        reader.join()
    assert len(seen) > 1
    assert all(debits == credited and debits % 10 == 0 for debits, credited in seen), seen
    store.close()


def overwrite(store: LedgerStore, change: Any) -> None:
    """The first chunk, in the file that the node has mapped."""
    with store.database.snapshot() as snapshot:
        body = bytes(snapshot.chunk(0))
    with (store.database.folder / "data.mdb").open("r+b") as file:
        file.seek(file.read().index(body))
        file.write(change(body))


@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_stored_row_that_has_changed_is_never_used(tmp_path: Path, is_sealed: bool) -> None:
    """Under a right checksum it may be a fault of the program, and is no reason to set the data aside."""
    store = opened(tmp_path)

    def with_money(body: bytes) -> bytes:
        forged = bytearray(body)
        forged[8 + 384 + 8 * Column.CREDITS_POSTED] = 100
        return add_checksum(number_key(0), forged) if is_sealed else forged

    overwrite(store, with_money)
    for use in (lambda: store.columns[1], lambda: write(store, transfers_entry([transfer(1, 1, 2, 5)]))):
        with pytest.raises(BrokenHistoryError) as raised:
            use()
        assert isinstance(raised.value, DamagedDataError) != is_sealed
    crashed(store)


@pytest.mark.parametrize("rows_at_once", [100, 101])
def test_verify_names_a_forged_row_in_any_piece(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rows_at_once: int
) -> None:
    monkeypatch.setattr("node.storage.books.verify.ROWS_AT_ONCE", rows_at_once)
    store = opened(tmp_path)
    forged_row(store, 100)[Column.OVERDRAFT_LIMIT] = forged_row(store, ACCOUNTS)[Column.USED_2] = 1
    write(store, encode_entry(START_NS))
    store.checkpoint(wait=True)
    assert [problem.split(":")[0] for problem in store.verify().problems] == ["account 100", f"account {ACCOUNTS}"]
    store.close()


def test_a_checkpoint_gives_a_damaged_neighbour_no_new_checksum(tmp_path: Path) -> None:
    store = opened(tmp_path)
    write(store, transfers_entry([transfer(1, 1, 2, 5)]))
    overwrite(store, lambda body: body[:-1] + b"\1")
    with pytest.raises(DamagedDataError):
        store.close()


def test_a_reader_that_comes_after_the_end_gets_an_error(tmp_path: Path) -> None:
    store = opened(tmp_path)
    store.close()
    with pytest.raises(Exception, match="closed"):
        store.columns[1]


@pytest.mark.parametrize(("less", "is_copied"), [(0, False), (384, True)])
def test_only_a_value_with_pages_of_its_own_is_read_in_place(less: int, is_copied: bool) -> None:
    rows = -(-(row_store.OWN_PAGES_FROM_BYTES - 8) // 384)
    body = memoryview(bytearray(8 + 384 * rows - less))
    noted = row_store.ChunkRowStore(lambda chunk: None).note(0, body)
    assert np.shares_memory(noted, np.frombuffer(body, np.uint8)) != is_copied


def test_the_disk_is_asked_only_where_a_sampled_page_is_not_in_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Anonymous pages that nobody has touched are not in memory, on any file system."""
    page, asked = os.sysconf("SC_PAGESIZE"), []
    memory = mmap.mmap(-1, (ASKED_FOR_FROM + 1) * page)
    mapped, numbers = row_store.MappedRowStore(), np.arange(1, ASKED_FOR_FROM + 1)
    mapped.chunk_rows = 1
    mapped.addresses = np.frombuffer(memory, np.uint8).ctypes.data + np.arange(ASKED_FOR_FROM + 1) * page
    monkeypatch.setattr(row_store, "_read_ahead", lambda *arguments: asked.append(touched))
    for touched in range(1, ASKED_FOR_FROM + 1):
        memory[touched * page] = 1
        mapped.ask_for(np.zeros(ASKED_FOR_FROM + 1, np.int32), numbers)
    assert asked == list(range(1, row_store.SAMPLED_EVERY + 1))  # the row behind these is the last that is sampled


SPARE_BYTES = verify.SPARE_TIMES * ACCOUNTS * 384


@pytest.mark.parametrize(
    ("less", "spare_bytes", "held"), [(0, SPARE_BYTES - 1, 0), (1, 0, ACCOUNTS), (0, SPARE_BYTES, ACCOUNTS)]
)
def test_verify_keeps_the_bound_where_the_disk_has_room_and_memory_has_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, less: int, spare_bytes: int, held: int
) -> None:
    store, found = opened(tmp_path, rows_held_min=HELD, **LAZY), []
    monkeypatch.setattr(verify, "free_bytes", lambda _: verify.FREE_TIMES * (ACCOUNTS + 1) * 384 - less)
    monkeypatch.setattr(verify.Spill, "finish", lambda spill: found.append(spill._rows.held))
    files = sorted(tmp_path.iterdir())
    assert store.verify(spare_bytes=spare_bytes).ok
    assert (found, sorted(tmp_path.iterdir())) == ([held], files)
    store.close()
