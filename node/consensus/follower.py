"""Handles a leader's messages on a follower: log entries, snapshots and promotion to voter."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from node.consensus.contract import Clock
from node.consensus.election import Elections
from node.consensus.interfaces import FatalRaftError, InstallSnapshotNow, RaftLog, SpaceLevel
from node.consensus.log_sync import DeferredAcks, DiskHealth
from node.consensus.messages import Append, AppendReply, SnapshotChunk, SnapshotOffer
from node.consensus.raft_state import RaftState
from node.consensus.snapshots import SnapshotReceiver


def first_new(log: RaftLog, first: int, entries: Sequence[tuple[int, bytes]]) -> int:
    """Return how many of the entries the log already has.

    Only an entry that differs may cause truncation. A late or repeated message that is shorter than the log must not
    remove entries that have been acknowledged since.
    """
    for offset, (term, _) in enumerate(entries):
        if log.term_at(first + offset) != term:
            return offset
    return len(entries)


def verified_commit(commit_index: int, match_index: int, last_index: int) -> int:
    """Return the leader's commit index, capped at the last entry that this message verified.

    The rest of this node's log may be from an older term, so `last_index` is deliberately ignored.
    """
    return min(commit_index, match_index)


def append_entries(log: RaftLog, message: Append, commit_index: int) -> tuple[bool, int]:
    """Append the message's entries, truncating only on a conflict. Return `success` and `match_index` for the reply."""
    prev_index, prev_term, entries = message.prev_index, message.prev_term, message.entries
    match_index = prev_index + len(entries)
    if prev_index < log.base_index:  # entries up to the base are committed, so they match
        entries = entries[log.base_index - prev_index :]
        prev_index, prev_term = log.base_index, log.term_at(log.base_index) or 0
    if log.term_at(prev_index) != prev_term:
        return False, _hint(log, prev_index, commit_index)
    known = first_new(log, prev_index + 1, entries)
    entries = entries[known:]
    first = prev_index + 1 + known
    if entries and first <= log.last_index:
        if first <= commit_index:
            raise FatalRaftError(
                f"the leader of term {message.term} sent an entry that conflicts with committed entry {first}"
            )
        log.truncate(first)
    for term, data in entries:
        log.append(term, data)
    return True, match_index


def _hint(log: RaftLog, prev_index: int, commit_index: int) -> int:
    """Return the index at which the leader should next look for a match, so that it needs few round trips.

    That is the end of this log, or the index before the whole conflicting term. It is never below the commit index,
    because the leader certainly has those entries.
    """
    if prev_index > log.last_index:
        return log.last_index
    return max(commit_index, log.first_index_of_term(prev_index) - 1)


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
        self._replied = (0, 0, False, 0, 0)  # the last reply's term, read round, success, match index and room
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
        # A notice that only advances the commit index needs no reply. A lost reply is repeated at a heartbeat.
        replied, self._replied = self._replied, (message.term, message.read_round, success, match_index, reply.room)
        is_notice = success and not message.entries and raft.commit_index() < message.commit_index <= match_index
        if not (is_notice and replied == self._replied):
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
