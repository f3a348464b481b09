"""Defines `SafeRaft`, which keeps pysyncobj's roles, elections, vote rule and commit rule, and replaces the rest.

As shipped, the replaced parts could lose acknowledged entries. This module connects the new parts and drives them;
docs/internals/consensus.md lists them.

One step receives messages, appends proposals, sends them to the peers and syncs the log. Only after the sync does it
send votes and acknowledgements, and let pysyncobj's tick count this node's own log.

A step that only appends entries is a short step: it ends once they are synced, and sent or acknowledged. On the leader,
such a step cannot commit anything. A follower applies entries faster in groups than one by one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import NamedTuple

from node.consensus.clocks import Clocks
from node.consensus.contract import Clock, ReadCallback, StateMachine
from node.consensus.election import Elections, Handovers
from node.consensus.follower import Follower
from node.consensus.interfaces import ConsensusConfig, RaftLog, Randomness, Snapshots
from node.consensus.leader import Joining, Leader, ReadRounds
from node.consensus.log_sync import DeferredAcks, DiskHealth, SyncCounts
from node.consensus.messages import (
    Append,
    AppendReply,
    Message,
    PreVote,
    PreVoteGrant,
    Promote,
    RequestVote,
    Send,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotRequest,
    StateHash,
    Syncs,
    TermHint,
    TimeoutNow,
    Vote,
    WallClock,
)
from node.consensus.proposals import Applier, Proposal, Proposals
from node.consensus.raft_state import Hooks, RaftState, check_disks, check_members
from node.consensus.replication import Replicator
from node.consensus.snapshots import Compactor, SnapshotReceiver, SnapshotSender
from node.consensus.state_comparison import KeptHash, StateComparison

SHORT_ROUNDS_S_MAX = 0.02  # after a full step; the longest that a follower delays applying an entry


class Parts(NamedTuple):
    """The component classes of `SafeRaft`. A test can replace one to observe it or to remove a safety check."""

    raft: type[RaftState] = RaftState
    disk: type[DiskHealth] = DiskHealth
    acks: type[DeferredAcks] = DeferredAcks
    elections: type[Elections] = Elections
    joining: type[Joining] = Joining
    handovers: type[Handovers] = Handovers
    leader: type[Leader] = Leader
    compactor: type[Compactor] = Compactor


class SafeRaft:
    parts = Parts()

    def __init__(
        self,
        config: ConsensusConfig,
        log: RaftLog,
        send: Send,
        clock: Clock,
        randomness: Randomness,
        state_machine: StateMachine,
        snapshots: Snapshots | None,
        state_hash: KeptHash,
        on_promoted: Callable[[], None],
    ) -> None:
        check_disks(log, state_machine)
        check_members(config, log)
        parts, self._clock = self.parts, clock
        self._short_until = 0.0
        self._was_short = self._is_unfinished = False  # these describe the last step
        self.raft = raft = parts.raft(config, log, clock, randomness, state_machine.applied_position)
        self.disk = parts.disk()
        self.acks = parts.acks(log, clock, send, self.disk)
        self.elections = parts.elections(config, raft, log, clock, send, self.acks)
        self.proposals = Proposals(config.unknown_after_s)
        self.reads = ReadRounds()
        self.replicator = Replicator(config, log, clock, send)
        self.joining = parts.joining(raft, log, send, self.replicator, self.reads)
        self.handovers = parts.handovers(raft, log, clock, send, self.replicator, self.disk)
        sender = SnapshotSender(config, log, state_machine, snapshots, send) if snapshots is not None else None
        self.snapshot_receiver = SnapshotReceiver(config, snapshots, send) if snapshots is not None else None
        self.leader = parts.leader(
            config, raft, log, clock,
            disk=self.disk, proposals=self.proposals, reads=self.reads, replicator=self.replicator,
            joining=self.joining, handovers=self.handovers, snapshots=sender,
        )  # fmt: skip
        self.follower = Follower(
            raft, log, clock,
            disk=self.disk, acks=self.acks, elections=self.elections, snapshots=self.snapshot_receiver,
            on_safe_index=self.replicator.advance_safe_index, on_promoted=on_promoted,
        )  # fmt: skip
        self.applier = Applier(config, raft, log, clock, state_machine, self.proposals, self.leader.on_commit)
        self.compactor = parts.compactor(config, raft, log, clock, state_machine, self.replicator, sender)
        self.sync_counts = SyncCounts(config, log, clock, send)
        self.clocks = Clocks(clock, raft.peers, send)
        self.states = StateComparison(config, clock, send, state_hash)
        raft.hooks = Hooks(
            send=self.elections.send_after_sync,
            lead_won=self.leader.take_office,
            lead_lost=self.leader.leave_office,
            heartbeat=self.leader.heartbeat_if_idle,
            apply=self.applier.apply_committed,
            compact=self.compactor.compact_if_due,
        )

    def step(
        self,
        messages: Sequence[tuple[str, Message]],
        proposals: list[Proposal],
        reads: list[ReadCallback],
        *,
        is_receiver: bool = False,
    ) -> bool:
        """Run one step of the Raft loop. Return True for a full step, and False if it ended after the sync.

        `is_receiver` means that the calling thread is the one that receives frames. A follower never applies entries on
        that thread: applying can wait for a checkpoint, and missed heartbeats would start an election.
        """
        raft, leader = self.raft, self.leader
        raft.bind_thread()
        only_appends = not reads and self._only_appends(messages, proposals)
        for peer, message in messages:
            self._receive(peer, message)
        if proposals:
            leader.admit(proposals)
        if reads:
            self.reads.request(reads)
        if raft.is_leader():
            leader.replicate()
        self.acks.flush(raft.term())
        self._was_short = only_appends and self._clock.monotonic() < self._short_until
        self._is_unfinished = is_receiver and not self._was_short and not raft.is_leader()
        if self._was_short or self._is_unfinished:
            return False
        raft.tick(may_campaign=self.elections.campaign())  # elects, commits, and calls the hooks
        term = raft.term()
        self.acks.flush(term)
        leader.settle()
        self.sync_counts.broadcast_if_due(term)
        self.clocks.broadcast_if_due(term)
        self.states.broadcast_if_due(term, raft.applied_index())
        if raft.is_leader():
            leader.catch_up()
        is_settled = raft.peers and raft.leader_id() and self.applier.backlog() <= 0
        self._short_until = self._clock.monotonic() + SHORT_ROUNDS_S_MAX if is_settled else 0.0
        return True

    def _only_appends(self, messages: Sequence[tuple[str, Message]], proposals: list[Proposal]) -> bool:
        """Return whether this step only appends entries.

        On a follower, the message must contain an uncommitted entry, because then another Append is certain to follow.
        """
        if self.raft.is_leader():
            return bool(proposals) and not messages
        if len(messages) != 1:
            return False
        _, message = messages[0]
        return (
            isinstance(message, Append)
            and message.term == self.raft.term()
            and bool(message.entries)
            and message.prev_index + len(message.entries) > message.commit_index
        )

    def next_deadline(self) -> float:
        """Return the monotonic time at which the next step is due if nothing arrives."""
        raft = self.raft
        if self._is_unfinished or (not self._was_short and self.applier.backlog() > 0):
            return 0.0
        if raft.is_leader():
            due = min(self.replicator.next_send_at(), raft.heartbeat_deadline())
        else:
            due = raft.election_deadline() if self.elections.is_eligible() else math.inf
        if self.handovers.current is not None:
            due = min(due, self.handovers.current.deadline)
        return min(due, self.leader.commit_notice_at or math.inf, self.proposals.deadline or math.inf)

    def connected(self, peer: str) -> None:
        self.raft.bind_thread()
        self._short_until = 0.0
        self.elections.connected(peer)
        self.clocks.send_to(peer, self.raft.term())  # the peer needs this reading before it can be elected
        self.replicator.connected(peer)
        self.states.connected(peer)
        self.sync_counts.connected()

    def disconnected(self, peer: str) -> None:
        self.raft.bind_thread()
        self._short_until = 0.0
        self.elections.disconnected(peer)
        self.replicator.disconnected(peer)

    def _receive(self, peer: str, message: Message) -> None:
        if isinstance(message, (Append, AppendReply)) and message.syncs:
            self.sync_counts.on_syncs(message.syncs)
        if isinstance(message, Syncs):  # these three messages are valid in any term
            self.sync_counts.on_syncs(message)
        elif isinstance(message, WallClock):
            self.clocks.on_wall_clock(peer, message.time_ns)
        elif isinstance(message, StateHash):
            self.states.on_state_hash(peer, message, self.raft.term())
        elif not self._is_stale(message):
            self._dispatch(peer, message)
        elif isinstance(message, Append | RequestVote | PreVote):
            self.acks.add(peer, TermHint(self.raft.term()))

    def _is_stale(self, message: Message) -> bool:
        """Return whether a message is from an older term and must be ignored.

        A pre-vote carries its sender's next term.
        """
        term = self.raft.term()
        return message.term <= term if isinstance(message, PreVote) else message.term < term

    def _dispatch(self, peer: str, message: Message) -> None:
        match message:
            case Append():
                self.follower.on_append(peer, message)
            case AppendReply():
                self.leader.on_append_reply(peer, message)
            case PreVote():
                self.elections.on_pre_vote(peer, message)
            case PreVoteGrant(term):
                self.elections.on_pre_vote_grant(peer, term)
            case TimeoutNow(term):
                self.elections.on_timeout_now(peer, term)
            case RequestVote():
                self.elections.on_request_vote(peer, message)
            case Vote(term):
                self.raft.count_vote(peer, term)
            case TermHint(term):
                self.raft.follow_term(term)
            case Promote(_, position):
                self.follower.on_promote(peer, position)
            case SnapshotOffer():
                self.follower.on_snapshot_offer(peer, message)
            case SnapshotRequest():
                self.leader.on_snapshot_request(peer, message)
            case SnapshotChunk():
                self.follower.on_snapshot_chunk(message)
