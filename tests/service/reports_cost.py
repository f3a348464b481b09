"""What reports on days gone by cost, and what it costs to store each day's end:

.venv/bin/python -m tests.service.reports_cost [--days 40] [--entries 250] [--transfers 10]

KES/fees moves in every entry, and 5,000 customers in turn. Without the stored days, a report begins as in a folder that
an older program wrote."""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import COLUMN_COUNT, Column
from node.ledger.entry import encode_entry, timestamp_of
from node.ledger.records import TRANSFER, Records
from node.ledger.rows import Rows
from node.service.statements.periods import balance_at, statement_page
from node.service.statements.trial_balance import first_page, next_page, parse_parts
from node.storage.books import closings
from node.storage.books.closings import NAME
from node.storage.books.day_backfill import DayBackfill
from node.storage.books.ledger_store import LedgerStore
from tests.service.one_node import START_NS
from tests.storage.stores import open_store, write

DAY_NS, CUSTOMERS, FEES = 86_400 * 10**9, 5_000, 1


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--days", type=int, default=40)
    parser.add_argument("--entries", type=int, default=250, help="a day")
    parser.add_argument("--transfers", type=int, default=10, help="an entry")
    options = parser.parse_args()
    folder = Path(tempfile.mkdtemp())
    store = open_store(folder, map_bytes=4 << 30)
    fill(store, options)
    with store.database.snapshot() as snapshot:
        stored = sum(len(key) + len(value) + 4 for key, value in snapshot.items(NAME))
        rows = sum(len(value) // 24 for key, value in snapshot.items(NAME) if key[6:] != bytes(8))
    print(f"days: {stored:,} bytes for {rows:,} accounts and days, {stored / rows:.1f} each")
    reports(store, "with stored days")
    with store.database.read() as (_, databases), store.database._env.begin(write=True) as txn:
        txn.drop(databases[NAME], delete=False)
    reports(store, "without")
    timed("all days made from the log", lambda: made(store))
    store.close()
    shutil.rmtree(folder)
    midnight()


def midnight() -> None:
    """What a checkpoint computes when a day ends, and what each entry costs to find out whether one does."""
    columns = np.ones((250_001, COLUMN_COUNT), dtype=np.int64)
    columns[:, Column.LEDGER], columns[:, Column.LAST_REFERENCE] = 404, np.arange(250_001) << 16
    rows = Rows()
    rows.add_stored(columns, 0)
    for _ in range(3):
        timed("the end of a day, 250,000 accounts of which 100,000 moved",
              lambda: len(closings.begin_closing(rows, 250_000, 10_800, 1, 150_001, 250_000)()))  # fmt: skip
    data = encode_entry(START_NS)
    timed("100,000 entries looked at", lambda: sum(timestamp_of(data, 0, 0) < 0 for _ in range(100_000)))


def fill(store: LedgerStore, options: Any) -> None:
    for first in range(0, CUSTOMERS + 1, 1_000):
        commands = [
            raft_pb2.Command(
                request_id=n.to_bytes(16, "big"), create_account=raft_pb2.CreateAccount(ledger=404, kind=1)
            )
            for n in range(first + 1, min(first + 1_000, CUSTOMERS + 1) + 1)
        ]
        write(store, encode_entry(START_NS, commands=raft_pb2.Commands(commands=commands).SerializeToString()))
    size, slowest_s, began_s = options.transfers, 0.0, time.perf_counter()
    for number in range(options.days * options.entries):
        records: Records = np.zeros(size, TRANSFER)
        records["id_lo"], records["id_hi"] = np.arange(size) + 1 + number * size, 1 << 41
        records["debit_account"] = 2 + (np.arange(size) + number * size) % CUSTOMERS
        records["credit_account"], records["amount_minor"], records["ledger"], records["code"] = FEES, 100, 404, 1
        data = encode_entry(START_NS + number * DAY_NS // options.entries, transfers=records.tobytes())
        at_s = time.perf_counter()
        write(store, data)
        slowest_s = max(slowest_s, time.perf_counter() - at_s)
        if number % 1_000 == 999:
            store.checkpoint(wait=True)
    store.checkpoint(wait=True)
    took_s, total = time.perf_counter() - began_s, options.days * options.entries * size
    print(f"{total:,} transfers written in {took_s:.1f} s; the slowest entry took {slowest_s * 1e3:.1f} ms")


def reports(store: LedgerStore, how: str) -> None:
    middle_ns = (START_NS + store.last_timestamp_ns) // 2 // DAY_NS * DAY_NS - 3 * 3_600 * 10**9  # a local midnight
    later_ns = middle_ns + 15 * 3_600 * 10**9
    for account, name in ((FEES, "the busiest account"), (77, "a customer")):
        for at_ns, when in ((middle_ns, "midnight"), (later_ns, "15:00")):
            timed(f"{how}: balance of {name} at {when}", partial(balance, store, account, at_ns))
    timed(f"{how}: trial balance of a day", lambda: trial(store, middle_ns, middle_ns + DAY_NS))
    timed(f"{how}: trial balance at 15:00", lambda: trial(store, middle_ns, later_ns))
    span = (middle_ns, middle_ns + DAY_NS)
    timed(f"{how}: first 500 lines of a day", lambda: len(statement_page(store, FEES, 0, 500, *span, never).transfers))


def never() -> bool:
    return False


def balance(store: LedgerStore, account: int, at_ns: int) -> int:
    return balance_at(store, account, 0, at_ns, never).balance_minor


def trial(store: LedgerStore, from_ns: int, to_ns: int) -> tuple[int, int]:
    pages = [first_page(store, from_ns, to_ns, [])]
    while pages[-1].next_page_token:
        parts = parse_parts(store, pages[-1].next_page_token, to_ns)
        pages.append(next_page(store, parts or [], [], never))
    rows = [row for page in pages for row in page.rows]
    return sum(row.debits_minor for row in rows), sum(row.span_debits_minor for row in rows)


def made(store: LedgerStore) -> int:
    maker, steps = DayBackfill(store), 0
    while maker.step():
        steps += 1
    return steps


def timed(what: str, work: Callable[[], Any]) -> None:
    began_s, cpu_s = time.perf_counter(), time.process_time()
    found = work()
    took_s, cpu_s = time.perf_counter() - began_s, time.process_time() - cpu_s
    print(f"{what}: {took_s * 1e3:,.1f} ms, {cpu_s * 1e3:,.1f} of CPU -> {found}")


if __name__ == "__main__":
    main()
