"""The scan of an account's moves agrees with a plain list, in memory and on disk."""

import random

import pytest

from node.ledger.layout import PENDING, POST, VOID
from node.storage.books.payments_made import MOVES_IN_SCAN_MAX, Batches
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


def test_no_batch_beyond_a_zero_balance_is_read_in_advance(tmp_path, monkeypatch):
    store, read, load = open_store(tmp_path), [], Batches.__missing__
    write(store, commands_entry([create(), create()]))
    for number, accounts in enumerate([(1, 2), (2, 1), (1, 2)], 1):
        write(store, transfers_entry([transfer(number, *accounts, 5)]))
    monkeypatch.setattr(Batches, "__missing__", lambda batches, at: read.append(at) or load(batches, at))
    assert [len(read) for _ in store.moves(2)] == [1, 2, 3]
    store.close()
