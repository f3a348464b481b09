"""What a busy cluster does for each entry, counted on a virtual clock, and what the savings must not cost."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import permutations

import pytest

from node.consensus.contract import LogEntry, ProposalStatus
from node.consensus.core import SHORT_ROUNDS_S_MAX
from node.consensus.engine import INLINE_BYTES_MAX, INLINE_SYNC_US_MAX
from node.consensus.leader import COMMIT_NOTICE_S
from node.consensus.messages import Append, AppendReply, Syncs, decode, encode
from node.consensus.replication import OVERDUE_S, SPARE_HOLD_S
from node.ledger import ruleset
from node.storage.journal.member import PeerRun
from tests.consensus.harness import Cluster
from tests.consensus.test_guards import Alone, entries

ENTRIES = 400
HOP_S = 0.0005


def busy_cluster(ids: str = "abc") -> tuple[Cluster, str]:
    cluster = Cluster(ids)
    cluster.delay_s = (HOP_S, HOP_S)
    leader = cluster.elect()
    commit_in_turn(cluster, leader, 50)
    return cluster, leader


def commit_in_turn(cluster: Cluster, leader: str, count: int) -> list[float]:
    """Proposes each entry once the one before is applied. Returns how long each took."""
    seconds = []
    for _ in range(count):
        began_at = cluster.clock.now
        answers = cluster.propose(leader, b"%d" % len(cluster.acknowledged))
        cluster.run(1.0, until=answers.__len__)  # type: ignore[arg-type]
        assert [answer.status for answer in answers] == [ProposalStatus.APPLIED]
        seconds.append(cluster.clock.now - began_at)
    return seconds


def furthest_follower(cluster: Cluster, leader: str) -> str:
    return max((node for node in cluster.ids if node != leader), key=lambda node: cluster.logs[node].last_index)


@pytest.mark.parametrize("ids", ["abc", "abcde"])
def test_an_entry_costs_messages_and_syncs_on_a_majority_only(ids: str) -> None:
    cluster, leader = busy_cluster(ids)
    majority = len(ids) // 2 + 1
    syncs_before = sum(disk.syncs for disk in cluster.disks.values())
    for transport in cluster.transports.values():
        transport.sent.clear()
    commit_in_turn(cluster, leader, ENTRIES)
    kinds = Counter(type(decode(frame)) for transport in cluster.transports.values() for _, frame in transport.sent)
    assert kinds[Append] + kinds[AppendReply] <= 1.1 * ENTRIES * 2 * (majority - 1)
    assert sum(disk.syncs for disk in cluster.disks.values()) - syncs_before <= 1.1 * ENTRIES * majority


def test_steady_entries_need_no_heartbeats_and_no_replies_to_commit_notices() -> None:
    cluster, leader = busy_cluster()
    cluster.run(1.0)
    for transport in cluster.transports.values():
        transport.sent.clear()
    for _ in range(100):
        commit_in_turn(cluster, leader, 1)
        cluster.run(0.06)
    kinds = Counter(type(decode(frame)) for transport in cluster.transports.values() for _, frame in transport.sent)
    assert (kinds[Append], kinds[AppendReply]) == (400, 200)
    for node, transport in cluster.transports.items():
        assert not any(isinstance(decode(frame), Syncs) for peer, frame in transport.sent if leader in (node, peer))


@pytest.mark.parametrize("rules", [ruleset.ATOMIC_GROUPS - 1, ruleset.NEWEST])
def test_every_node_learns_the_sync_counts_in_a_form_that_its_release_reads(rules) -> None:
    cluster, leader = busy_cluster()
    pairs = list(permutations(cluster.ids, 2))
    for node, peer in pairs:
        cluster.engines[node].introduced(peer, PeerRun(cluster.logs[peer].member.life, 1, 0), voter=True)
        cluster.engines[node].knows_rules(peer, rules)
        cluster.engines[node].connected(peer)
        cluster.transports[node].sent.clear()
    for _ in range(5):
        commit_in_turn(cluster, leader, 3)
        cluster.run(SPARE_HOLD_S + 0.005)
        synced = {node: log.syncs for node, log in cluster.logs.items()}
        cluster.run(0.164)  # a heartbeat interval, and the wait for the next step
        assert all(cluster.logs[node].member.peers[peer].syncs >= synced[peer] for node, peer in pairs)
    sent = [decode(frame) for transport in cluster.transports.values() for _, frame in transport.sent]
    assert any(getattr(one, "syncs", None) for one in sent) == (rules == ruleset.NEWEST)


def test_a_slow_network_does_not_make_every_acknowledgement_overdue() -> None:
    cluster, leader = busy_cluster()
    cluster.delay_s = (0.6 * OVERDUE_S, 0.6 * OVERDUE_S)
    commit_in_turn(cluster, leader, 50)
    syncs_before = sum(disk.syncs for disk in cluster.disks.values())
    commit_in_turn(cluster, leader, 100)
    assert sum(disk.syncs for disk in cluster.disks.values()) - syncs_before <= 2.5 * 100


def test_followers_apply_entries_in_groups(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, leader = busy_cluster()
    state, groups = cluster.states[furthest_follower(cluster, leader)], []
    apply = state.apply

    def counted(group: Sequence[LogEntry]) -> list[object]:
        groups.append(len(group))
        return apply(group)

    monkeypatch.setattr(state, "apply", counted)
    commit_in_turn(cluster, leader, ENTRIES)
    assert sum(groups) > 0.9 * ENTRIES
    assert len(groups) <= ENTRIES / 5


def test_no_follower_falls_far_behind_a_busy_leader() -> None:
    cluster, leader = busy_cluster()
    for _ in range(ENTRIES):
        commit_in_turn(cluster, leader, 1)
        oldest = min(engine.status().current_at for engine in cluster.engines.values())
        assert cluster.clock.now - oldest <= SPARE_HOLD_S + SHORT_ROUNDS_S_MAX
    cluster.run(SPARE_HOLD_S + COMMIT_NOTICE_S)
    assert {state.applied_position for state in cluster.states.values()} == {cluster.logs[leader].last_index}


def test_a_stalled_follower_delays_only_one_commit() -> None:
    cluster, leader = busy_cluster()
    cluster.isolate(furthest_follower(cluster, leader))
    first, *others = commit_in_turn(cluster, leader, 50)
    assert first <= OVERDUE_S + 4 * HOP_S
    assert max(others) <= 4 * HOP_S


def test_a_lost_follower_delays_no_commit() -> None:
    cluster, leader = busy_cluster()
    cluster.crash(furthest_follower(cluster, leader))
    assert max(commit_in_turn(cluster, leader, 50)) <= 4 * HOP_S


def test_a_follower_that_becomes_slow_is_replaced_by_the_spare_one(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, leader = busy_cluster()
    slow, post = furthest_follower(cluster, leader), cluster._post

    def delayed(source: str, target: str, frame: bytes) -> bool:
        cluster.delay_s = (OVERDUE_S / 2, OVERDUE_S / 2) if source == slow else (HOP_S, HOP_S)
        return post(source, target, frame)

    monkeypatch.setattr(cluster, "_post", delayed)
    assert max(commit_in_turn(cluster, leader, 100)[3:]) <= 4 * HOP_S


class Started(Alone):
    """An engine that counts as started, but whose own thread never runs a round."""

    def __init__(self) -> None:
        super().__init__()
        self.engine._thread = threading.Thread()

    def receive(self, data: bytes = b"x") -> int:
        """Hands over an entry as the transport does. Returns the number of acknowledgements sent so far."""
        self.engine.received("b", encode(Append(1, 0, 0, 0, 0, 0, entries(1, data))))
        self.engine.handle_received()
        return len(self.said(AppendReply))


def test_a_small_frame_is_acknowledged_by_the_thread_that_received_it() -> None:
    node = Started()
    assert node.receive() == 1
    assert node.disk.stored[0] == ((1, b"x"),)


def test_a_follower_leaves_applying_to_the_engines_thread() -> None:
    node = Started()
    node.receive()
    node.engine.received("b", encode(Append(1, 0, 1, 1, 1, 0, [])))
    node.engine.handle_received()
    assert (node.state.applied_position, node.engine.wait_s()) == (0, 0.0)
    node.engine.step()
    assert (node.state.applied_position, node.engine.status().leader_id) == (1, "b")


def test_a_leader_answers_its_caller_on_the_thread_that_received_the_acknowledgement() -> None:
    node = Started()
    term = node.lead()
    node.tell("b", AppendReply(term, 0, 0, True, 1))
    answers = node.propose(b"paid")
    node.engine.received("b", encode(AppendReply(term, 0, 1, True, 2)))
    node.engine.handle_received()
    assert [answer.status for answer in answers] == [ProposalStatus.APPLIED]


def test_a_large_frame_is_left_to_the_engines_thread() -> None:
    assert Started().receive(bytes(INLINE_BYTES_MAX)) == 0


@pytest.mark.parametrize(
    "prepare",
    [
        lambda node: setattr(node.engine.core.disk, "sync_us", INLINE_SYNC_US_MAX + 1),
        lambda node: node.engine._stepping.acquire(),
    ],
    ids=["slow disk", "round in progress"],
)
def test_a_small_frame_waits_for_the_engines_thread(prepare: Callable[[Started], object]) -> None:
    node = Started()
    prepare(node)
    assert node.receive() == 0
    node.engine.step()
    assert len(node.said(AppendReply)) == 1


def test_an_error_on_the_receiving_thread_stops_the_node() -> None:
    node, reasons = Started(), list[str]()
    node.engine._on_fatal = reasons.append
    node.disk.cut_at_next_sync = True
    assert [node.receive(), node.receive()] == [0, 0]
    assert reasons == ["PowerCutError: "]
