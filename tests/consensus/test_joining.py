"""A node whose disk was lost: it neither votes nor counts until it has everything that may have been committed."""

from __future__ import annotations

import zlib
from dataclasses import replace
from unittest.mock import patch

import pytest

from node.consensus.core import SafeRaft
from node.consensus.interfaces import FatalRaftError
from node.consensus.messages import (
    Append,
    AppendReply,
    Message,
    PreVote,
    PreVoteGrant,
    Promote,
    RequestVote,
    Syncs,
    TimeoutNow,
    Vote,
)
from node.storage.journal.member import (
    BEGAN_KEPT,
    Member,
    MemberRecordError,
    PeerRun,
    ProcessRun,
    decode_member,
    encode_member,
)
from tests.consensus.canaries import CountsNonVoters, KeepsOldProofs, PromotesUnproven, VotesAfterDiskLoss
from tests.consensus.harness import Cluster, PowerCutError, SimDisk
from tests.consensus.test_guards import Alone, entries
from tests.consensus.test_snapshots import fill, left_behind


@pytest.mark.parametrize(("core_class", "lost"), [(SafeRaft, False), (VotesAfterDiskLoss, True)])
def test_lost_disk_does_not_lose_what_was_acknowledged(core_class: type[SafeRaft], lost: bool) -> None:
    """a and b acknowledge, b loses its disk, a is away: b and c together must not go on without the entry."""
    cluster = Cluster(core_class=core_class)
    cluster.elect("a")
    cluster.run(0.3)
    cluster.isolate("c")
    cluster.propose("a", b"paid")
    cluster.run(0.1)
    assert b"paid" in cluster.acknowledged
    cluster.crash("b")
    cluster.wipe("b")
    cluster.crash("a")
    cluster.heal()
    cluster.restart("b")
    cluster.run(5.0)
    assert (cluster.leader() is not None) == lost
    if lost:
        cluster.propose(cluster.leader() or "", b"other")
        cluster.run(0.2)
    cluster.finish()
    assert bool(cluster.violations) == lost


def test_wiped_node_comes_back_as_a_voter() -> None:
    for far in (False, True):
        cluster, away = left_behind() if far else (Cluster(), "c")
        if not far:
            cluster.elect("a")
            fill(cluster, 50)
            cluster.crash("c")
        cluster.wipe(away)
        cluster.restart(away)
        assert not cluster.engines[away].status().voter
        cluster.run(20.0, until=lambda cluster=cluster, away=away: cluster.engines[away].status().voter)
        assert cluster.engines[away].status().voter
        assert bool(cluster.installs[away]) == far
        cluster.finish()
        assert not cluster.violations
        assert cluster.disks[away].stored[-1].voter  # durably
        cluster.crash(away)
        cluster.crash("b")
        cluster.restart(away)
        cluster.run(5.0, until=lambda cluster=cluster: cluster.leader() is not None)
        assert cluster.leader() is not None  # a majority with the node that came back


@pytest.mark.parametrize(("core_class", "counted"), [(SafeRaft, False), (CountsNonVoters, True)])
def test_acknowledgement_of_a_non_voter_does_not_commit(core_class: type[SafeRaft], counted: bool) -> None:
    node = Alone(core_class=core_class)
    term = node.lead()
    node.tell("b", AppendReply(term, 0, 0, True, 1))
    node.tell("c", AppendReply(term, 0, 0, True, 1, voter=False))
    answers = node.propose(b"paid")
    node.tell("c", AppendReply(term, 0, 1, True, 2, voter=False))
    assert bool(answers) == counted
    node.clock.now += 1.3  # and it does not keep the leader in office
    node.tell("c", AppendReply(term, 0, 2, True, 2, voter=False))
    assert (node.engine.status().role == "leader") == counted


def test_read_is_not_proven_by_a_non_voter() -> None:
    node = Alone()
    term = node.lead()
    node.tell("b", AppendReply(term, 0, 0, True, 1))
    answers: list[int | None] = []
    node.engine.read_index(answers.append)
    node.engine.step()
    node.tell("c", AppendReply(term, 1, 1, True, 1, voter=False))
    assert not answers
    node.tell("b", AppendReply(term, 1, 1, True, 1))
    assert answers == [1]


def test_non_voter_asks_for_no_vote_and_gives_none() -> None:
    node = Alone(disk=SimDisk(joins=True))
    node.clock.now += 5.0
    node.engine.step()
    node.tell("b", PreVote(1, 9, 0))
    node.tell("b", RequestVote(7, 9, 6, True))
    node.tell("c", Append(8, 0, 0, 0, 0, 0, entries(8, b"1")))
    node.tell("c", TimeoutNow(8))
    for kind in (PreVote, PreVoteGrant, RequestVote, Vote):
        assert not node.said(kind)
    assert node.said(AppendReply)[-1] == ("c", AppendReply(8, 0, 0, True, 1, voter=False))


