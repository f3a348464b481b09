"""Measures the thread CPU time of the steps that could grow with the ledger.

python -m tests.storage.step_cost rows 1000000 10000000
python -m tests.storage.step_cost reservations 10000 1000000
"""

import sys
import time
from collections import defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from kibubu_shared.process import memory, tuning
from node.ledger.columns import CHANGED, COLUMN_COUNT
from node.ledger.entry import encode_entry
from node.ledger.records import TransferFlag
from node.ledger.rows import Rows
from node.storage.books.row_chunks import CHUNK_ROWS, REDO_BYTES, ROWS_WRITTEN_MIN, RowBound, RowSweep, chunks_of
from node.storage.books.row_store import MappedRowStore
from node.warm_up import warm_up
from tests.ledger.building import START_NS, commands_entry, create, transfer
from tests.storage.stores import HeldHost, open_store, write

PAYERS, IN_ENTRY, IN_CHECKPOINT = 100_000, 1_000, 10_000
took_ms = defaultdict(list)


def timed(name, work, *arguments, **options):
    began_s = time.thread_time()
    work(*arguments, **options)
    took_ms[name].append((time.thread_time() - began_s) * 1e3)


def rows(accounts):
    """Checkpoint with as many rows in memory as the default limit allows. All stored chunks share one of zeros."""
    zeros, stored, bound = np.zeros((CHUNK_ROWS, COLUMN_COUNT), np.int64), MappedRowStore(), RowBound()
    stored.chunk_rows, stored.addresses = CHUNK_ROWS, np.full(chunks_of(accounts + 1), zeros.ctypes.data)
    table, chance = Rows(stored), np.random.default_rng(1)
    for first in range(0, accounts + 1, CHUNK_ROWS):
        table.add_stored(zeros[: accounts + 1 - first], first)
    sweep = RowSweep(0, accounts + 1, rows_written_min=ROWS_WRITTEN_MIN, redo_bytes=REDO_BYTES, bound=bound)
    table.marks[table.held_places(chance.permutation(accounts)[: bound.left_changed(accounts)] + 1)] = CHANGED
    table.rehash(0, table.used)
    for position in range(1, 21):
        table.marks[table.held_places(chance.integers(1, accounts, 2 * IN_CHECKPOINT))] = CHANGED
        timed("choose and copy rows", sweep.take, table, position, 192 * IN_CHECKPOINT)
        timed("  the scan alone", table.changed_by_chunk, CHUNK_ROWS)
        timed("hash rows", table.rehash, 0, table.used)
        timed("  its scan alone", table.rehash, 0, table.used)
        timed("evict rows", table.drop_stored)
        timed("  that scan alone", table.drop_stored)


def reservations(total):
    """Open `total` reservations, and then replace a tenth of them."""
    with TemporaryDirectory() as folder:
        host = HeldHost()
        store = open_store(Path(folder), held=host, map_bytes=16 << 30)
        for _ in range(PAYERS // IN_ENTRY):
            write(store, commands_entry([create() for _ in range(IN_ENTRY)]))
        store.checkpoint(wait=True)

        def apply(name, record, first, count):
            records, numbers = record.repeat(count), np.arange(first, first + count)
            records["id_lo"] = numbers
            if record["flags"] == TransferFlag.POST:
                records["pending_id_lo"] = numbers
            else:
                records["debit_account"] = 2 + numbers % (PAYERS - 1)
            timed(f"{name} {count:,}", write, store, encode_entry(START_NS, transfers=records.tobytes()))

        reserve = transfer(0, 0, 1, 5, flags=TransferFlag.PENDING, timeout_s=3_600)
        post = transfer(1 << 64, flags=TransferFlag.POST)
        for first in range(1, total + total // 10, IN_ENTRY):
            apply("reserve", reserve, first, IN_ENTRY)
            if first > total:
                apply("post", post, first - total, IN_ENTRY)
            if first % IN_CHECKPOINT == 1:
                timed("start a checkpoint", store.checkpoint, wait=False)
                host.started.pop().join()
        for first in range(3 * total + 1, 3 * total + 4_000, 4):
            apply("pay", transfer(2 << 64, 0, 1, 5), first, 4)
            apply("reserve", reserve, first, 4)
            apply("post", post, first, 4)
        for _ in range(5):
            timed("state hash", store.state_hash)
            timed("list one payer's", store.waiting_references, (1_001,), debit_account=2 + total % (PAYERS - 1))
            timed("list an unused code", store.waiting_references, (7,))
            timed("list all", store.waiting_references, (1_001,))
            timed("count fraud holds", store.count_held, (2,), START_NS)
        store.close()
        began_s, store = time.thread_time(), open_store(Path(folder), held=host, map_bytes=16 << 30)
        print(f"  start-up: {time.thread_time() - began_s:.2f} s, state hash {store.state_hash().hex()[:16]}")
        store.close()


if __name__ == "__main__":
    memory.keep_memory()
    warm_up()
    tuning.freeze_startup_objects()
    for size in map(int, sys.argv[2:]):
        print(f"{size:,} {sys.argv[1]}")
        took_ms.clear()
        {"rows": rows, "reservations": reservations}[sys.argv[1]](size)
        for name, times in took_ms.items():
            print(f"  {name}: median {np.median(times):.3f} ms, mean {np.mean(times):.3f}, longest {max(times):.1f}")
