"""The scans of an account's moves and debits agree with plain lists, in memory and on disk."""

import random

import pytest

from node.ledger.history import BrokenHistoryError
from node.ledger.layout import PENDING, POST, VOID
from node.ledger.records import OFFSET_BITS, reference_of
from node.storage.books.payments_made import MOVES_IN_SCAN_MAX, Batches, Debit
from tests.ledger.building import commands_entry, create, transfer, transfers_entry
from tests.storage.stores import open_store, write


@pytest.mark.parametrize("opening_minor", [2, 1_000], ids=["often zero", "never zero"])
def test_moves_are_the_posted_amounts_with_their_balances(tmp_path, opening_minor):
    store, chance = open_store(tmp_path), random.Random(1)
    write(store, commands_entry([create(), create()]))
    write(store, transfers_entry([transfer(1, 1, 2, 7, flags=PENDING), transfer(2, 1, 2, opening_minor)]))
    expected = [(opening_minor, 0)]
    for number in range(4, 6 * MOVES_IN_SCAN_MAX, 2):
        sign, debit, credit = chance.choice([(1, 1, 2), (-1, 2, 1)])
        reserve = transfer(number, debit, credit, 2, flags=PENDING)
        moved_minor, *transfers = chance.choice([
            (2, transfer(number, debit, credit, 2)),
            (0, reserve, transfer(number + 1, flags=VOID, pending_id=number)),
            (2, reserve, transfer(number + 1, flags=POST, pending_id=number)),
            (1, reserve, transfer(number + 1, 0, 0, 1, flags=POST, pending_id=number)),
        ])  # fmt: skip
        for one in transfers:
            assert not write(store, transfers_entry([one])).replies["status"].any()
        if moved_minor:
            expected.append((sign * moved_minor, sum(expected[-1])))
        if number == 2 * MOVES_IN_SCAN_MAX:
            store.checkpoint(wait=True)
    assert [(one.amount_minor, one.before_minor) for one in store.moves(2)] == expected[::-1]
    store.close()


def test_debits_are_the_outgoing_transfers_of_a_window(tmp_path):
    store, chance = open_store(tmp_path), random.Random(2)
    write(store, commands_entry([create(), create(), create()]))
    for number in range(1, 150, 3):
        debit, credit = chance.sample([1, 2, 3], 2)
        reserve = transfer(number, debit, credit, 2, flags=PENDING)
        named, flags = chance.choice([(0, 0), (debit, credit)]), chance.choice([POST, VOID])
        end = transfer(number + 1, *named, flags=flags, pending_id=number)
        write(store, transfers_entry([reserve, transfer(number + 2, debit, credit, 1, code=number)]))
        assert not write(store, transfers_entry([end])).replies["status"].any()
        if number == 100:
            store.checkpoint(wait=True)
    newest = store.newest_move(2)[1]
    history = [reference_of(one.position, one.offset) for one in store.history(2, newest)]
    logged = [store.from_entry(at >> OFFSET_BITS, lambda one: one.entry.transfers.copy()) for at in history]
    rows = [(at, some[at % (1 << OFFSET_BITS)]) for at, some in zip(history, logged, strict=True)]
    for count in range(len(history) + 2):
        expected = [
            Debit(at, row["credit_account"], row["code"]) for at, row in rows[:count] if row["debit_account"] == 2
        ]
        assert list(store.debits(2, newest, count)) == expected
    assert len(expected) > 30
    store.close()


def test_no_archived_debit_is_read_in_advance(tmp_path, monkeypatch):
    store, read, load = open_store(tmp_path), [], Batches.__missing__
    write(store, commands_entry([create(), create()]))
    positions = [write(store, transfers_entry([transfer(number, 1, 2, 5)])).position for number in range(1, 6)]
    monkeypatch.setattr(store.database, "archived_position", positions[2])
    monkeypatch.setattr(Batches, "__missing__", lambda batches, at: read.append(at) or load(batches, at))
    assert [len(read) for _ in store.debits(1, store.newest_move(1)[1], 100)] == [2, 2, 3, 4, 5]
    store.close()


def test_no_archived_reservation_is_read_in_advance(tmp_path, monkeypatch):
    store, read, load = open_store(tmp_path), [], Batches.__missing__
    write(store, commands_entry([create(), create()]))
    reserved = write(store, transfers_entry([transfer(1, 1, 2, 5, flags=PENDING)])).position
    write(store, transfers_entry([transfer(2, 0, 0, flags=POST, pending_id=1)]))
    write(store, transfers_entry([transfer(3, 1, 2, 5)]))
    monkeypatch.setattr(store.database, "archived_position", reserved)
    monkeypatch.setattr(Batches, "__missing__", lambda batches, at: read.append(at) or load(batches, at))
    assert [reserved in read for _ in store.debits(1, store.newest_move(1)[1], 100)] == [False, True]
    store.close()


def test_debits_refuse_the_history_of_another_account(tmp_path):
    store = open_store(tmp_path)
    write(store, commands_entry([create(), create(), create()]))
    write(store, transfers_entry([transfer(1, 1, 2, 5)]))
    with pytest.raises(BrokenHistoryError, match="account 3"):
        next(store.debits(3, store.newest_move(1)[1], 100))
    store.close()


def test_no_batch_beyond_a_zero_balance_is_read_in_advance(tmp_path, monkeypatch):
    store, read, load = open_store(tmp_path), [], Batches.__missing__
    write(store, commands_entry([create(), create()]))
    for number, accounts in enumerate([(1, 2), (2, 1), (1, 2)], 1):
        write(store, transfers_entry([transfer(number, *accounts, 5)]))
    monkeypatch.setattr(Batches, "__missing__", lambda batches, at: read.append(at) or load(batches, at))
    assert [len(read) for _ in store.moves(2)] == [1, 2, 3]
    store.close()
