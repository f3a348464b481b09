"""Pages lists by offset and limit, and counts their items.

Lists are scanned in small steps on the event loop, so that payments continue in between, and only up to a fixed length.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TypedDict

from kibubu.business.v1.accounts_pb2 import Window
from kibubu.business.v1.common_pb2 import REASON_INVALID

from node.service.limits import WINDOW_COUNTED_MAX, WINDOW_DEFAULT, WINDOW_MAX, WINDOW_WALK_MAX
from node.service.operations.refusals import RefusedError
from node.service.records.record_type import RecordType, RecordVersion
from node.storage.books.ledger_store import LedgerStore

STEP_ITEMS = 16
ALL_TIME = Window()  # a period without limits


class Count(TypedDict):
    """The count fields of a list response."""

    available: int
    is_count_cut: bool


async def page_of[T](
    items: Iterable[T | None], window: Window, counted_max: int = WINDOW_COUNTED_MAX
) -> tuple[list[T], Count]:
    """Return the items in the window, and the total count. A None in `items` is a scanned item that did not match."""
    if window.limit > WINDOW_MAX:
        raise RefusedError(REASON_INVALID, "limit", f"must be at most {WINDOW_MAX}")
    end = window.offset + (window.limit or WINDOW_DEFAULT)
    inside, available = list[T](), 0
    for walked, item in enumerate(items):
        if walked == WINDOW_WALK_MAX and available < end:
            raise RefusedError(
                REASON_INVALID,
                "offset",
                f"reaching this page would scan more than {WINDOW_WALK_MAX} records; request a shorter period",
            )
        if walked == WINDOW_WALK_MAX or available == end + counted_max:
            # so that the caller requests another page
            return inside, Count(available=max(available, end + 1), is_count_cut=True)
        if item is not None:
            if window.offset <= available < end:
                inside.append(item)
            available += 1
        if not walked % STEP_ITEMS:
            await asyncio.sleep(0)
    return inside, Count(available=available, is_count_cut=False)


async def paced[T](items: Iterable[T]) -> AsyncIterator[T]:
    for number, item in enumerate(items, 1):
        yield item
        if not number % STEP_ITEMS:
            await asyncio.sleep(0)


def is_within(window: Window, time_ns: int) -> bool:
    return window.from_time_ns <= time_ns and (not window.to_time_ns or time_ns < window.to_time_ns)


def appended[K, T](
    store: LedgerStore, record_type: RecordType[K, T], key: K, window: Window
) -> Iterator[RecordVersion[T]]:
    """Yield a record's versions from the window's period, newest first. Some lists have a version for each item."""
    version = record_type.version(store, key)
    if window.to_time_ns:
        versions = range(1, version + 1)
        version = bisect_left(versions, window.to_time_ns, key=lambda one: record_type.at(store, key, one).timestamp_ns)
    for before in range(version + 1, 1, -STEP_ITEMS):
        for item in record_type.versions(store, key, before, STEP_ITEMS):
            if item.timestamp_ns < window.from_time_ns:
                return
            yield item
