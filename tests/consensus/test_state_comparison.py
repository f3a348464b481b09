"""Nodes that tell each other the hashes of their ledgers: who is alone stops, and nobody guesses. With real ledgers,
and a node that really decides an entry otherwise: tests/simulation/test_versions.py."""

from __future__ import annotations

import pytest

from node.consensus.interfaces import StateDiffersError
from node.consensus.messages import StateHash
from node.consensus.state_comparison import BROADCAST_EVERY_S, KEPT_MAX
from tests.consensus.test_guards import Alone

RIGHT, WRONG, OF_LATER_FORM = b"\1" * 32, b"\1" + b"?" * 31, b"\2" * 32


class Ledger:
    """Keeps a hash at each position that ends with 000."""

    def __init__(self, node: Alone, state: bytes, applied: int) -> None:
        self.state, self.applied = state, applied
        node.engine.core.states.kept = self.kept

    def kept(self, position: int) -> tuple[int, bytes]:
        at = min(position or self.applied, self.applied) // 1_000 * 1_000
        return (at, self.state) if at else (0, b"")


def told(node: Alone) -> list[tuple[str, int]]:
    return [(peer, message.position) for peer, message in node.said(StateHash) if isinstance(message, StateHash)]


def test_who_is_alone_stops(caplog: pytest.LogCaptureFixture) -> None:
    node = Alone()
    Ledger(node, WRONG, 5_500)
    node.tell("b", StateHash(0, 5_000, RIGHT))
    assert node.engine.status().differing == 1
    assert "the ledger of b differs from this node's at position 5000" in caplog.text
    assert [peer for peer, position in told(node) if position == 5_000] == ["b", "c"]  # c learns whom it agrees with
    node.tell("c", StateHash(0, 4_000, WRONG))
    with pytest.raises(StateDiffersError, match="b and c agree on a different ledger at position 5000"):
        node.tell("c", StateHash(0, 5_000, RIGHT))


def test_of_two_that_differ_none_stops_and_both_say_so() -> None:
    node = Alone()
    ledger = Ledger(node, WRONG, 5_500)
    for _ in range(3):
        node.tell("b", StateHash(0, 5_000, RIGHT))
    assert node.engine.status().differing == 1
    ledger.applied, ledger.state = 6_000, RIGHT
    node.tell("b", StateHash(0, 6_000, RIGHT))
    assert node.engine.status().differing == 0


def test_three_different_ledgers_stop_nobody() -> None:
    node = Alone()
    Ledger(node, WRONG, 5_500)
    node.tell("b", StateHash(0, 5_000, RIGHT))
    node.tell("c", StateHash(0, 5_000, b"\1" * 31 + b"!"))
    assert node.engine.status().differing == 2


def test_two_of_five_are_no_majority() -> None:
    node = Alone("bcde")
    Ledger(node, WRONG, 5_500)
    for peer in "bc":
        node.tell(peer, StateHash(0, 5_000, RIGHT))
    with pytest.raises(StateDiffersError):
        node.tell("d", StateHash(0, 5_000, RIGHT))


def test_what_is_told_too_early_is_compared_later() -> None:
    node = Alone()
    ledger = Ledger(node, WRONG, 1_500)
    for peer in "bc":
        node.tell(peer, StateHash(0, 5_000, RIGHT))
    assert node.engine.status().differing == 0
    ledger.applied = 5_001
    node.clock.now += BROADCAST_EVERY_S
    with pytest.raises(StateDiffersError):
        node.engine.step()


def test_hashes_of_a_later_form_say_nothing() -> None:
    node = Alone()
    Ledger(node, RIGHT, 5_500)
    for peer in "bc":
        node.tell(peer, StateHash(0, 5_000, OF_LATER_FORM))
    assert node.engine.status().differing == 0


def test_a_peer_that_connects_anew_may_have_another_disk() -> None:
    node = Alone()
    Ledger(node, RIGHT, 5_500)
    node.tell("b", StateHash(0, 5_000, WRONG))
    before = len(told(node))
    node.engine.disconnected("b")
    node.engine.connected("b")
    node.clock.now += BROADCAST_EVERY_S
    node.engine.step()
    assert node.engine.status().differing == 0
    assert ("b", 5_000) in told(node)[before:]


@pytest.mark.parametrize("above", [0, 1])
def test_hashes_that_are_kept_for_a_node_that_is_behind(above: int) -> None:
    node = Alone()
    ledger = Ledger(node, RIGHT, 0)
    for number in range(1, KEPT_MAX + above + 1):
        node.tell("b", StateHash(0, number * 1_000, WRONG if number == 1 else RIGHT))
    ledger.applied = 1_000
    node.tell("c", StateHash(0, 1_000, RIGHT))
    assert node.engine.status().differing == 1 - above
