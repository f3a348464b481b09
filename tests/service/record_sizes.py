"""Measures each kind of payment's size, before and after archiving: `python -m tests.service.record_sizes`."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.service.ten_years import bytes_by_table
from tests.service.test_budgets import COUNT, Platform
from tests.storage.archive.moved import move

BATCHES = 25


def sizes(store):
    store.checkpoint(wait=True)
    archived = sum(size for name, size in bytes_by_table(store).items() if name.startswith("archive/"))
    return sum(store.database.bytes_by_table().values()), archived


async def measure(kind, folder):
    platform = Platform(folder)
    store, writing = platform.bank.store, asyncio.create_task(platform.callbacks.writer.run())
    batches = [[await platform.prepare(kind) for _ in range(COUNT)] for _ in range(BATCHES)]
    for _ in range(BATCHES):  # Each look reads a part of the log.
        await platform.engine.poll()
        platform.callbacks.poll()
    move(store)
    first = sizes(store)
    for payments in batches:
        await platform.pay(kind, payments)
    platform.town.node.write(b"")
    live = sizes(store)[0]
    move(store)
    kept, archived = sizes(store)
    writing.cancel()
    platform.bank.close()
    return [size // (BATCHES * COUNT) for size in (live - first[0], kept - first[0], archived - first[1])]


if __name__ == "__main__":
    print("bytes for each payment: in the ledger, left in the ledger after archiving, in the archive")
    for kind in ("send", "save", "airtime", "request"):
        with TemporaryDirectory() as folder:
            print(kind, *asyncio.run(measure(kind, Path(folder))))
