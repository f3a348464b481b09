"""A ledger of an older format is taken over, and so is a copy that an older node sends."""

from __future__ import annotations

from pathlib import Path

import lmdb
import numpy as np
import pytest

from node.ledger.entry import encode_entry
from node.ledger.records import PAYMENT, TransferFlag
from node.storage.books.ledger_db import WITH_PAYMENT_KEYS, WITH_ROW_KEYS, adopt_copy, copy_ledger, read_copy
from node.storage.books.ledger_store import LedgerStore
from node.storage.disk.checksums import add_checksum, verified_value
from tests.ledger.building import START_NS, commands_entry, create, transfer, transfers_entry
from tests.storage.stores import open_store, write

ACCOUNTS, PAYMENTS = 7, 40
MAP_BYTES = 1 << 28


def payments_entry(first: int) -> bytes:
    """Ids of all sizes: words with their top bit set among them."""
    records = np.zeros(PAYMENTS, dtype=PAYMENT)
    records["id_lo"] = np.arange(first, first + PAYMENTS)
    records["id_hi"] = np.arange(PAYMENTS, dtype=np.uint64) << np.uint64(58)
    records["payer_account"], records["payee_account"], records["kind"] = 1, 2, 1
    return encode_entry(START_NS, payments=records.tobytes())


def payments_of(store: LedgerStore) -> list[int]:
    return store.payment_references([(at % PAYMENTS) << 122 | 100 + at for at in range(-5, 2 * PAYMENTS)])


def as_before(folder: Path, columns: np.ndarray, version: bytes) -> None:
    """Everything as a node of that format wrote it."""
    with lmdb.open(str(folder), max_dbs=20, map_size=MAP_BYTES) as env:
        names = (b"meta", b"rows", b"ended", b"payments", b"payment_ids", b"payment_runs")
        meta, rows, ended, payments, ids, runs = (env.open_db(name) for name in names)
        with env.begin(write=True) as txn:
            txn.drop(ids)
            txn.drop(runs)
            for position, first in ((4, 100), (5, 100 + PAYMENTS)):
                for at in range(PAYMENTS):
                    key = (at << 122 | first + at).to_bytes(16, "big")
                    txn.put(key, add_checksum(key, (position << 16 | at).to_bytes(8, "big")), db=payments)
            txn.put(b"format", add_checksum(b"format", version), db=meta)
            if version != WITH_ROW_KEYS:
                return
            txn.drop(rows, delete=False)
            for number in range(1, ACCOUNTS + 1):
                key = number.to_bytes(8, "big")
                txn.put(key, add_checksum(key, columns[number].tobytes()), db=rows)
            assert txn.delete(b"rows", db=meta)
            with txn.cursor(ended) as cursor:
                assert cursor.first()
                key, value = cursor.item()
                txn.put(key, add_checksum(key, verified_value("ended", key, value)[:1]), db=ended)


@pytest.mark.parametrize("version", [WITH_PAYMENT_KEYS, WITH_ROW_KEYS])
@pytest.mark.parametrize("way", ["its own folder", "a copy"])
def test_an_older_ledger_is_taken_over(tmp_path: Path, version: bytes, way: str) -> None:
    folder, copy = tmp_path / "ledger", tmp_path / "copy"
    store = open_store(folder, map_bytes=MAP_BYTES)
    write(store, commands_entry([create() for _ in range(ACCOUNTS)]))
    write(store, transfers_entry([transfer(1, 1, 2, 5, flags=TransferFlag.PENDING)]))
    write(store, transfers_entry([transfer(2, flags=TransferFlag.VOID, pending_id=1)]))
    for first in (100, 100 + PAYMENTS):
        write(store, payments_entry(first))
    columns, state_hash, payments = store.columns[:], store.state_hash(), payments_of(store)
    assert len(set(payments)) == 2 * PAYMENTS + 1
    store.close()
    as_before(folder, columns, version)
    if way == "a copy":
        copy.mkdir()
        copy_ledger(folder, copy)
        assert read_copy(copy)[2].position == 5
        adopt_copy(copy, 5, "test", "n1", MAP_BYTES)
        folder = copy
    for _ in range(2):
        again = open_store(folder, map_bytes=MAP_BYTES)
        assert np.array_equal(again.columns[:], columns)
        assert again.state_hash() == state_hash
        assert payments_of(again) == payments
        report = again.verify()
        assert report.ok, report.problems
        again.close()
