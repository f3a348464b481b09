"""What accounts cost a node: CPU to make and to read again at a start, memory to hold. One store, no network.

python -m tests.storage.account_cost make FOLDER ACCOUNTS [TRANSFERS]      into a new folder, on the disk in question
python -m tests.storage.account_cost read FOLDER                           opens it, as often as one likes
python -m tests.storage.account_cost move FOLDER TRANSFERS [AMONG [PERCENT]]   more, among so many of its accounts
python -m tests.storage.account_cost verify FOLDER
"""

from __future__ import annotations

import sys
import threading
import time
from pathlib import Path

import numpy as np
import psutil
from kibubu.raft.v1 import raft_pb2

from kibubu_shared.process.memory import keep_memory
from kibubu_shared.process.tuning import freeze_startup_objects
from node.consensus.contract import LogEntry
from node.ledger.columns import AccountKind
from node.ledger.entry import encode_entry
from node.ledger.records import TRANSFER
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.row_chunks import HELD_PERCENT
from node.warm_up import warm_up
from tests.ledger.building import KES, START_NS

ACCOUNTS_IN_ENTRY = 500
TRANSFERS_IN_ENTRY = 8_000
STEPS = 4


def accounts_entry(first: int) -> bytes:
    commands = [
        raft_pb2.Command(
            request_id=(number + 1).to_bytes(16, "big"),
            create_account=raft_pb2.CreateAccount(
                ledger=KES,
                kind=int(AccountKind.CUSTOMER),
                name=f"Wallet {number}",
                handles=[raft_pb2.AccountHandle(key="walletid", value=f"bench-{number}")],
            ),
        )
        for number in range(first, first + ACCOUNTS_IN_ENTRY)
    ]
    return encode_entry(START_NS, commands=raft_pb2.Commands(commands=commands).SerializeToString())


def transfers_entry(first: int, accounts: int, chance: np.random.Generator) -> bytes:
    """Between accounts at random, which may all be overdrawn."""
    records = np.zeros(TRANSFERS_IN_ENTRY, dtype=TRANSFER)
    records["id_lo"] = np.arange(first + 1, first + 1 + TRANSFERS_IN_ENTRY)
    records["debit_account"] = debit = chance.integers(0, accounts, TRANSFERS_IN_ENTRY)
    records["credit_account"] = (debit + chance.integers(1, accounts, TRANSFERS_IN_ENTRY)) % accounts
    records["debit_account"] += 1
    records["credit_account"] += 1
    records["amount_minor"], records["ledger"], records["code"] = 1, KES, 1_001
    return encode_entry(START_NS, transfers=records.tobytes())


def anonymous_bytes() -> int:
    memory = psutil.Process().memory_info()
    return int(memory.rss - memory.shared)


class Meter:
    """CPU of the whole process, and of the thread that applies."""

    def __init__(self, store: LedgerStore) -> None:
        self.store, self.spent_s, self.applying_s = store, 0.0, 0.0

    def apply(self, data: bytes) -> None:
        cpu_s, thread_s = time.process_time(), time.thread_time()
        self.store.apply([LogEntry(self.store.applied_position + 1, 1, data)])
        self.store.tick(START_NS)
        self.spent_s += time.process_time() - cpu_s
        self.applying_s += time.thread_time() - thread_s

    def told(self, count: int) -> str:
        cpu_s = time.process_time()
        self.store.checkpoint(wait=True)
        self.spent_s += time.process_time() - cpu_s
        told = f"{self.spent_s / count * 1e6:.2f} us CPU each, {self.applying_s / count * 1e6:.2f} of it to apply"
        self.spent_s = self.applying_s = 0.0
        return told


