"""Lists by offset and limit, with a count. They are walked in small steps on the event loop, so that payments go on
between them, and never further than a fixed distance."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TypedDict, TypeVar

from kibubu.business.v1.accounts_pb2 import Window
from kibubu.business.v1.common_pb2 import REASON_INVALID

from node.ledger.history import Document
from node.service.limits import WINDOW_COUNTED_MAX, WINDOW_DEFAULT, WINDOW_MAX, WINDOW_WALK_MAX
from node.service.operations.refusals import RefusedError
from node.storage.books.ledger_store import LedgerStore

T = TypeVar("T")
STEP_ITEMS = 16


class Count(TypedDict):
    """As the fields of a response."""

    available: int
    is_count_cut: bool


async def cut(
    items: Iterable[T | None], window: Window, counted_max: int = WINDOW_COUNTED_MAX
) -> tuple[list[T], Count]:
    """Those in the window, and how many there are. None stands for an item that was looked at and does not match."""
    if window.limit > WINDOW_MAX:
        raise RefusedError(REASON_INVALID, "limit", f"must be at most {WINDOW_MAX}")
    end = window.offset + (window.limit or WINDOW_DEFAULT)
    inside, available = list[T](), 0
    for walked, item in enumerate(items):
        if walked == WINDOW_WALK_MAX and available < end:
            raise RefusedError(REASON_INVALID, "offset", f"lies beyond {WINDOW_WALK_MAX} records: name a shorter time")
        if walked == WINDOW_WALK_MAX or available == end + counted_max:
            return inside, Count(available=max(available, end + 1), is_count_cut=True)  # so a caller asks on
        if item is not None:
            if window.offset <= available < end:
                inside.append(item)
            available += 1
        if not walked % STEP_ITEMS:
            await asyncio.sleep(0)
    return inside, Count(available=available, is_count_cut=False)


async def paced(items: Iterable[T]) -> AsyncIterator[T]:
    for number, item in enumerate(items, 1):
        yield item
        if not number % STEP_ITEMS:
            await asyncio.sleep(0)


def is_within(window: Window, time_ns: int) -> bool:
    return window.from_time_ns <= time_ns and (not window.to_time_ns or time_ns < window.to_time_ns)


def appended(store: LedgerStore, kind: str, key: str, window: Window) -> Iterator[Document]:
    """A list that is kept as the versions of one document: those of the window's time, newest first."""
    newest = store.document(kind, key)
    version = newest.version if newest is not None else 0
    if window.to_time_ns:
        version = bisect_left(
            range(1, version + 1),
            window.to_time_ns,
            key=lambda number: store.document_versions(kind, key, number + 1, 1)[0].timestamp_ns,
        )
    for before in range(version + 1, 1, -STEP_ITEMS):
        for document in store.document_versions(kind, key, before, STEP_ITEMS):
            if document.timestamp_ns < window.from_time_ns:
                return
            yield document
