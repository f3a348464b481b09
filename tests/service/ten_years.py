"""What a payment costs an operator for ever: bytes on each node's disk, memory, and time to start, to back up, to
restore, to replace a node and to read everything again. Measured on a ledger that is made here, before and after its
history moves into the archive, and reckoned on.

python -m tests.service.ten_years FOLDER [PAYMENTS [PAYMENTS_IN_ENTRY]]      FOLDER is on the disk in question

At a million payments a day the leader hardly ever finds two of them waiting, so that each is an entry of its own.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np

from node.ledger.columns import COLUMN_COUNT
from node.ledger.entry import decode_entry, encode_entry
from node.ledger.records import reference_of
from node.storage.archive.reader import ArchiveReader
from node.storage.archiver import DAY_NS, ArchiveScrubber, Cutoff, Mover
from node.storage.backup import restore, take
from node.storage.books import id_runs
from node.storage.books.ledger_store import EntryResult, LedgerStore, StoreConfig
from node.storage.books.scrub import STEP_BYTES, Scrubber
from node.storage.data_folder import NEW_CLUSTER, DataFolder, open_data_folder
from tests.service.leader import Leader
from tests.service.many import copied, entry_of
from tests.service.one_node import OneNode

ACCOUNTS = 10_000
A_DAY = 1_000_000
SPANS = {"a day": 1, "a month": 30, "a year": 365, "ten years": 3_650}
CONFIG = StoreConfig("test", "n1", map_bytes=1 << 40)
GB = 1e9
PIECE_BYTES = 1 << 20
READS = 300
SYNCED_EVERY = 256  # entries
SCRUB_MIB_PER_S = 8  # as a node has it unless told otherwise (node/service/config.py)


class Kept(OneNode):
    """One node's ledger and journal, as the data folder of a node has them."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.term = folder, 1
        self.immediate = self.is_leader = True
        self.proposed = self._requests = 0
        folder.mkdir(parents=True)
        (folder / NEW_CLUSTER).touch()
        self.data = opened(folder)
        self.store = self.data.store
        self.data.log.set_term(1, "n1")

    def write(self, data: bytes) -> EntryResult:
        log = self.data.log
        log.append(1, data)
        if log.last_index % SYNCED_EVERY == 0:
            log.sync()
            self.store.tick(0)
        return super().write(data)

    def close(self) -> None:
        self.data.log.sync()
        self.store.close()
        self.data.log.close()


def opened(folder: Path) -> DataFolder:
    return open_data_folder(folder, CONFIG, alone=False)


def closed(data: DataFolder) -> None:
    data.snapshots.close()
    data.store.close()
    data.log.close()


@contextmanager
def timed(took: dict[str, float], what: str) -> Iterator[None]:
    started_s = time.perf_counter()
    yield
    took[what] = time.perf_counter() - started_s


