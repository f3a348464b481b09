"""The indexes of the active pending transfers agree with a scan, and no step needs one."""

import random

import numpy as np
import pytest

from node.ledger import pending_kernels
from node.ledger.history import BrokenHistoryError
from node.ledger.layout import ACTIVE, HELD_CODE, P_CODE, P_DEBIT, P_EXPIRES_NS, P_REF, PENDING, POST
from node.ledger.pending import PendingTransfers
from node.ledger.state import words_of
from node.ledger.state_digest import digest_row
from node.ledger.tables import PENDING_TABLE_MIN
from tests.ledger.building import START_NS, commands_entry, create, joined, transfer, transfers_entry
from tests.storage.stores import open_store, write


def end(pending, numbers):
    posts = words_of(joined([transfer(1, flags=POST, pending_id=number) for number in numbers]))
    assert pending.note_batch(posts, np.zeros(len(posts), np.int64), 0) == len(posts)


@pytest.mark.parametrize("seed", range(3))
def test_indexes_agree_with_a_scan(seed, monkeypatch):
    if not seed:
        monkeypatch.setattr("node.ledger.pending.ROWS_MAX", 2)  # Payers share their lists.
    chance, pending, model, number = random.Random(seed), PendingTransfers(), {}, 0
    for now_ns in range(1, 80):
        for _ in range(chance.randrange(40) if now_ns % 40 < 25 else 1):
            number += 1
            expires_ns, code = chance.choice([0, now_ns + chance.randrange(20)]), chance.choice([1, 2, HELD_CODE | 2])
            model[number] = [ACTIVE, number, chance.randint(1, 5), 9, 100, expires_ns, 404, code]
            pending.add((number, 0), np.array(model[number]))
        ended = chance.sample(sorted(model), min(len(model), chance.randint(1, 20)))
        end(pending, ended)
        model = {key: row for key, row in model.items() if key not in ended}
        due = sorted((row[P_EXPIRES_NS], key) for key, row in model.items() if 0 < row[P_EXPIRES_NS] <= now_ns)
        assert pending.remove_due(now_ns).tolist() == [[key, 0, *model.pop(key)] for _, key in due]

        rows, first, payer = list(model.values()), chance.randint(0, number), chance.randint(1, 6)
        assert pending.next_expiry_ns == min(filter(None, (row[P_EXPIRES_NS] for row in rows)), default=0)
        assert int.from_bytes(pending.digest(), "little") == sum(digest_row(np.array(row), 0) for row in rows) % 2**64
        assert pending.records_from(first)[:, 2:].tolist() == [row for row in rows if row[P_REF] >= first]
        assert pending.rows_of_payer(payer).tolist() == [row for row in rows if row[P_DEBIT] == payer]
        for timed in (None, False, True):
            expected = [row for row in rows if row[P_CODE] != 2 and timed in (None, row[P_EXPIRES_NS] != 0)]
            assert sorted(pending.rows_of_codes([1, 1, HELD_CODE], timed=timed).tolist()) == expected
        assert not len(pending.rows_of_codes([], timed=None))


def test_indexes_spread_ids_and_reuse_the_slots_of_expired_transfers():
    pending, total = PendingTransfers(), 4_097
    for number in range(1, 2 * total + 1):
        pending.add((number, 0), np.array([ACTIVE, number, 1, 2, 100, number, 404, 1]))
        if number == total:
            assert np.count_nonzero(pending._links[: total + 1, pending_kernels.BUCKET]) > total // 2
            assert len(pending.remove_due(total)) == total
    assert pending._totals[pending_kernels.LAST_SLOT] == total


def test_transfer_beyond_the_last_slot_is_an_error(monkeypatch):
    monkeypatch.setattr("node.ledger.pending.SLOTS_MAX", 2)
    pending, row = PendingTransfers(), np.array([ACTIVE, 1, 1, 2, 100, 0, 404, 1])
    pending.add((1, 0), row)
    with pytest.raises(MemoryError, match="only 1 active"):
        pending.add((2, 0), row)


def test_ending_an_absent_transfer_is_an_error():
    with pytest.raises(BrokenHistoryError, match="not active"):
        end(PendingTransfers(), [7])


def test_checkpoints_and_lists_visit_only_the_reservations_that_they_need(tmp_path, monkeypatch):
    store, visited, walk = open_store(tmp_path), [], pending_kernels.walk
    write(store, commands_entry([create() for _ in range(3)]))
    for first in range(10, 1_010, 50):
        write(store, transfers_entry([transfer(first + n, 1, 2, 5, flags=PENDING, timeout_s=9) for n in range(50)]))
    store.checkpoint(wait=True)
    monkeypatch.setattr(pending_kernels, "walk", lambda *given: visited.append(walk(*given)) or visited[-1])
    new = transfer(1, 3, 2, 5, flags=PENDING, timeout_s=9, code=1_002)
    result = write(store, transfers_entry([new, transfer(2, flags=POST, pending_id=10)]))
    assert not result.replies["status"].any()
    assert store.waiting_references((1_001, 1_002), debit_account=3) == [result.position << 16]
    assert store.waiting_references((1_002,)) == [result.position << 16]
    assert store.count_held((1_002,), START_NS) == (1, 0)
    store.checkpoint(wait=True)
    assert visited == [1, 1, 1, 1]
    assert len(store._state.pending.table_rows) == 2 * PENDING_TABLE_MIN  # It depends on the size of a batch.
    assert store.verify().problems == []
    store.close()