@pytest.mark.parametrize(("core_class", "split"), [(SafeRaft, False), (PromotesUnproven, True)])
def test_vote_comes_back_only_by_a_proof(core_class: type[SafeRaft], split: bool) -> None:
    """a believes to lead while b and c have elected one of theirs. The other loses its disk and hears only a: with its
    old promise forgotten, the two would commit against the new leader."""
    cluster = Cluster(core_class=core_class)
    cluster.elect("a")
    cluster.run(0.3)
    cluster.isolate("a")
    cluster.run(1.0, until=lambda: cluster.leader() == "c" or cluster.leader() == "b")
    new = cluster.leader()
    assert new in ("b", "c")
    wiped = "b" if new == "c" else "c"
    cluster.propose(new, b"paid")
    cluster.run(0.1)
    assert b"paid" in cluster.acknowledged
    cluster.crash(wiped)
    cluster.wipe(wiped)
    cluster.cut_links = {(x, y) for x in cluster.ids for y in cluster.ids if new in (x, y)}
    cluster.restart(wiped)
    for number in range(20):
        if "a" in cluster.engines and cluster.engines["a"].status().role == "leader":
            cluster.propose("a", b"against %d" % number)
        cluster.run(0.05)
    if not cluster.violations:  # a split cluster never agrees again
        cluster.finish()
    assert bool(cluster.violations) == split


def test_who_has_forgotten_everything_proves_nothing_for_another() -> None:
    """b and c have both lost their disks: together they may have elected somebody, and neither remembers."""
    node = Alone()
    term = node.lead()
    for peer in "bc":
        node.tell(peer, AppendReply(term, 0, 0, True, 1))
    for peer in "bcbc":
        node.tell(peer, AppendReply(term, node.engine.core.reads.round, 1, True, 1, voter=False))
    assert node.log.last_index == 1  # nothing is proposed that they would have to have
    node.tell("c", AppendReply(term, node.engine.core.reads.round, 1, True, 1))
    node.tell("b", AppendReply(term, node.engine.core.reads.round, 1, True, 1, voter=False))
    assert node.log.last_index == 2


@pytest.mark.parametrize(("core_class", "promoted"), [(SafeRaft, False), (KeepsOldProofs, True)])
def test_a_second_lost_disk_needs_a_proof_of_its_own(core_class: type[SafeRaft], promoted: bool) -> None:
    """c has its vote back, and gives it to a new leader that a does not hear of; then its disk is lost again. What a
    had proven before says nothing about that vote."""
    node = Alone(core_class=core_class)
    term = node.lead()

    def answer(peer: str, *, voter: bool) -> None:
        view = node.said(Append)[-1][1]
        node.tell(peer, AppendReply(term, view.read_round, view.prev_index, True, node.log.last_index, voter=voter))

    node.engine.introduced("c", PeerRun(ProcessRun(0, 1), 7), voter=False)
    for _ in range(4):
        node.clock.now += 0.1
        node.engine.step()
        answer("b", voter=True)
        answer("c", voter=False)
    assert node.said(Promote)
    before = len(node.said(Promote))
    node.engine.introduced("c", PeerRun(ProcessRun(0, 1), 8), voter=False)
    answer("c", voter=False)
    node.clock.now += 0.1
    node.engine.step()
    answer("c", voter=False)
    assert (len(node.said(Promote)) > before) == promoted  # b has not answered since
    for _ in range(4):
        node.clock.now += 0.1
        node.engine.step()
        answer("b", voter=True)
        answer("c", voter=False)
    assert len(node.said(Promote)) > before


def test_two_lost_disks_of_three_stop_the_cluster() -> None:
    cluster = Cluster()
    cluster.elect("a")
    fill(cluster, 20)
    for node in "bc":
        cluster.crash(node)
        cluster.wipe(node)
        cluster.restart(node)
    cluster.run(10.0)
    assert cluster.leader() is None
    assert not any(cluster.engines[node].status().voter for node in "bc")


def test_only_the_leader_promotes_and_only_who_has_the_entry() -> None:
    node = Alone(disk=SimDisk(joins=True))
    node.tell("b", Append(1, 0, 0, 0, 0, 0, entries(1, b"1")))
    node.tell("c", Promote(1, 1))
    node.tell("b", Promote(1, 2))
    assert not node.engine.status().voter
    node.tell("b", Promote(1, 1))
    assert node.engine.status().voter
    assert node.disk.stored[-1].voter


# Lives


