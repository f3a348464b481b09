"""Which texts a shard owes: those of its accounts, unless they ended while the work had another number of shards. Pure.

Texts are shared out by account and not by phone. The feed tells the number that an account has when it is read, so two
shards could each take a text for the other's, and nobody would send it.

A progress says what has ended, and stays true for ever. So a new number of shards needs no hand-over: each shard asks
all that were there before.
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
class Earlier:
    """A shard of another count: its texts before this place have ended, but for those that wait."""

    index: int
    count: int
    place: Place
    waiting_ids: frozenset[str]

    def has_ended(self, place: Place, party: str, account: int | None) -> bool:
        is_its_own = self.count == 1 or (account is not None and account % self.count == self.index)
        return is_its_own and place < self.place and f"{place[0]}.{place[1]}.{party}" not in self.waiting_ids


class Share:
    def __init__(self, index: int, count: int, earlier: Sequence[Earlier] = ()) -> None:
        self.index, self.count, self._earlier = index, count, earlier
        self.earlier_end = max((one.place for one in earlier), default=(0, 0))  # they know of nothing from here on
        self._stops = _stops_of(earlier)

    def owes(self, place: Place, party: str, account: int | None) -> bool:
        """Where an older node names no account, every shard sends the text: twice is better than not at all."""
        if account is not None and account % self.count != self.index:
            return False
        return place >= self.earlier_end or not any(one.has_ended(place, party, account) for one in self._earlier)

    def next_place(self, place: Place) -> Place:
        """The first from here on that may have a text: one that has waited for a day costs no day of reading."""
        at = bisect_left(self._stops, place)
        return self._stops[at] if at < len(self._stops) else place

    def first_place(self, start: Place) -> Place:
        """For a shard without a memory. `start` holds where the earlier ones do not account for all texts."""
        if self._stops:
            return self._stops[0]
        return min([start, *(min([one.place, *map(place_of, one.waiting_ids)]) for one in self._earlier)])


def _stops_of(earlier: Sequence[Earlier]) -> list[Place]:
    """The last is the furthest place that all shards of one count have reached; the others are of texts that wait."""
    counts = [[one for one in earlier if one.count == count] for count in {one.count for one in earlier}]
    complete = [shards for shards in counts if len(shards) == shards[0].count]
    if not complete:
        return []
    furthest = max(complete, key=lambda shards: min(one.place for one in shards))
    reached = min(one.place for one in furthest)
    waiting = {place_of(text_id) for one in furthest for text_id in one.waiting_ids}
    return [*sorted(place for place in waiting if place < reached), reached]


EVERYTHING = Share(0, 1)
