"""This module finds the feed position at which a new outbox starts."""

from __future__ import annotations

import contextlib

from kibubu.feed.v1 import feed_pb2

from kibubu_client import AheadOfLogError, Client
from ussd_edge.sms.settings import OutboxSettings

_END_OF_THE_LOG = 1 << 62  # never reached, so the node only reports its own position


async def first_position(client: Client, settings: OutboxSettings) -> int:
    if settings.from_ns:
        return await place_at(client, settings.from_ns)
    return 1 if settings.from_beginning else await end_of_the_log(client)


async def end_of_the_log(client: Client) -> int:
    """Return the position after the last applied entry."""
    async with contextlib.aclosing(aiter(client.pages(_END_OF_THE_LOG, transfers=False))) as pages:  # type: ignore[type-var]
        page = await anext(pages)
    return int(page.applied_position) + 1


async def place_at(client: Client, timestamp_ns: int) -> int:
    """Return the first position at or after a time. Times never decrease in the log, so a binary search finds it."""
    low, high = 1, await end_of_the_log(client)
    while low < high:
        middle = (low + high) // 2
        event = await _first_event(client, middle)
        if event is None or event.timestamp_ns >= timestamp_ns:
            high = middle
        else:
            low = event.position + 1
    return low


async def _first_event(client: Client, position: int) -> feed_pb2.Event | None:
    """Return the first event at or after a position, or None if there has been no event since."""
    try:
        async with contextlib.aclosing(aiter(client.pages(position, only_stored=True))) as pages:  # type: ignore[type-var]
            async for page in pages:
                if page.events:
                    return page.events[0]
    except AheadOfLogError as error:
        if not error.next_position:
            raise
        return await _first_event(client, error.next_position)  # a restore skipped the positions in between
    return None
