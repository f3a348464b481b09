"""Processes a batch in slices, and yields the event loop to other work between them.

A payment needs about ten iterations of the loop, and the Raft thread needs the GIL. While other payments are in
progress, a batch therefore sleeps after each slice for as long as the slice took.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from node.service import sources
from node.service.limits import BULK_REST_S_MAX

_Item = TypeVar("_Item")


class TimeSlicer:
    def __init__(self, queue_length: Callable[[], int], cpu_s: Callable[[], float] = sources.thread_time) -> None:
        """`queue_length` returns the number of payments in progress, including the rows of batches."""
        self._queue_length = queue_length
        self._cpu_s = cpu_s
        self._rows_under_way = 0

    @contextmanager
    def under_way(self, rows: int) -> Iterator[None]:
        self._rows_under_way += rows
        try:
            yield
        finally:
            self._rows_under_way -= rows

    async def slices(self, items: Sequence[_Item], size: int) -> AsyncIterator[Sequence[_Item]]:
        began_s = self._cpu_s()
        for at in range(0, len(items), size):
            if at:
                others_wait = self._queue_length() > self._rows_under_way
                await asyncio.sleep(min(self._cpu_s() - began_s, BULK_REST_S_MAX) if others_wait else 0)
                began_s = self._cpu_s()
            yield items[at : at + size]