def make(folder: Path, accounts: int, transfers: int = 0) -> None:
    warm_up()
    freeze_startup_objects()
    store = LedgerStore(folder, StoreConfig("c", "n1"))
    meter, held, step = Meter(store), anonymous_bytes(), accounts // STEPS
    print(f"no account: {held / 1e6:.0f} MB held", flush=True)
    for until in range(step, accounts + 1, step):
        for first in range(until - step, until, ACCOUNTS_IN_ENTRY):
            meter.apply(accounts_entry(first))
        told, before, held = meter.told(step), held, anonymous_bytes()
        print(f"{until:,} accounts: {told}; {held / 1e6:.0f} MB held, {(held - before) / step:.0f} bytes more for each")
    chance = np.random.default_rng(1)
    for until in range(transfers // STEPS, transfers + 1, transfers // STEPS) if transfers else ():
        for first in range(until - transfers // STEPS, until, TRANSFERS_IN_ENTRY):
            meter.apply(transfers_entry(first, accounts, chance))
        told = meter.told(transfers // STEPS)
        print(f"{until:,} transfers: {told}; {anonymous_bytes() / 1e6:.0f} MB held", flush=True)
    store.close()


def read(folder: Path) -> None:
    warm_up()
    freeze_startup_objects()
    base, cpu_s, wall_s = anonymous_bytes(), time.process_time(), time.perf_counter()
    store = LedgerStore(folder, StoreConfig("c", "n1"))
    spent_s, took_s, held = time.process_time() - cpu_s, time.perf_counter() - wall_s, anonymous_bytes() - base
    each = held / store.accounts_total
    print(f"{store.accounts_total:,} accounts opened: {spent_s:.2f} s CPU, {took_s:.2f} s; {each:.0f} bytes for each")
    print(f"state hash {store.state_hash().hex()[:16]}")
    store.close()


class Peak:
    """The most that the process has held itself since this was made."""

    def __init__(self) -> None:
        self.held = anonymous_bytes()
        threading.Thread(target=self._watch, daemon=True).start()

    def _watch(self) -> None:
        while True:
            time.sleep(0.1)
            self.held = max(self.held, anonymous_bytes())


def move(folder: Path, transfers: int, among: int = 0, percent: int = HELD_PERCENT) -> None:
    warm_up()
    freeze_startup_objects()
    base = anonymous_bytes()
    store = LedgerStore(folder, StoreConfig("c", "n1", rows_held_percent=percent))
    chance, peak = np.random.default_rng(store.transfers_total), Peak()
    for _ in range(STEPS):
        entries, written = transfers // STEPS // TRANSFERS_IN_ENTRY, psutil.Process().io_counters().write_chars
        cpu_s, making_s = time.process_time(), 0.0
        for _ in range(entries):
            thread_s = time.thread_time()
            data = transfers_entry(store.transfers_total, among or store.accounts_total, chance)
            making_s += time.thread_time() - thread_s
            store.apply([LogEntry(store.applied_position + 1, 1, data)])
            store.tick(START_NS)
        store.checkpoint(wait=True)
        count, written = entries * TRANSFERS_IN_ENTRY, psutil.Process().io_counters().write_chars - written
        print(
            f"{store.transfers_total:,} transfers: {(time.process_time() - cpu_s - making_s) / count * 1e6:.2f} us CPU "
            f"and {written / count:,.0f} bytes written each; {store.rows_held:,} rows in memory; "
            f"{(anonymous_bytes() - base) / 1e6:,.0f} MB more than without a ledger, "
            f"{(peak.held - base) / 1e6:,.0f} at most",
            flush=True,
        )
    store.close()


def verify(folder: Path) -> None:
    warm_up()
    store = LedgerStore(folder, StoreConfig("c", "n1"))
    base, peak, cpu_s = anonymous_bytes(), Peak(), time.process_time()
    problems = store.verify().problems
    print(f"{problems or 'verified'}: {time.process_time() - cpu_s:.0f} s CPU, {(peak.held - base) / 1e6:,.0f} MB more")
    store.close()


if __name__ == "__main__":
    keep_memory()
    what, where, *counts = sys.argv[1:]
    {"make": make, "read": read, "move": move, "verify": verify}[what](Path(where), *map(int, counts))
