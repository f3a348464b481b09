"""Who gets which shard, by a clock that is only numbers."""

from __future__ import annotations

import pytest

from node.outputs.feed.outbox_lease import ShardBalancer
from node.outputs.feed.shards import WHOLE, Shard
from node.service.limits import OUTBOX_HEARD_S, OUTBOX_LEASE_S


class Leader:
    def __init__(self) -> None:
        self.shares, self.holders, self.now_s = ShardBalancer(0.0), {WHOLE: b""}, 0.0

    def seconds(self, seconds: float, **counts: int) -> str:
        """Each of these outboxes asks for every shard of its count once a second. Returns who holds each shard."""
        for _ in range(int(seconds)):
            self.now_s += 1
            for name, count in counts.items():
                for index in range(count):
                    self.ask(name.encode(), Shard(index, count))
        return b"".join(self.holders[shard] for shard in sorted(self.holders)).decode()

    def ask(self, caller: bytes, shard: Shard) -> None:
        shares, holders, now_s = self.shares, self.holders, self.now_s
        shares.hear(caller, shard.count, now_s)
        if holders.get(shard) == caller and shares.holds_too_many(caller, shard, holders, now_s):
            holders[shard] = b""
        elif holders.get(shard) == caller or shares.may_take(caller, shard, holders, now_s, has_begun=False):
            holders[shard] = caller
            shares.renew(shard, now_s)


def test_one_that_is_alone_gets_one_shard_at_once_and_all_once_it_is_known() -> None:
    leader = Leader()
    assert leader.seconds(OUTBOX_HEARD_S, a=4) == "a"
    assert leader.seconds(1, a=4) == "aaaa"


@pytest.mark.parametrize(("outboxes", "holders"), [("ab", "aabb"), ("abc", "aabc"), ("abcde", "abcd")])
def test_they_are_shared_out_and_then_stay(outboxes: str, holders: str) -> None:
    leader = Leader()
    leader.seconds(OUTBOX_HEARD_S + 1, a=4)
    assert leader.seconds(OUTBOX_HEARD_S + 2, **dict.fromkeys(outboxes, 4)) == holders
    assert {leader.seconds(1, **dict.fromkeys(outboxes, 4)) for _ in range(20)} == {holders}


def test_the_shards_of_one_that_is_silent_pass_when_their_leases_end() -> None:
    leader = Leader()
    before = leader.seconds(OUTBOX_HEARD_S + 1, a=4, b=4)
    assert leader.seconds(OUTBOX_LEASE_S - 1, a=4) == before == "abab"
    assert leader.seconds(1, a=4) == "aaaa"


def test_another_count_waits_until_no_lease_is_held_and_takes_nothing_from_the_share() -> None:
    leader = Leader()
    assert leader.seconds(2 * OUTBOX_LEASE_S, a=2, b=3) == "aa"
    assert leader.seconds(OUTBOX_LEASE_S - 1, b=3) == "aa"
    assert leader.seconds(1, b=3).count("b") == 3
