"""Handles a leader's messages on a follower: log entries, snapshots and promotion to voter."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace

from node.consensus.appending import append_entries, verified_commit
from node.consensus.contract import Clock
from node.consensus.deferred_acks import DeferredAcks
from node.consensus.disk_health import DiskHealth
from node.consensus.election import Elections
from node.consensus.interfaces import FatalRaftError, InstallSnapshotNow, RaftLog, SpaceLevel
from node.consensus.messages import Append, AppendReply, SnapshotChunk, SnapshotOffer
from node.consensus.raft_state import RaftState
from node.consensus.snapshots import SnapshotReceiver


class Follower:
    def __init__(
        self,
        raft: RaftState,
        log: RaftLog,
        clock: Clock,
        *,
        disk: DiskHealth,
        acks: DeferredAcks,
        elections: Elections,
        snapshots: SnapshotReceiver | None,
        on_safe_index: Callable[[int], None],
        on_promoted: Callable[[], None],
    ) -> None:
        self._raft, self._log, self._clock = raft, log, clock
        self._disk, self._acks, self._elections, self._snapshots = disk, acks, elections, snapshots
        self._on_safe_index, self._on_promoted = on_safe_index, on_promoted
        self._current_at = -math.inf
        self._leader_commit = (0, -math.inf)  # the leader's commit index in its newest Append, and when that arrived

    def current_at(self) -> float:
        """Return the arrival time of the newest Append whose commit index this node has applied."""
        commit_index, arrived_at = self._leader_commit
        if self._raft.applied_index() >= commit_index:
            self._current_at = arrived_at
        return self._current_at

    def on_append(self, peer: str, message: Append) -> None:
        raft = self._raft
        self._follow(peer, message.term)
        if self._disk.room is SpaceLevel.FULL:
            message = replace(message, entries=[])
        success, match_index = append_entries(self._log, message, raft.commit_index())
        reply = AppendReply(
            message.term, message.read_round, message.prev_index, success, match_index,
            raft.is_voter(), int(self._disk.room), self._disk.sync_us,
        )  # fmt: skip
        self._acks.add(peer, reply)
        if success and self._log.term_at(message.commit_index) == message.term:
            # Until a new leader has committed an entry of its own term, its commit index may be out of date.
            self._leader_commit = (message.commit_index, self._clock.monotonic())
        if success:
            raft.advance_commit(verified_commit(message.commit_index, match_index, self._log.last_index))
            self._on_safe_index(min(message.safe_index, raft.commit_index()))

    def on_promote(self, peer: str, position: int) -> None:
        if peer == self._raft.leader_id() and not self._raft.is_voter() and self._log.last_index >= position:
            self._take_vote(position)

    def begin(self) -> None:
        if not self._raft.is_voter():
            self._take_vote(0)

    def _take_vote(self, position: int) -> None:
        self._log.set_member(self._log.member.promoted(position))
        self._acks.flush(self._raft.term())
        self._on_promoted()

    def on_snapshot_offer(self, peer: str, offer: SnapshotOffer) -> None:
        self._follow(peer, offer.term)
        wanted = offer.position > self._raft.applied_index() and self._disk.room is SpaceLevel.OK
        if self._snapshots is not None and wanted and self._snapshots.on_offer(peer, offer, self._clock.monotonic()):
            raise InstallSnapshotNow

    def on_snapshot_chunk(self, chunk: SnapshotChunk) -> None:
        if self._snapshots is not None and self._snapshots.on_chunk(chunk, self._clock.monotonic()):
            raise InstallSnapshotNow

    def _follow(self, peer: str, term: int) -> None:
        if self._raft.is_leader() and term == self._raft.term():
            raise FatalRaftError(f"two leaders in one term: both {peer} and this node lead term {term}")
        self._raft.follow(peer, term)
        self._elections.on_leader_contact(term)