async def payer_of(node: Kept, in_entry: int) -> Callable[[int], None]:
    """Makes the accounts, and returns what makes so many payments among them. Ids, parties, amounts and times are
    random, or the archive would compress better than an operator's."""
    node.put_rules()
    people, leader = node.people(), Leader(node)
    customers = [people[name] for name in ("wanjiku", "otieno", "achieng")]
    customers += [node.account("msisdn", str(254720000000 + number)) for number in range(ACCOUNTS)]
    for number in customers:
        node.fund(number, 10**12, people["issuance"])
    chance, payers, payees = np.random.default_rng(1), np.array(customers[::2]), np.array(customers[1::2])
    amounts = chance.choice(np.arange(101, 5_000), 200, replace=False).tolist()
    entries = [await entry_of(node, leader.pay(amount, amount_minor=amount * 100)) for amount in amounts]

    def pay(payments: int) -> None:
        for _ in range(payments // in_entry):
            entry = decode_entry(copied(entries[chance.integers(200)], in_entry, chance, payers=payers, payees=payees))
            records = entry.payments.copy()
            records["content_hash"] = chance.integers(1 << 63, size=in_entry)
            records["score_ppm"] = chance.integers(5_000, size=in_entry)
            time_ns = node.store.last_timestamp_ns + int(chance.exponential(DAY_NS / A_DAY * in_entry))
            result = node.write(encode_entry(time_ns, payments=records.tobytes(), transfers=entry.transfers.tobytes()))
            assert not result.replies["status"].any()
        node.store.checkpoint(wait=True)

    return pay


def archive_all(store: LedgerStore) -> None:
    store.checkpoint(wait=True)
    while Mover(store).move_next(Cutoff(store.last_timestamp_ns + 1, store.applied_position)):
        pass


def bytes_by_table(store: LedgerStore) -> Counter[str]:
    sizes = Counter(store.database.bytes_by_table())
    for path in store.database.archive.folder.glob("*"):
        sizes[f"archive/{path.name.partition('-')[0]}"] += path.stat().st_size
    return sizes


def read_cpu_ms(store: LedgerStore, entries: int) -> float:
    """For one of the last entries, of which nothing is kept in memory."""
    database, started_s = store.database, time.process_time()
    for back in np.random.default_rng(2).integers(1, entries, READS).tolist():
        database.archive = ArchiveReader(database.archive.folder)
        store.transfer_at(reference_of(store.applied_position - back, 0))
    return (time.process_time() - started_s) / READS * 1_000


def index_bytes(store: Any) -> int:
    """Of memory, for what tells whether an id is new."""
    runs = [run for directory in store.database._runs.values() for run in directory.runs]
    return sum(run.filter.nbytes + run.fences.nbytes for run in runs)


def load_index(store: Any) -> None:
    """The part of a start that grows with every payment."""
    with store.database.read() as (txn, _):
        for index in store.database._indexes.values():
            id_runs.load(txn, index)


def replace_node(leader: DataFolder, folder: Path) -> None:
    """All but the network: a snapshot is checked, sent in pieces, read back and installed."""
    leader.snapshots.prepare()
    while (info := leader.snapshots.newest()) is None:
        time.sleep(0.01)
    new = opened(folder)
    for offset in range(new.snapshots.received(info), info.size, PIECE_BYTES):
        new.snapshots.write(info, offset, leader.snapshots.read(info, offset, PIECE_BYTES))
    while new.snapshots.complete(info, 1) is None:
        time.sleep(0.01)
    closed(new)
    new = opened(folder)
    assert new.store.applied_position == info.position
    closed(new)


def chores(node: Kept, folder: Path) -> dict[str, float]:
    """The seconds that each takes with this ledger. The node is closed meanwhile."""
    took: dict[str, float] = {}
    steps = [sum(1 for _ in iter(one.step, 0)) for one in (Scrubber(node.store.database), ArchiveScrubber(node.store))]
    took["scrub's pass"] = max(steps) * STEP_BYTES / (SCRUB_MIB_PER_S << 20)
    with timed(took, "read the ids"):
        load_index(node.store)
    with timed(took, "replace"):
        replace_node(node.data, folder / "n3")
    node.data.snapshots.close()
    node.close()
    with timed(took, "back up"):
        take(node.folder, folder / "backup", CONFIG)
    with timed(took, "restore"):
        restore(folder / "backup", folder / "n2", CONFIG)
        closed(opened(folder / "n2"))
    shutil.rmtree(folder)
    node.data = opened(node.folder)
    node.store = node.data.store
    return took


def reckon(bytes_each: float, seconds_each: dict[str, float], say: Callable[[str], None]) -> None:
    say(f"\n| {A_DAY:,} payments a day | disk | " + " | ".join(seconds_each) + " |")
    for span, days in SPANS.items():
        hours = " | ".join(f"{each * A_DAY * days / 3_600:,.2f} h" for each in seconds_each.values())
        say(f"| {span} | {bytes_each * A_DAY * days / GB:,.1f} GB | {hours} |")


def measure(folder: Path, payments: int, in_entry: int, say: Callable[[str], None]) -> None:
    node = Kept(folder / "n1")
    pay = asyncio.run(payer_of(node, in_entry))
    archive_all(node.store)  # What the accounts cost is not counted.
    of_accounts, memory = bytes_by_table(node.store), index_bytes(node.store)
    pay(payments)
    memory = index_bytes(node.store) - memory
    say(f"{payments:,} payments, {in_entry} an entry")
    say(f"memory: {memory / payments:.1f} bytes a payment, {COLUMN_COUNT * 8 + 9} an account")

    def report(title: str) -> None:
        sizes = bytes_by_table(node.store)
        added = sizes - of_accounts
        tables = ", ".join(f"{name} {size / payments:,.1f}" for name, size in added.most_common())
        say(f"\n{title}: {added.total() / payments:,.0f} bytes a payment ({tables})")
        say(f"reading one entry: {read_cpu_ms(node.store, payments // in_entry):.2f} ms of CPU")
        share = added.total() / sizes.total() / payments
        took = chores(node, folder / "copies")
        reckon(added.total() / payments, {what: seconds * share for what, seconds in took.items()}, say)

    report("in LMDB")
    started_s = time.process_time()
    archive_all(node.store)
    say(f"\nmoving: {(time.process_time() - started_s) / payments * A_DAY:.0f} s of CPU for {A_DAY:,} payments")
    report("archived")
    size = node.store.database.size_bytes()
    pay(payments)
    say(f"\nas many again grow LMDB's file by {(node.store.database.size_bytes() - size) / payments:,.0f} bytes each")
    node.close()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("payments", type=int, nargs="?", default=50_000)
    parser.add_argument("in_entry", type=int, nargs="?", default=1)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=asked.folder) as name:
        measure(Path(name), asked.payments, asked.in_entry, print)
