"""The time that entries carry: one wrong clock must not move the ledger's, which never goes back."""

from __future__ import annotations

import pytest

from node.consensus.clocks import APART_NS_MAX, BROADCAST_EVERY_S
from node.consensus.messages import WallClock
from tests.consensus.harness import Cluster, VirtualClock
from tests.consensus.test_guards import Alone
from tests.simulation.canaries import switched_on

HOUR_NS = 3_600_000_000_000


class WrongClock(VirtualClock):
    """Wrong by `off_ns`, of the wall."""

    off_ns = 0

    def time_ns(self) -> int:
        return super().time_ns() + self.off_ns


def one_node(*others_off_ns: int, off_ns: int = 0) -> tuple[Alone, WrongClock]:
    node, clock = Alone(), WrongClock()
    clock.off_ns = off_ns
    node.engine._clock = node.engine.core.clocks._clock = clock
    for peer, other_ns in zip("bc", others_off_ns, strict=False):
        node.tell(peer, WallClock(0, clock.time_ns() - off_ns + other_ns))
    clock.now += 300.0  # what was heard ticks on
    return node, clock


@pytest.mark.parametrize(("canary", "moved_ns"), [("", 0), ("goes_by_its_own_clock", 9_000 * HOUR_NS)])
def test_one_wrong_clock_moves_no_time(canary: str, moved_ns: int) -> None:
    with switched_on(canary):
        node, clock = one_node(0, 0, off_ns=9_000 * HOUR_NS)
        assert node.engine.time_ns() == pytest.approx(clock.time_ns() - clock.off_ns + moved_ns, abs=1_000)


@pytest.mark.parametrize(
    ("off_ns", "others_off_ns", "taken_ns"),
    [
        (0, (), 0),
        (0, (HOUR_NS, -HOUR_NS), 0),
        (HOUR_NS, (0,), 0),  # of two, the earlier
        (0, (HOUR_NS,), 0),
        (APART_NS_MAX - 1_000, (0, 0), APART_NS_MAX - 1_000),  # near enough: its own
        (-HOUR_NS, (0, 0), 0),
        (HOUR_NS, (HOUR_NS, 0), HOUR_NS),  # most nodes are right
    ],
)
def test_the_middle_clock_counts(off_ns: int, others_off_ns: tuple[int, ...], taken_ns: int) -> None:
    node, clock = one_node(*others_off_ns, off_ns=off_ns)
    assert node.engine.time_ns() == pytest.approx(clock.time_ns() - off_ns + taken_ns, abs=1_000)


def test_how_wrong_the_own_clock_is_can_be_seen() -> None:
    node, _ = one_node(0, 0, off_ns=-HOUR_NS)
    assert node.engine.clock_ahead_s() == pytest.approx(-3_600)


def test_nodes_tell_their_clocks_when_they_meet_and_every_second() -> None:
    cluster = Cluster()
    cluster.elect("a")
    heard = [set(engine.core.clocks._offsets_ns) for engine in cluster.engines.values()]
    assert heard == [{"b", "c"}, {"a", "c"}, {"a", "b"}]
    before = cluster.engines["a"].core.clocks._offsets_ns["b"]
    cluster.run(2 * BROADCAST_EVERY_S)
    assert cluster.engines["a"].core.clocks._offsets_ns["b"] != before