def test_later_lives_are_greater() -> None:
    first = Member().started(0)
    again = first.started(1)
    promoted = Member(voter=False).started(0).promoted(5)
    assert first.life < again.life < promoted.life < promoted.started(1).life
    assert promoted.voter


@pytest.mark.parametrize(
    ("seen", "outdated"),
    [
        (PeerRun(ProcessRun(0, 5), 111), False),  # the same process again
        (PeerRun(ProcessRun(0, 5), 222), True),  # another process in the same life: one of the two is from a copy
        (PeerRun(ProcessRun(0, 4), 222), True),
        (PeerRun(ProcessRun(0, 6), 222, 40, ((6, 40),)), False),
        (PeerRun(ProcessRun(0, 6), 222, 41, ((4, 9), (5, 30), (6, 41))), False),
        (
            PeerRun(ProcessRun(0, 6), 222, 39, ((5, 30), (6, 39))),
            True,
        ),  # a copy that was made while the life before was running
        (
            PeerRun(ProcessRun(0, 8), 222, 41, ((5, 30), (6, 39), (7, 40), (8, 41))),
            True,
        ),  # and started more than once since
        (PeerRun(ProcessRun(0, 8), 222, 60, ((5, 30), (6, 40), (7, 50), (8, 60))), False),
        (PeerRun(ProcessRun(0, 99), 222, 39, ((98, 38), (99, 39))), True),  # so often that the first start is forgotten
        (PeerRun(ProcessRun(0, 5), 111, 30), False),  # what its process found when it began
        (PeerRun(ProcessRun(9, 1), 222, 3, ((1, 3),)), False),  # another disk counts anew
    ],
)
def test_earlier_life_is_outdated(seen: PeerRun, outdated: bool) -> None:
    member = Member().with_peer("b", PeerRun(ProcessRun(0, 5), 111, 30)).with_syncs("b", ProcessRun(0, 5), 40)
    assert member.is_outdated("b", seen) == outdated
    assert not member.is_outdated("c", seen)


def test_non_voter_without_a_leader_sleeps_between_rounds() -> None:
    node = Alone(disk=SimDisk(joins=True))
    node.clock.now += 2.0  # past its election deadline
    node.engine.step()
    assert not node.engine.status().voter
    assert node.engine.wait_s() > 0


class TellsBeforeItHasSynced(SafeRaft):
    def _receive(self, peer: str, message: Message) -> None:
        super()._receive(peer, message)
        *peers, (node, since, starts, syncs) = self.sync_counts._counts()
        early = (*peers, (node, since, starts, syncs + self.sync_counts._log.dirty))
        with patch.object(self.sync_counts, "_counts", lambda: early):
            self.sync_counts.broadcast_if_due(self.raft.term())


@pytest.mark.parametrize(("core_class", "told"), [(SafeRaft, False), (TellsBeforeItHasSynced, True)])
def test_a_sync_that_does_not_return_is_told_to_nobody(core_class: type[SafeRaft], told: bool) -> None:
    node = Alone(core_class=core_class)
    node.clock.now += 1.0
    node.disk.cut_at_next_sync = True
    with pytest.raises(PowerCutError):
        node.tell("b", Append(1, 0, 0, 0, 0, 0, entries(1, b"1")))
    counts = [message.counts for _, message in node.said(Syncs) if isinstance(message, Syncs)]
    assert (("a", 0, 1, node.log.syncs + 1) in [count for each in counts for count in each]) == told


def test_peers_remember_how_many_syncs_have_returned() -> None:
    """Of a peer itself and of what it says of the third node; durable with the next sync that happens anyway."""
    node = Alone()
    for peer in "bc":
        node.engine.introduced(peer, PeerRun(ProcessRun(0, 4), 7, 10), voter=True)
    node.engine.step()
    syncs = node.log.syncs
    node.tell("b", Syncs(0, (("a", 0, 1, 999), ("b", 0, 4, 12), ("c", 0, 4, 11), ("x", 0, 1, 1))))
    assert {peer: seen.syncs for peer, seen in node.log.member.peers.items()} == {"b": 12, "c": 11}
    assert node.log.syncs == syncs
    node.tell("b", Append(1, 0, 0, 0, 0, 0, entries(1, b"1")))
    assert node.disk.stored[-1].peers["c"].syncs == 11
    node.clock.now += 1.0
    node.engine.step()
    told = [message for peer, message in node.said(Syncs) if peer == "c"][-1]
    assert told == Syncs(1, (("b", 0, 4, 12), ("c", 0, 4, 11), ("a", 0, 1, node.log.syncs)))
    for found, refused in ((10, True), (11, False)):
        assert (
            bool(node.engine.introduced("c", PeerRun(ProcessRun(0, 5), 8, found, ((5, found),)), voter=True)) == refused
        )


