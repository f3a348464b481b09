"""Changes the leader: by an election, or by a handover that leaves no gap that clients would notice.

`Elections` decides when this node starts an election, and which vote requests reach pysyncobj's vote rule.

A node first asks whether a majority would vote for it (pre-vote), and a node that is in contact with a leader votes for
nobody (leader stickiness). A node that was partitioned or paused therefore neither deposes the leader nor drives up the
term. The exception is an election that the leader orders to transfer leadership.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from node.consensus.contract import Clock
from node.consensus.interfaces import ConsensusConfig, RaftLog, SpaceLevel
from node.consensus.log_sync import DeferredAcks, DiskHealth
from node.consensus.messages import PreVote, PreVoteGrant, RequestVote, Send, TimeoutNow, Vote
from node.consensus.proposals import Proposal
from node.consensus.raft_state import RaftState
from node.consensus.replication import Replicator

PRE_VOTE_RETRY_SHARE = 0.4  # a fraction of the election time-out; the first pre-vote may have been just too early
LEADER_LOST_SHARE = 0.3  # a fraction of the election time-out; a live leader reconnects sooner
CROSSING_S = 0.05  # pre-votes of two nodes that start this close together count as simultaneous

HANDOVER_S_MAX = 0.5
SLOW_SYNC_US = 100_000  # a leader hands over if its syncs take longer, and SLOWER_FACTOR times as long as a peer's
SLOWER_FACTOR = 5
UNFIT_RETRY_S = 5.0

HandoverCallback = Callable[[bool], None]


@dataclass(slots=True)
class _PreVoteRound:
    term: int
    started_at: float
    grants: set[str] = field(default_factory=set)


class Elections:
    def __init__(
        self, config: ConsensusConfig, raft: RaftState, log: RaftLog, clock: Clock, send: Send, acks: DeferredAcks
    ) -> None:
        self._node_id, self._sticky_s = config.node_id, config.election_timeout_min_s
        self._raft, self._log, self._clock, self._send, self._acks = raft, log, clock, send, acks
        self._leader_contact_at = -math.inf
        self._pre_vote: _PreVoteRound | None = None
        self._handover_term = 0  # the term whose leader ordered this node to start an election

    def connected(self, peer: str) -> None:
        if self._raft.is_isolated():  # give a leader time to make contact
            self._raft.postpone_election()
        self._raft.connected(peer)

    def disconnected(self, peer: str) -> None:
        self._raft.disconnected(peer)
        if peer == self._raft.leader_id():
            self._leader_contact_at = -math.inf
            self._raft.postpone_election(LEADER_LOST_SHARE)

    def on_leader_contact(self, term: int) -> None:
        if not self._is_successor(term):
            self._raft.postpone_election()
        self._leader_contact_at = self._clock.monotonic()
        self._pre_vote = None

    def send_after_sync(self, peer: str, message: RequestVote | Vote) -> None:
        if isinstance(message, RequestVote):
            message = replace(message, handed_over=self._is_successor(message.term - 1))
        self._acks.add(peer, message)

    # Starting an election

    def is_eligible(self) -> bool:
        """Return whether this node may start an election. If not, the election deadline must not wake the engine."""
        return not self._raft.is_leader() and self._raft.is_voter() and not self._raft.is_isolated()

    def campaign(self) -> bool:
        """Start a pre-vote if one is due. Return True if a majority or the leader agrees to a real election now."""
        raft = self._raft
        if not self.is_eligible():
            return False
        term = raft.term()
        if self._is_successor(term) or self._has_won_pre_vote(term + 1):
            return True
        if self._clock.monotonic() <= raft.election_deadline():
            return False
        raft.postpone_election(PRE_VOTE_RETRY_SHARE)
        raft.forget_leader()
        self._pre_vote = _PreVoteRound(term + 1, self._clock.monotonic())
        for peer in raft.peers:
            self._send(peer, PreVote(term + 1, self._log.last_index, self._log.last_term))
        return self._has_won_pre_vote(term + 1)  # a cluster of one

    def on_pre_vote_grant(self, peer: str, term: int) -> None:
        if self._pre_vote is not None and self._pre_vote.term == term:
            self._pre_vote.grants.add(peer)

    def on_timeout_now(self, peer: str, term: int) -> None:
        if term == self._raft.term() and peer == self._raft.leader_id():
            self._handover_term = term

    def _has_won_pre_vote(self, term: int) -> bool:
        own = self._pre_vote
        return own is not None and own.term == term and len(own.grants) + 1 >= self._raft.majority

    def _is_successor(self, term: int) -> bool:
        return self._handover_term == term > 0

    # Voting

    def on_pre_vote(self, peer: str, request: PreVote) -> None:
        """Grant or ignore a pre-vote request.

        A grant is not binding, so it needs no sync and may go to several nodes. If two nodes ask at the same time, one
        gives way. Otherwise each would vote for itself, and the cluster would wait for another time-out.
        """
        mine, theirs = (self._log.last_term, self._log.last_index), (request.last_term, request.last_index)
        if not self._raft.is_voter() or self._is_sticky() or theirs < mine:
            return
        if self._crosses_own(request):
            if theirs == mine and peer < self._node_id:
                return
            self._pre_vote = None
        self._send(peer, PreVoteGrant(request.term))

    def on_request_vote(self, peer: str, request: RequestVote) -> None:
        """Pass a vote request to the vote rule, or ignore it and its term, so that the leader is not deposed."""
        if self._raft.is_voter() and (request.handed_over or not self._is_sticky()):
            self._raft.decide_vote(peer, request)

    def _crosses_own(self, request: PreVote) -> bool:
        own = self._pre_vote
        return own is not None and own.term == request.term and self._clock.monotonic() - own.started_at < CROSSING_S

    def _is_sticky(self) -> bool:
        """Return whether this node is in contact with a leader, or is the leader and in contact with a majority."""
        now = self._clock.monotonic()
        if self._raft.is_leader():
            return self._raft.majority_replied_since(now - self._sticky_s)
        return now - self._leader_contact_at < self._sticky_s


@dataclass(slots=True)
class Handover:
    target: str
    deadline: float
    callback: HandoverCallback
    timeout_now_sent: bool = False
    held: list[Proposal] = field(default_factory=list)


class Handovers:
    """Transfers leadership to another node without a gap that clients would notice.

    Proposals made during the transfer are held instead of refused. The target needs a few milliseconds to receive the
    last entries and win the election, and the clients are then redirected to it. If it does not take over in time, this
    node remains the leader.
    """

    def __init__(
        self, raft: RaftState, log: RaftLog, clock: Clock, send: Send, replicator: Replicator, disk: DiskHealth
    ) -> None:
        self._raft, self._log, self._clock, self._send = raft, log, clock, send
        self._replicator, self._disk = replicator, disk
        self._retry_at = 0.0
        self.current: Handover | None = None

    def start(self, target: str, callback: HandoverCallback) -> None:
        """Start transferring leadership to `target`, or to the peer with the longest log if it is "".

        The callback receives True once this node is no longer the leader, and False if the transfer fails.
        """
        target = self._replicator.successor(target) if self._raft.is_leader() and self.current is None else ""
        if not target:
            callback(False)
            return
        self.current = Handover(target, self._clock.monotonic() + HANDOVER_S_MAX, callback)

    def start_if_unfit(self, now: float) -> None:
        """Start a leadership transfer if this node's disk is nearly full, or far slower than another node's."""
        if self.current is not None or now < self._retry_at:
            return
        sync_us = self._disk.sync_us
        is_slow = sync_us > SLOW_SYNC_US and self._replicator.fastest_sync_us() * SLOWER_FACTOR < sync_us
        if self._disk.room is not SpaceLevel.OK or is_slow:
            self._retry_at = now + UNFIT_RETRY_S
            self.start(self._replicator.fastest() if is_slow else "", lambda done: None)

    def advance(self, now: float) -> Handover | None:
        """Advance the transfer, and return it once it has succeeded or timed out.

        The caller must then handle its held proposals and its callback.
        """
        handover, raft = self.current, self._raft
        if handover is None:
            return None
        if raft.is_leader() and not handover.timeout_now_sent and self._has_whole_log(handover.target):
            handover.timeout_now_sent = self._send(handover.target, TimeoutNow(raft.term()))
        if now >= handover.deadline or (not raft.is_leader() and raft.leader_id()):
            self.current = None
            return handover
        return None

    def _has_whole_log(self, peer: str) -> bool:
        return self._replicator.peers[peer].match_index == self._log.last_index
