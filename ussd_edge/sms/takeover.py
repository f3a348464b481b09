"""This module merges an outbox's state file with the progress that the nodes have stored.

Either may be ahead. A message stays queued only if neither of them, nor a shard from an earlier shard count, has
finished it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Sequence

from kibubu.feed.v1.feed_pb2 import OutboxProgress, Shard

from kibubu_client import AheadOfLogError, Client, NotAppliedError, UnknownOutcomeError
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import RENEW_EVERY_S
from ussd_edge.sms.shard_assignment import EarlierShard, Place, ShardAssignment, place_of
from ussd_edge.sms.source import Source
from ussd_edge.sms.store import OutboxStore


async def share_of(client: Client, shard: Shard, of_other_counts: Sequence[Shard]) -> ShardAssignment:
    return ShardAssignment(shard.index, shard.count, [await _earlier(client, other) for other in of_other_counts])


async def _earlier(client: Client, shard: Shard) -> EarlierShard:
    while True:
        try:
            progress = await client.outbox_progress(shard)
        except (NotAppliedError, UnknownOutcomeError):
            await asyncio.sleep(RENEW_EVERY_S)  # without a leader no message is sent anyway
        else:
            place = (progress.next_position, progress.next_offset)
            return EarlierShard(shard.index, shard.count, place, frozenset(progress.waiting_ids))


async def take_over(source: Source, store: OutboxStore, progress: OutboxProgress) -> None:
    own_place, their_place = store.cursor or (0, 0), (progress.next_position, progress.next_offset)
    waiting = set(progress.waiting_ids)
    store.settle([one for one in store.waiting_ids() if place_of(one) < their_place and one not in waiting], [])
    # The file records no accounts, so only the feed shows which earlier shard such a message belonged to.
    doubtful = {one for one in store.waiting_ids() if place_of(one) < source.share.earlier_end}
    store.settle(list(doubtful - {sms.id for sms in await _written_again(source, doubtful)}), [])
    if own_place < their_place:
        missing = {one for one in waiting if place_of(one) >= own_place}
        store.append(*their_place, await _written_again(source, missing))


async def _written_again(source: Source, ids: set[str]) -> list[Sms]:
    """Rebuild those of the messages that this shard must still send. Only the feed pages that contain one are read."""
    places, texts = deque(sorted({place_of(one) for one in ids})), list[Sms]()
    while places:
        written, next_place = await _page_at(source, places[0])
        texts += [sms for sms in written if sms.id in ids]
        while places and places[0] < next_place:
            places.popleft()
    return texts


async def _page_at(source: Source, place: Place) -> tuple[list[Sms], Place]:
    try:
        async with source.pages(place) as pages:
            page = await anext(pages)
            while (page.next_position, page.next_offset) <= place:  # this node has yet to apply it
                page = await anext(pages)
    except AheadOfLogError:
        return [], (place[0] + 1, 0)  # a restore removed this entry
    return source.messages_of(page), (page.next_position, page.next_offset)
