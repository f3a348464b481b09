"""When this node may stand for election, and which requests for its vote reach pysyncobj's vote rule.

A node first asks whether a majority would vote for it (pre-vote), and a node in contact with a leader votes for nobody
(stickiness). So a node that was cut off or paused neither deposes the leader nor drives up terms. The exception is an
election that the leader itself orders, to hand over.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace

from node.consensus.contract import Clock
from node.consensus.messages import PreVote, PreVoteGrant, RequestVote, Send, Vote
from node.consensus.promises import Promises
from node.consensus.raft_state import RaftState
from node.consensus.seams import ConsensusConfig, RaftLog

PRE_VOTE_RETRY_SHARE = 0.4  # of an election time-out: the first pre-vote may have come a moment too early
LEADER_LOST_SHARE = 0.3  # of an election time-out: a leader that is alive makes contact sooner
CROSSING_S = 0.05  # pre-votes of two nodes that start this close together count as simultaneous


@dataclass(slots=True)
class _PreVoteRound:
    term: int
    started_at: float
    grants: set[str] = field(default_factory=set)


class Elections:
    def __init__(
        self, config: ConsensusConfig, raft: RaftState, log: RaftLog, clock: Clock, send: Send, promises: Promises
    ) -> None:
        self._node_id, self._sticky_s = config.node_id, config.election_timeout_min_s
        self._raft, self._log, self._clock, self._send, self._promises = raft, log, clock, send, promises
        self._leader_contact_at = -math.inf
        self._pre_vote: _PreVoteRound | None = None
        self._handover_term = 0  # the term whose leader ordered this node to stand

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
        self._promises.add(peer, message)

    # Standing

    def is_eligible(self) -> bool:
        """If not, the election deadline passes without effect, and must not wake the engine."""
        return not self._raft.is_leader() and self._raft.is_voter() and not self._raft.is_isolated()

    def campaign(self) -> bool:
        """Start a pre-vote if one is due. True: a majority or the leader agrees that this node stands now."""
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
        """A grant promises nothing, so it needs no sync and may go to several nodes. Of two nodes that ask at once, one
        gives way: otherwise each would vote for itself, and the cluster would wait for another time-out."""
        mine, theirs = (self._log.last_term, self._log.last_index), (request.last_term, request.last_index)
        if not self._raft.is_voter() or self._is_sticky() or theirs < mine:
            return
        if self._crosses_own(request):
            if theirs == mine and peer < self._node_id:
                return
            self._pre_vote = None
        self._send(peer, PreVoteGrant(request.term))

    def on_request_vote(self, peer: str, request: RequestVote) -> None:
        """The term of an ignored request is ignored too, so the leader stays in office."""
        if self._raft.is_voter() and (request.handed_over or not self._is_sticky()):
            self._raft.decide_vote(peer, request)

    def _crosses_own(self, request: PreVote) -> bool:
        own = self._pre_vote
        return own is not None and own.term == request.term and self._clock.monotonic() - own.started_at < CROSSING_S

    def _is_sticky(self) -> bool:
        """This node is in contact with a leader, or leads and is in contact with a majority."""
        now = self._clock.monotonic()
        if self._raft.is_leader():
            return self._raft.majority_replied_since(now - self._sticky_s)
        return now - self._leader_contact_at < self._sticky_s
