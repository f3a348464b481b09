"""This module decides which messages a shard must send: those of its accounts, unless they were finished under an
earlier number of shards.

Messages are sharded by account, not by phone. The feed reports an account's number at the time of reading, so two
shards could each assign a message to the other, and neither would send it.

A progress report lists what is finished, and stays true permanently. Changing the number of shards therefore needs no
handover: each shard reads the progress of all earlier shards.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass

Place = tuple[int, int]  # position and offset


def place_of(text_id: str) -> Place:
    position, offset, _ = text_id.split(".")
    return int(position), int(offset)


@dataclass(frozen=True, slots=True)
class EarlierShard:
    """A shard from an earlier shard count. Its messages before `place` are finished, except for `waiting_ids`."""

    index: int
    count: int
    place: Place
    waiting_ids: frozenset[str]

    def has_ended(self, place: Place, party: str, account: int | None) -> bool:
        is_its_own = self.count == 1 or (account is not None and account % self.count == self.index)
        return is_its_own and place < self.place and f"{place[0]}.{place[1]}.{party}" not in self.waiting_ids


class ShardAssignment:
    def __init__(self, index: int, count: int, earlier: Sequence[EarlierShard] = ()) -> None:
        self.index, self.count, self._earlier = index, count, earlier
        self.earlier_end = max((one.place for one in earlier), default=(0, 0))  # no earlier shard has read past this
        self._stops = _stops_of(earlier)

    def owes(self, place: Place, party: str, account: int | None) -> bool:
        """Return whether this shard must send the message.

        If an older node names no account, every shard sends it, because a duplicate is better than a lost message.
        """
        if account is not None and account % self.count != self.index:
            return False
        return place >= self.earlier_end or not any(one.has_ended(place, party, account) for one in self._earlier)

    def next_place(self, place: Place) -> Place:
        """Return the first place from here on that may have a message to send.

        One message that has waited for a day then does not cost a day of reading.
        """
        at = bisect_left(self._stops, place)
        return self._stops[at] if at < len(self._stops) else place

    def first_place(self, start: Place) -> Place:
        """Return where a shard without a cursor starts.

        `start` applies unless the earlier shards account for all messages.
        """
        if self._stops:
            return self._stops[0]
        return min([start, *(min([one.place, *map(place_of, one.waiting_ids)]) for one in self._earlier)])


def _stops_of(earlier: Sequence[EarlierShard]) -> list[Place]:
    """Return the places of the earlier shards' unsent messages, followed by the furthest place that all shards of one
    count have reached.
    """
    counts = [[one for one in earlier if one.count == count] for count in {one.count for one in earlier}]
    complete = [shards for shards in counts if len(shards) == shards[0].count]
    if not complete:
        return []
    furthest = max(complete, key=lambda shards: min(one.place for one in shards))
    reached = min(one.place for one in furthest)
    waiting = {place_of(text_id) for one in furthest for text_id in one.waiting_ids}
    return [*sorted(place for place in waiting if place < reached), reached]


EVERYTHING = ShardAssignment(0, 1)