def test_syncs_are_told_again_to_whoever_connects_and_else_only_once() -> None:
    node = Alone()
    node.clock.now += 1.0
    node.engine.step()
    before = len(node.said(Syncs))
    node.clock.now += 0.1
    node.engine.step()
    assert len(node.said(Syncs)) == before
    node.engine.connected("b")
    node.engine.step()
    assert len(node.said(Syncs)) == before + 2


def test_syncs_are_counted_for_the_life_that_was_met() -> None:
    """Of a later one others may have heard before: what it has synced since must not be held against itself."""
    member = Member().with_peer("b", PeerRun(ProcessRun(0, 5), 111, 30))
    for life in (ProcessRun(0, 6), ProcessRun(0, 4), ProcessRun(9, 5)):
        assert member.with_syncs("b", life, 99) is member
    assert member.with_syncs("c", ProcessRun(0, 5), 99) is member
    assert member.with_syncs("b", ProcessRun(0, 5), 30) is member
    known = member.with_syncs("b", ProcessRun(0, 5), 31)
    assert known.peers["b"].syncs == 31
    assert known.with_peer("b", PeerRun(ProcessRun(0, 5), 111, 30)).peers["b"].syncs == 31  # it connects again
    assert known.with_peer("b", PeerRun(ProcessRun(8, 6), 222, 2)).peers["b"].syncs == 2  # with another disk


def test_record_of_peers_without_syncs_is_read() -> None:
    """And without what the starts found."""
    text = b'[true, 0, 3, {"b": [0, 2, 77]}]'
    member = decode_member(zlib.crc32(text).to_bytes(4, "little") + text)
    assert member.peers == {"b": PeerRun(ProcessRun(0, 2), 77)}
    assert not member.is_outdated("b", PeerRun(ProcessRun(0, 3), 78, 5, ((3, 5),)))
    again = replace(member.started(9), cluster=("a", "b"))
    assert again.began == ((4, 9),)
    assert decode_member(encode_member(again)) == again


@pytest.mark.parametrize("peers", ["", "b", "bd", "bcde"])
def test_members_never_change(peers: str) -> None:
    """A node that is told of other members would count majorities that the others do not."""
    disk = Alone("bc").disk
    assert Alone("bc", disk=disk).log.member.cluster == ("a", "b", "c")
    with pytest.raises(FatalRaftError, match="the members of this cluster are a, b, c, and cannot be changed"):
        Alone(peers, disk=disk)


def test_what_the_last_starts_found_is_kept() -> None:
    member = Member()
    for start in range(1, BEGAN_KEPT + 3):
        member = member.started(10 * start)
    assert len(member.began) == BEGAN_KEPT
    assert member.began[-1] == (BEGAN_KEPT + 2, 10 * (BEGAN_KEPT + 2))
    assert member.began[0] == (3, 30)


def test_member_record_comes_back_and_every_flipped_bit_is_found() -> None:
    member = Member(False, ProcessRun(7, 3)).with_peer("b", PeerRun(ProcessRun(1, 2), 2**64 - 1, 12))
    value = encode_member(member)
    assert decode_member(value) == member
    for bit in range(len(value) * 8):
        damaged = bytearray(value)
        damaged[bit // 8] ^= 1 << bit % 8
        with pytest.raises(MemberRecordError):
            decode_member(bytes(damaged))


def test_who_joins_a_restored_cluster_forgets_the_disks_of_before() -> None:
    """By that memory the restored ones, whose lives are counted anew, would be outdated."""
    node = Alone()
    node.engine.introduced("b", PeerRun(ProcessRun(0, 4), 7, 10), voter=True)
    node.engine.step()
    restored = PeerRun(ProcessRun(0, 1), 8, 3, ((0, 3),))
    assert node.engine.introduced("b", restored, voter=True)
    node.engine.restored_since()
    node.engine.step()
    assert not node.engine.introduced("b", restored, voter=True)


@pytest.mark.parametrize(("first", "late"), [("ab", "c"), ("abc", "de")])
def test_empty_nodes_wait_until_they_are_begun_and_late_ones_still_get_their_votes(first: str, late: str) -> None:
    cluster = Cluster(first + late)
    for node in cluster.ids:
        cluster.crash(node)
        cluster.wipe(node)
        cluster.restart(node)
    cluster.run(2.0)
    assert {engine.status().term for engine in cluster.engines.values()} == {0}
    for nodes in (first, late):
        for node in nodes:
            cluster.engines[node].begin()
        cluster.run(2.0)
        cluster.propose(cluster.leader() or "", nodes.encode())
        cluster.run(0.3)
    assert set(cluster.acknowledged) == {first.encode(), late.encode()}
    assert all(disk.stored[-1].voter for disk in cluster.disks.values())
    assert not cluster.violations
