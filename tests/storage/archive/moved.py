"""A small ledger of three days, and ways to move and to spoil its history."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from node.service.records.record_type import RETENTIONS
from node.storage.archiver import DAY_NS, Cutoff, Mover
from node.storage.batch_codec import encode_batch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import Scrubber
from tests.ledger.building import START_NS, transfer, transfers_entry
from tests.service.one_node import OneNode
from tests.storage.scrubbing import run_pass

ALL = Cutoff(1 << 62, 1 << 62)


def three_days(node: OneNode, amount_minor: int = 5) -> None:
    node.write(b"")
    node.put_rules()
    people = node.people()
    for number in range(12):
        paid = transfer(100 + number, people["wanjiku"], people["otieno"], amount_minor)
        node.write(transfers_entry([paid], START_NS + number // 4 * DAY_NS))
    node.store.checkpoint(wait=True)


def move(store: LedgerStore, cutoff: Cutoff = ALL, pause: Callable[[], None] = lambda: None) -> None:
    store.checkpoint(wait=True)
    mover = Mover(store, pause=pause, retentions=RETENTIONS)
    cutoff = cutoff._replace(position=min(cutoff.position, store.applied_position))
    while mover.move_next(cutoff):
        pass


def history(store: LedgerStore) -> list[bytes]:
    return [encode_batch(batch) for batch in store.export(1, store.applied_position, 1 << 30)]


def in_lmdb(store: LedgerStore) -> int:
    with store.database.snapshot() as snapshot:
        return snapshot.count("batches")


def files_of(store: LedgerStore) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in store.database.archive.folder.glob("*")}


def oldest_file(store: LedgerStore, table: str = "entries") -> Path:
    return min(store.database.archive.folder.glob(f"{table}-*"))


def flipped(content: bytes, at: int) -> bytes:
    return content[:at] + bytes([content[at] ^ 1 << at % 8]) + content[at + 1 :]


def assert_proven(store: LedgerStore) -> None:
    assert store.verify().problems == []
    run_pass(Scrubber(store.database))
