"""Implements the leader's role: it accepts and replicates proposals, counts acknowledgements and confirms reads.

The leader also decides when a node that lost its disk may vote again.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from node.consensus.contract import Clock, ProposalStatus, ReadCallback
from node.consensus.election import Handovers
from node.consensus.interfaces import ConsensusConfig, RaftLog, SpaceLevel
from node.consensus.log_sync import DiskHealth
from node.consensus.messages import AppendReply, Promote, Send, SnapshotRequest
from node.consensus.proposals import Proposal, Proposals
from node.consensus.raft_state import RaftState
from node.consensus.replication import LeaderView, Replicator
from node.consensus.snapshots import SnapshotSender

COMMIT_NOTICE_S = 0.01  # how long a new commit index waits for an Append that would carry it anyway


@dataclass(frozen=True, slots=True)
class _WaitingRead:
    read_round: int
    index: int
    callbacks: list[ReadCallback]


class ReadRounds:
    """Implements linearizable reads without writing to the log (Raft's ReadIndex).

    One quorum round confirms, for all waiting reads, that this node is still the leader. A read is served at the commit
    index of its arrival, once a majority has answered a message that was sent after the arrival. It also waits until
    the leader's own no-op entry is applied, because until then the leader does not know what its predecessors
    committed.
    """

    def __init__(self) -> None:
        self.round = 0  # never decreases within a process; replies from older terms are dropped anyway
        self._arrived: list[ReadCallback] = []
        self._in_flight: deque[_WaitingRead] = deque()
        self._proven: deque[_WaitingRead] = deque()

    def request(self, callbacks: list[ReadCallback]) -> None:
        self._arrived.extend(callbacks)

    def are_waiting(self) -> bool:
        return bool(self._arrived or self._in_flight or self._proven)

    def begin(self, index: int) -> bool:
        """Start a quorum round for the new reads, unless one is in flight.

        Return True if the peers must be contacted.
        """
        if not self._arrived or self._in_flight:
            return False
        self.round += 1
        self._in_flight.append(_WaitingRead(self.round, index, self._arrived))
        self._arrived = []
        return True

    def confirm(self, read_round: int) -> None:
        """Record that a majority, including this node, has answered this quorum round in the current term."""
        while self._in_flight and self._in_flight[0].read_round <= read_round:
            self._proven.append(self._in_flight.popleft())

    def release(self, applied_index: int) -> None:
        while self._proven and self._proven[0].index <= applied_index:
            waiting = self._proven.popleft()
            for callback in waiting.callbacks:
                callback(waiting.index)

    def fail(self) -> None:
        """Fail all waiting reads, because this node is not the leader."""
        if not self.are_waiting():
            return
        arrived, self._arrived = self._arrived, []
        waiting = [*self._proven, *self._in_flight]
        self._proven.clear()
        self._in_flight.clear()
        for callback in arrived + [callback for item in waiting for callback in item.callbacks]:
            callback(None)


@dataclass(slots=True)
class Join:
    read_round: int  # the quorum round to which every other node must have replied
    target: int = 0  # the position that the node must reach; 0 until the others have replied


class Joining:
    """Decides, on the leader, when a node that lost its disk may vote again.

    Such a node has forgotten its votes and acknowledgements, so it does not count until it has every entry that may
    have been committed before it joined. The leader first waits for a reply from every other node in this term. That
    proves that the forgotten votes and acknowledgements can no longer elect a leader or commit an entry. The leader
    then appends an entry that the node must receive.
    """

    def __init__(self, raft: RaftState, log: RaftLog, send: Send, replicator: Replicator, reads: ReadRounds) -> None:
        self._raft, self._log, self._send, self._replicator, self._reads = raft, log, send, replicator, reads
        self._joins: dict[str, Join] = {}

    def lead(self) -> None:
        self._joins.clear()

    def non_voter_connected(self, peer: str) -> None:
        """Restart a non-voter's join, because it may have voted, acknowledged and lost its disk again meanwhile."""
        self._joins.pop(peer, None)
        self._replicator.forget(peer)
        self._raft.forget_acknowledgements(peer)

    def on_reply(self, peer: str, noop_index: int, *, voter: bool) -> None:
        if voter:
            self._joins.pop(peer, None)
            return
        if peer not in self._joins:
            self._joins[peer] = Join(self._reads.round + 1)
            self._reads.request([lambda position: None])  # starts that quorum round
        self._promote(peer, noop_index)

    def _promote(self, peer: str, noop_index: int) -> None:
        """Make a non-voter a voter once it has a committed entry that was appended after all other nodes replied."""
        join, raft = self._joins[peer], self._raft
        if join.target:
            if min(self._replicator.peers[peer].match_index, raft.commit_index()) >= join.target:
                self._send(peer, Promote(raft.term(), join.target))
        elif raft.commit_index() >= noop_index and self._is_proven(peer, join):
            join.target = self._log.append(raft.term(), b"")

    def _is_proven(self, peer: str, join: Join) -> bool:
        """Return whether every other node is a voter and has replied since `peer` joined."""
        others = (progress for other, progress in self._replicator.peers.items() if other != peer)
        return all(progress.voter and progress.read_round >= join.read_round for progress in others)


class Leader:
    def __init__(
        self,
        config: ConsensusConfig,
        raft: RaftState,
        log: RaftLog,
        clock: Clock,
        *,
        disk: DiskHealth,
        proposals: Proposals,
        reads: ReadRounds,
        replicator: Replicator,
        joining: Joining,
        handovers: Handovers,
        snapshots: SnapshotSender | None,
    ) -> None:
        self._config, self._raft, self._log, self._clock, self._disk = config, raft, log, clock, disk
        self._proposals, self._reads, self._replicator = proposals, reads, replicator
        self._joining, self._handovers, self._snapshots = joining, handovers, snapshots
        self._noop_index = 0  # the first entry of this node's term
        self.commit_notice_at = 0.0  # when to send the commit index; 0 if that is not needed

    def take_office(self) -> None:
        self._replicator.lead(self._log.last_index)
        self._joining.lead()
        self._noop_index = self._log.append(self._raft.term(), b"")
        self._log.sync()  # the commit rule runs next in this tick, and counts this node's log
        self.heartbeat()

    def leave_office(self) -> None:
        self._proposals.lead_lost(self._clock.monotonic())
        self._reads.fail()

    def is_ready(self) -> bool:
        """Return whether this node leads and has applied all that earlier leaders may have acknowledged."""
        return self._raft.is_leader() and self._raft.applied_index() >= self._noop_index

    def admit(self, proposals: list[Proposal]) -> None:
        if self._handovers.current is not None:
            self._handovers.current.held.extend(proposals)
            return
        if not self.is_ready():
            self._proposals.refuse(proposals, ProposalStatus.REFUSED_NOT_LEADER)
            return
        if self._disk.room is not SpaceLevel.OK:
            self._proposals.refuse(proposals, ProposalStatus.REFUSED_NO_ROOM)
            return
        term = self._raft.term()
        for offset, proposal in enumerate(proposals):
            if self._log.bytes_total >= self._config.log_bytes_max:
                self._proposals.refuse(proposals[offset:], ProposalStatus.REFUSED_QUEUE_FULL)
                return
            self._proposals.appended(proposal, self._log.append(term, proposal.data), term)

    def replicate(self, *, everyone: bool = False) -> None:
        if self._reads.are_waiting() and self._reads.begin(self._read_floor()):
            everyone = True
        self._replicator.replicate(self._view(), everyone=everyone)
        if everyone:
            self._offer_snapshots()
            self._raft.postpone_heartbeat(self._config.heartbeat_s)

    def heartbeat(self) -> None:
        self.replicate(everyone=True)

    def heartbeat_if_idle(self) -> None:
        """Send a heartbeat, unless every peer has recently been sent another Append, which has the same effect."""
        left_s = self._replicator.all_contacted_at() + self._config.heartbeat_s - self._clock.monotonic()
        if left_s > 0:
            self._offer_snapshots()
            self._raft.postpone_heartbeat(left_s)
        else:
            self.heartbeat()

    def catch_up(self) -> None:
        if self._replicator.needs_disk():
            self._replicator.catch_up(self._view())

    def on_append_reply(self, peer: str, reply: AppendReply) -> None:
        raft = self._raft
        raft.follow_term(reply.term)
        if not raft.is_leader():
            return
        self._replicator.on_reply(peer, reply)
        if self._counts(reply):
            raft.count_acknowledgement(peer, self._replicator.peers[peer].match_index)
        else:
            raft.forget_acknowledgements(peer)
        self._joining.on_reply(peer, self._noop_index, voter=reply.voter)

    def on_snapshot_request(self, peer: str, request: SnapshotRequest) -> None:
        if self._raft.is_leader() and self._snapshots is not None:
            self._snapshots.on_request(peer, request, self._clock.monotonic())

    def on_commit(self) -> None:
        """Schedule sending the new commit index to the followers. This is called before committed entries are applied.

        A scheduled notice is postponed if an Append has already carried the previous commit index.
        """
        raft = self._raft
        if raft.is_leader() and (not self.commit_notice_at or self._replicator.all_know(raft.applied_index())):
            self.commit_notice_at = self._clock.monotonic() + COMMIT_NOTICE_S

    def settle(self) -> None:
        """Finish a step after commit and apply: expire proposals, advance a leadership transfer and release reads.

        This runs in every role, because a former leader must still give its callers their outcomes.
        """
        raft, reads, now = self._raft, self._reads, self._clock.monotonic()
        self._proposals.expire(now)
        if ended := self._handovers.advance(now):
            self.admit(ended.held)  # refused if another node leads now, which redirects the clients
            ended.callback(not raft.is_leader())
        if not raft.is_leader():
            self.commit_notice_at = 0.0
            reads.fail()
            return
        self._handovers.start_if_unfit(now)
        self._replicator.settle_safe_index(raft.commit_index())
        if reads.are_waiting():
            self._settle_reads()
        if self.commit_notice_at and now >= self.commit_notice_at:
            self._replicator.send_commit(self._view())
            self.commit_notice_at = 0.0

    def _settle_reads(self) -> None:
        self._reads.confirm(self._replicator.majority_round(self._reads.round))
        self._reads.release(self._raft.applied_index())
        if self._reads.begin(self._read_floor()):
            self.heartbeat()

    def _counts(self, reply: AppendReply) -> bool:
        return reply.voter

    def _read_floor(self) -> int:
        """Return the position that a linearizable read must wait for.

        It includes this term's first entry, because a new leader does not know what its predecessors committed until
        that entry is committed.
        """
        return max(self._raft.commit_index(), self._noop_index)

    def _view(self) -> LeaderView:
        return LeaderView(self._raft.term(), self._raft.commit_index(), self._reads.round)

    def _offer_snapshots(self) -> None:
        now, sender = self._clock.monotonic(), self._snapshots
        for peer, progress in self._replicator.peers.items():
            if sender is None or not progress.connected:
                continue
            if progress.needs_snapshot:
                sender.offer(peer, self._raft.term(), now)
            elif not progress.probing:
                sender.has_caught_up(peer)
