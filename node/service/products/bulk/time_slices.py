"""A batch is worked on a slice at a time, and between two slices everybody else has the event loop.

A payment needs about ten turns of the loop, and the engine's thread needs the interpreter. So while payments of others
are being decided, a batch does not only yield after a slice: it rests for as long as that slice has taken.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from node.service.limits import BULK_REST_S_MAX

_Item = TypeVar("_Item")


class Turns:
    def __init__(self, queue_length: Callable[[], int], cpu_s: Callable[[], float] = time.thread_time) -> None:
        """`queue_length`: of all payments that are being decided, rows of batches included."""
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
