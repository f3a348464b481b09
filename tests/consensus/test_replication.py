"""What the leader sends to a follower that lacks much: its search while the log is compacted beneath it, and how little
of one round it gives to who was away for hours."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import pytest

from node.consensus.contract import LogEntry
from node.consensus.leader import COMMIT_NOTICE_S
from node.consensus.messages import Append, AppendReply, TermHint, decode, encode
from node.consensus.replication import DISK_ENTRIES_MAX, SPARE_HOLD_S
from tests.consensus.harness import PowerCutError, Recorder, SimLog, VirtualClock
from tests.consensus.test_guards import Alone, entries

ENTRIES = 20
OLD_ENTRIES = 2_000


def old_leader_in_a_new_term() -> tuple[Alone, int]:
    """All nodes have stored everything, nothing is compacted yet, c is away. Returns the new term, too."""
    node = Alone()
    node.engine.core.compactor._config = replace(node.engine._config, log_trailing_entries=0, compact_entries_min=1)
    term = node.lead()
    node.tell("b", AppendReply(term, 0, 0, True, 1))
    for number in range(ENTRIES):
        node.propose(b"%d" % number)
    for peer in "bc":
        node.tell(peer, AppendReply(term, 0, 0, True, node.log.last_index))
    node.engine.disconnected("c")
    node.tell("b", TermHint(term + 1))
    return node, node.lead()


def asked(node: Alone, peer: str) -> list[int]:
    return [m.prev_index for to, m in node.said(Append) if to == peer and isinstance(m, Append)]


def test_a_commit_is_told_apart_only_when_no_entry_follows() -> None:
    node = Alone()
    node.lead()
    followers = Followers(node, b=0, c=0)
    for _ in range(2):
        followers.one_round()
    before = len(node.said(Append))
    for number in range(10):
        node.propose(b"%d" % number)
        followers.one_round()
        node.clock.now += 0.6 * COMMIT_NOTICE_S
    assert all(append.entries for _, append in node.said(Append)[before:])
    node.clock.now += 0.5 * COMMIT_NOTICE_S
    node.engine.step()
    assert {to: m.commit_index for to, m in node.said(Append)}["b"] == node.log.last_index
    node.clock.now += SPARE_HOLD_S
    node.engine.step()
    assert {to: m.commit_index for to, m in node.said(Append)}["c"] == node.log.last_index


def test_follower_is_current_only_as_of_a_commit_index_that_it_has_applied() -> None:
    node = Alone()
    assert node.engine.status().current_at == -math.inf
    node.tell("b", Append(1, 0, 0, 0, 2, 0, entries(1, b"x", b"y")))
    caught_up_at = node.clock.now
    assert node.engine.status().current_at == caught_up_at
    node.clock.now += 0.1
    node.tell("b", Append(1, 0, 2, 1, 4, 0, entries(1, b"z")))  # one committed entry is still missing
    node.tell("c", Append(2, 0, 3, 1, 3, 0, entries(2, b"")))  # a new leader that has committed nothing yet
    assert node.engine.status().current_at == caught_up_at
    node.tell("c", Append(2, 0, 4, 2, 4, 0, []))
    assert node.engine.status().current_at == node.clock.now


def test_search_begins_at_the_end_of_the_log() -> None:
    node, _ = old_leader_in_a_new_term()
    before = len(asked(node, "c"))
    node.engine.connected("c")
    node.engine.step()
    assert asked(node, "c")[before:] == [node.log.last_index - 1]


def test_compaction_while_a_follower_is_asked() -> None:
    node, term = old_leader_in_a_new_term()
    node.engine.connected("c")
    node.engine.step()
    node.tell("c", AppendReply(term, 0, asked(node, "c")[-1], False, 3))  # it may have other entries behind 3
    assert asked(node, "c")[-1] == 3
    node.state.checkpoint()
    node.clock.now += node.engine._config.compact_every_s + 0.1
    node.tell("b", AppendReply(term, 0, 0, True, node.log.last_index))
    assert node.log.base_index > 3
    node.tell("c", AppendReply(term, 0, 3, True, 3))
    assert asked(node, "c")[-1] >= node.log.base_index


class Followers:
    """They answer everything at once."""

    def __init__(self, node: Alone, **has: int) -> None:
        self._node, self.has = node, has
        self._heard = 0

    def one_round(self) -> list[tuple[str, Append]]:
        """All answers reach the leader together; returns what they answered."""
        node, frames = self._node, self._node.transport.sent[self._heard :]
        self._heard += len(frames)
        asked = [(peer, message) for peer, message in ((to, decode(frame)) for to, frame in frames)]
        appends = [(peer, message) for peer, message in asked if isinstance(message, Append)]
        for peer, message in appends:
            fits, upto = message.prev_index <= self.has[peer], message.prev_index + len(message.entries)
            if fits:
                self.has[peer] = max(self.has[peer], upto)
            match = upto if fits else self.has[peer]
            reply = AppendReply(message.term, message.read_round, message.prev_index, fits, match)
            node.engine.received(peer, encode(reply))
        node.engine.step()
        return appends


def test_who_was_away_for_hours_holds_nobody_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """b has everything, c has nothing, and the leader has the old entries on its disk only: what c needs is read a
    little at a time, and payments go on."""
    monkeypatch.setattr(SimLog, "memory_first", property(lambda log: OLD_ENTRIES + 1))
    node = Alone()
    node.tell("b", Append(1, 0, 0, 0, OLD_ENTRIES, 0, entries(1, *(b"%d" % n for n in range(OLD_ENTRIES)))))
    node.lead()
    followers = Followers(node, b=OLD_ENTRIES, c=0)
    for _ in range(4):
        followers.one_round()
    assert node.engine.wait_s() == 0.0  # there is more to send
    while followers.has["c"] < OLD_ENTRIES:
        answers = node.propose(b"paid")
        appends = followers.one_round()
        assert answers, "b has it"
        assert sum(len(message.entries) for peer, message in appends if peer == "c") <= 2 * DISK_ENTRIES_MAX
    node.clock.now += SPARE_HOLD_S
    for _ in range(3):
        followers.one_round()
    assert followers.has["c"] == followers.has["b"] == node.log.last_index
    assert node.engine.wait_s() > 0.0


def test_what_is_in_memory_leaves_before_the_sync() -> None:
    node = Alone()
    term = node.lead()
    node.tell("b", AppendReply(term, 0, 0, True, 1))
    node.disk.cut_at_next_sync = True
    with pytest.raises(PowerCutError):
        node.propose(b"paid")
    assert [message.entries for _, message in node.said(Append)][-1] == [(term, b"paid")]  # type: ignore[union-attr]


def test_replaying_hours_leaves_time_for_the_others() -> None:
    clock = VirtualClock()

    class Slow(Recorder):
        def apply(self, items: Sequence[LogEntry]) -> list[object]:
            clock.now += 0.001 * len(items)
            return super().apply(items)

    node = Alone(state=Slow(), clock=clock)
    node.tell("b", Append(1, 0, 0, 0, 1_000, 0, entries(1, *(b"%d" % n for n in range(1_000)))))
    while node.state.applied_position < 1_000:
        assert node.engine.wait_s() == 0.0
        began_at = clock.now
        node.engine.step()
        assert clock.now - began_at < node.engine._config.heartbeat_s
