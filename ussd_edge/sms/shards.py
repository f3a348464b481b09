"""This module runs a standby for every shard, each with its own state file. A shard sends while it holds its lease."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from kibubu.feed.v1.feed_pb2 import Shard

from ussd_edge.sms.lease import Lease
from ussd_edge.sms.standby import Standby
from ussd_edge.sms.store import OutboxStore


def file_of(book_file: Path, index: int, count: int) -> Path:
    return book_file.with_name(f"{book_file.stem}.{index + 1}-of-{count}{book_file.suffix}")


async def run_shards(
    count: int, book_file: Path, store: OutboxStore, lease: Callable[..., Lease],
    standby: Callable[[Lease, OutboxStore], Standby],
) -> None:  # fmt: skip
    """Run all shards until cancelled.

    `store` is `book_file` itself, which is used if there is only one shard. Raises OutboxStoreError.
    """
    holder_id = os.urandom(16)
    whole = standby(lease(holder_id=holder_id), store)
    if count == 1:
        await whole.run()
        return
    with contextlib.ExitStack() as files:
        stores = [
            files.enter_context(contextlib.closing(OutboxStore(file_of(book_file, index, count))))
            for index in range(count)
        ]
        await whole.publish_progress()
        async with asyncio.TaskGroup() as tasks:
            for index, own in enumerate(stores):
                tasks.create_task(standby(lease(shard=Shard(index=index, count=count), holder_id=holder_id), own).run())
