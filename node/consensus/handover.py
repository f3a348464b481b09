"""Transfers leadership to another node without a gap that clients would notice.

Proposals made during the transfer are held instead of refused. The target needs a few milliseconds to receive the last
entries and win the election, and the clients are then redirected to it. If it does not take over in time, this node
remains the leader.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from node.consensus.contract import Clock
from node.consensus.disk_health import DiskHealth
from node.consensus.interfaces import RaftLog, SpaceLevel
from node.consensus.messages import Send, TimeoutNow
from node.consensus.proposals import Proposal
from node.consensus.raft_state import RaftState
from node.consensus.replication import Replicator

HANDOVER_S_MAX = 0.5
SLOW_SYNC_US = 100_000  # a leader hands over if its syncs take longer, and SLOWER_FACTOR times as long as a peer's
SLOWER_FACTOR = 5
UNFIT_RETRY_S = 5.0

HandoverCallback = Callable[[bool], None]


@dataclass(slots=True)
class Handover:
    target: str
    deadline: float
    callback: HandoverCallback
    timeout_now_sent: bool = False
    held: list[Proposal] = field(default_factory=list)


class Handovers:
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
