"""Tracks, in the leader's memory, when the SMS outbox leases expire and which outboxes are alive.

The leader uses this to spread the shards evenly over the outboxes. The module reads no clock; time is an argument.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from node.service.limits import OUTBOX_HEARD_S, OUTBOX_LEASE_S
from node.service.outputs.feed.shards import Shard

Holders = Mapping[Shard, bytes]  # the holder of each shard that was ever held; empty if released


@dataclass(slots=True)
class _Heard:
    count: int  # the outbox's configured number of shards
    first_s: float
    last_s: float


class Shares:
    def __init__(self, began_s: float) -> None:
        self._first_ends_s = began_s + OUTBOX_LEASE_S  # the expiry of leases that this leader has not renewed
        self._ends_s: dict[Shard, float] = {}
        self._heard: dict[bytes, _Heard] = {}

    def hear(self, caller: bytes, count: int, now_s: float) -> None:
        known = self._heard.get(caller)
        self._heard = {one: heard for one, heard in self._heard.items() if now_s - heard.last_s <= OUTBOX_HEARD_S}
        self._heard[caller] = _Heard(count, known.first_s if known else now_s, now_s)

    def forget(self, caller: bytes) -> None:
        """Stop counting an outbox that may be shutting down, so that the others' share of shards grows at once."""
        del self._heard[caller]

    def renew(self, shard: Shard, now_s: float) -> None:
        self._ends_s[shard] = now_s + OUTBOX_LEASE_S

    def may_take(self, caller: bytes, shard: Shard, holders: Holders, now_s: float, *, has_begun: bool) -> bool:
        """Return whether the caller may take the shard's lease.

        For one lease period, a cluster's first lease is reserved for an outbox that has sent messages before.
        """
        if not holders:
            return has_begun or now_s >= self._first_ends_s
        held = self._held(holders, now_s)
        if shard in held or any(one.count != shard.count for one in held):
            return False
        own = list(held.values()).count(caller)
        # Outboxes that start together get one shard each. Otherwise the fastest would take all and then hand them over.
        is_known = now_s - self._heard[caller].first_s >= OUTBOX_HEARD_S
        return not own or (is_known and own < self._share(shard.count))

    def is_one_too_many(self, caller: bytes, shard: Shard, holders: Holders, now_s: float) -> bool:
        own = sorted(one for one, holder in self._held(holders, now_s).items() if holder == caller)
        return shard in own[self._share(shard.count) :]

    def _held(self, holders: Holders, now_s: float) -> Holders:
        return {
            shard: holder
            for shard, holder in holders.items()
            if holder and now_s < self._ends_s.get(shard, self._first_ends_s)
        }

    def _share(self, count: int) -> int:
        """Return an outbox's fair share of the shards, rounded up. The caller always counts as a live outbox."""
        return -(-count // sum(heard.count == count for heard in self._heard.values()))
