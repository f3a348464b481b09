"""Reading one record costs the same in a large entry as in a small one."""

import random
import tracemalloc

import numpy as np
import pytest

from node.ledger.entry import decode_entry, encode_entry
from node.ledger.records import PAYMENT, reference_of
from node.ledger.statuses import TransferCode
from tests.ledger.building import commands_entry, create, transfer
from tests.storage.stores import open_store, write

COUNT, ACCOUNTS = 2_000, 600


def store_payments(folder, refused_share):
    """Return a store with one large entry on disk, and the IDs of its payments in the order of their legs."""
    store, chance, records, legs, paid = open_store(folder), random.Random(1), np.zeros(COUNT, PAYMENT), [], []
    for number, record in enumerate(records, 1):
        record["id_lo"] = number
        if chance.random() >= refused_share:
            record["first_transfer"], record["legs"] = len(legs), 1
            leg = transfer(number, 1, 2, 5, code=TransferCode.PRINCIPAL)
            leg["group_id_lo"] = number
            legs.append(leg.tobytes())
            paid.append(number)
    accounts = [create() for _ in range(ACCOUNTS)]
    for at, one in enumerate(accounts):
        one.create_account.name = "n" * (60 + (at == 0))
    commands = decode_entry(commands_entry(accounts)).commands
    assert len(commands) % 2  # The outcomes are then not aligned.
    write(store, encode_entry(1, commands=commands, payments=records.tobytes(), transfers=b"".join(legs)))
    store.checkpoint(wait=True)
    return store, paid


@pytest.mark.parametrize("refused_share", [0, 0.3, 0.9])
def test_scan_finds_each_payment_among_refused_ones(tmp_path, refused_share):
    store, paid = store_payments(tmp_path, refused_share)
    ((made, _),) = store.payments_made([1], [store.newest_move(1)[1]], COUNT)
    assert [one.payment_id for one in made] == paid[::-1]
    store.close()


@pytest.mark.parametrize(
    "read",
    [
        lambda store, at: store.transfer_at(at).record["id_lo"],
        lambda store, at: store.payment_at(at).record["id_lo"],
        lambda store, at: store.payments_made([1], [at], 1)[0][0][0].payment_id,
    ],
    ids=["transfer", "payment", "scan"],
)
def test_one_read_copies_no_section_of_its_entry(tmp_path, read):
    store, _ = store_payments(tmp_path, 0)
    read(store, reference_of(1, 7))
    tracemalloc.start()
    try:
        assert read(store, reference_of(1, 999)) == 1_000
        assert tracemalloc.get_traced_memory()[1] < 60 * ACCOUNTS  # less than the smallest section
    finally:
        tracemalloc.stop()
        store.close()
