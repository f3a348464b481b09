"""What a payment costs an operator for ever: bytes on each node's disk, memory, and time to start, to back up, to
restore, to replace a node and to read everything again. Measured on a ledger that is made here, and reckoned on.

python -m tests.service.ten_years FOLDER [PAYMENTS [PAYMENTS_IN_ENTRY]]      FOLDER is on the disk in question

At a million payments a day the leader hardly ever finds two of them waiting, so that each is an entry of its own.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np

from node.ledger.columns import COLUMN_COUNT
from node.storage.backup import restore, take
from node.storage.books import id_runs
from node.storage.books.ledger_store import EntryResult, StoreConfig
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
SYNCED_EVERY = 256  # entries
SCRUB_MIB_PER_S = 8  # as a node has it unless told otherwise (node/service/config.py)


class Kept(OneNode):
    """One node's ledger and journal, as the data folder of a node has them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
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


async def fill(node: Kept, payments: int, in_entry: int) -> tuple[int, int]:
    """Bytes that these payments have added to ledger and journal."""
    people, leader = node.people(), Leader(node)
    customers = [people[name] for name in ("wanjiku", "otieno", "achieng")]
    customers += [node.account("msisdn", str(254720000000 + number)) for number in range(ACCOUNTS)]
    for number in customers:
        node.fund(number, 10**12, people["issuance"])
    entry = await entry_of(node, leader.pay(1))
    node.store.checkpoint(wait=True)
    ledger, journal = node.store.database.size_bytes(), node.data.log.bytes_total
    chance, payers, payees = np.random.default_rng(1), np.array(customers[::2]), np.array(customers[1::2])
    for _ in range(payments // in_entry):
        result = node.write(copied(entry, in_entry, chance, payers=payers, payees=payees))
        assert not result.replies["status"].any()
    node.store.checkpoint(wait=True)
    return node.store.database.size_bytes() - ledger, node.data.log.bytes_total - journal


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


def measure(folder: Path, payments: int, in_entry: int, say: Callable[[str], None]) -> None:
    took: dict[str, float] = {}
    node = Kept(folder / "n1")
    with timed(took, "fill"):
        ledger, journal = asyncio.run(fill(node, payments, in_entry))
    memory, size = index_bytes(node.store), node.store.database.size_bytes()
    scrubber, steps = Scrubber(node.store.database), 0
    with timed(took, "scrub"):
        while scrubber.step():
            steps += 1
    node.close()
    with timed(took, "start"):
        data = opened(folder / "n1")
    with timed(took, "index"):
        load_index(data.store)
    with timed(took, "replace"):
        replace_node(data, folder / "n3")
    closed(data)
    with timed(took, "back up"):
        take(folder / "n1", folder / "backup", CONFIG)
    backup = sum(path.stat().st_size for path in (folder / "backup").iterdir())
    with timed(took, "restore"):
        restore(folder / "backup", folder / "n2", CONFIG)
        closed(opened(folder / "n2"))

    each = {"ledger": ledger / payments, "journal": journal / payments, "backup": ledger / payments * backup / size}
    say(f"{payments:,} payments, {in_entry} an entry, made in {took['fill']:.0f} s: a ledger of {size / GB:.2f} GB\n")
    say("bytes a payment: " + ", ".join(f"{name} {count:,.0f}" for name, count in each.items()))
    say(f"memory: {memory / payments:.1f} bytes a payment, {COLUMN_COUNT * 8 + 9} an account")
    say("the journal keeps the newest 1,000 entries, and more only while another node lacks them\n")
    say(f"start: {took['start']:.1f} s, and {took['index'] / memory * GB:.1f} s more per GB of memory for ids")
    for what in ("back up", "restore", "replace"):
        say(f"{what}: {took[what]:.1f} s, {took[what] / size * 10 * GB:,.0f} s per 10 GB")
    paced_s = steps * STEP_BYTES / (SCRUB_MIB_PER_S << 20)
    say(
        f"scrub: {took['scrub']:.1f} s at full speed; at {SCRUB_MIB_PER_S} MiB/s {paced_s:,.0f} s, "
        f"{paced_s / size * 10 * GB / 3_600:.1f} h per 10 GB\n"
    )
    say(f"| {A_DAY:,} payments a day | ledger | memory for ids | back up | restore | replace | scrub's pass |")
    say("|---|---|---|---|---|---|---|")
    for span, days in SPANS.items():
        total = ledger / payments * A_DAY * days
        hours = [took[what] / size * total / 3_600 for what in ("back up", "restore", "replace")] + [
            paced_s / size * total / 3_600
        ]
        ids = memory / payments * A_DAY * days
        say(
            f"| {span} | {total / GB:,.1f} GB | {ids / GB:,.2f} GB | " + " | ".join(f"{h:,.1f} h" for h in hours) + " |"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("payments", type=int, nargs="?", default=50_000)
    parser.add_argument("in_entry", type=int, nargs="?", default=1)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=asked.folder) as name:
        measure(Path(name), asked.payments, asked.in_entry, print)
