"""Brings an outbox's own file up to the progress that the nodes have. Either may be ahead, and each is right about the
texts that it knows to have ended: a text waits only if neither does."""

from __future__ import annotations

import contextlib
from collections import deque
from collections.abc import Callable

from kibubu.feed.v1.feed_pb2 import Event, OutboxProgress

from kibubu_client import AheadOfLogError, Client
from ussd_edge.sms.seam import Sms
from ussd_edge.sms.store import OutboxStore

TextsOf = Callable[[Event], list[Sms]]


async def take_over(client: Client, store: OutboxStore, progress: OutboxProgress, texts_of: TextsOf) -> None:
    own_place, their_place = store.cursor or (0, 0), (progress.next_position, progress.next_offset)
    waiting = set(progress.waiting_ids)
    store.settle([one for one in store.waiting_ids() if _place(one) < their_place and one not in waiting], [])
    if own_place < their_place:
        missing = {one for one in waiting if _place(one) >= own_place}
        store.take_in(*their_place, await _written_again(client, missing, texts_of))


async def _written_again(client: Client, ids: set[str], texts_of: TextsOf) -> list[Sms]:
    """Reads only those pages of the feed that have one of the texts."""
    wanted = {_place(one) for one in ids}
    places, texts = deque(sorted(wanted)), list[Sms]()
    while places:
        events, next_place = await _page_at(client, places[0])
        for event in events:
            if (event.position, event.offset) in wanted:
                texts += [sms for sms in texts_of(event) if sms.id in ids]
        while places and places[0] < next_place:
            places.popleft()
    return texts


async def _page_at(client: Client, place: tuple[int, int]) -> tuple[list[Event], tuple[int, int]]:
    try:
        async with contextlib.aclosing(aiter(client.pages(*place, transfers=False, notices=True))) as pages:  # type: ignore[type-var]
            page = await anext(pages)
            while (page.next_position, page.next_offset) <= place:  # this node has yet to apply it
                page = await anext(pages)
    except AheadOfLogError:
        return [], (place[0] + 1, 0)  # a restore has taken this entry away
    return list(page.events), (page.next_position, page.next_offset)


def _place(text_id: str) -> tuple[int, int]:
    position, offset, _ = text_id.split(".")
    return int(position), int(offset)
