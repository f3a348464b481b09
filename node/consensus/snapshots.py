"""Compacts the Raft log, and transfers a state snapshot to a node that is too far behind for the remaining log.

Compaction removes only entries that are durably applied and, within limits, that no peer needs. The leader offers a
snapshot, and the follower pulls its chunks.

The follower sets the pace with a window and a rate limit, resumes an interrupted transfer, and drops unexpected chunks.
The leader reads only what is requested. Both sides are driven only by messages and a clock.
"""

from __future__ import annotations

from node.consensus.contract import Clock, StateMachine
from node.consensus.interfaces import ConsensusConfig, RaftLog, SnapshotInfo, Snapshots
from node.consensus.messages import Send, SnapshotChunk, SnapshotOffer, SnapshotRequest
from node.consensus.raft_state import RaftState
from node.consensus.replication import Replicator

RENEW_ENTRIES = 100_000  # a snapshot that is this far behind is rebuilt for the next peer that needs one
WAIT_S = 600.0  # how long to wait for a peer that was sent a snapshot and has not made contact since


class SnapshotSender:
    """The leader's side of a snapshot transfer."""

    def __init__(
        self, config: ConsensusConfig, log: RaftLog, state_machine: StateMachine, snapshots: Snapshots, send: Send
    ) -> None:
        self._config, self._log, self._snapshots, self._send = config, log, snapshots, send
        self._state_machine = state_machine
        self._served: SnapshotInfo | None = None
        self._floor: int | None = None
        self._waiting: dict[str, float] = {}  # peer -> when it was last offered or sent something

    def offer(self, peer: str, term: int, now: float) -> None:
        """Offer the peer a snapshot, or start making one. This runs at each heartbeat while the peer needs one."""
        self._waiting[peer] = now
        durable_position = self._state_machine.durable_position
        info = self._snapshots.newest()
        position_term = self._log.term_at(info.position) if info is not None else None
        if info is None or position_term is None:
            self._prepare(info, durable_position)
            return
        if info != self._served and durable_position - info.position > RENEW_ENTRIES:
            self._prepare(info, durable_position)
            return
        self._floor = info.position
        self._send(peer, SnapshotOffer(term, info.position, position_term, info.size, info.digest))

    def _prepare(self, before: SnapshotInfo | None, durable_position: int) -> None:
        """Start making a snapshot, and keep the log from `durable_position`, the earliest position that it can have."""
        if self._floor is None or (before is not None and self._floor <= before.position):
            self._floor = durable_position
        self._snapshots.prepare()

    def on_request(self, peer: str, request: SnapshotRequest, now: float) -> None:
        info = self._snapshots.newest()
        if info is None or info.digest != request.digest or request.offset >= info.size:
            return  # the next offer names the current snapshot
        self._served, self._waiting[peer] = info, now
        data = self._snapshots.read(info, request.offset, self._config.snapshot_chunk_bytes)
        if data:
            self._send(peer, SnapshotChunk(request.term, info.digest, request.offset, data))

    def floor(self, now: float) -> int | None:
        """Return the position after which a snapshot's receiver needs the log, or None if there is no receiver.

        Making and installing a large snapshot takes minutes, and it would be useless if these entries were gone by
        then.
        """
        if all(now - at > WAIT_S for at in self._waiting.values()):
            self._floor = None
            self._waiting.clear()
        return self._floor

    def has_caught_up(self, peer: str) -> None:
        self._waiting.pop(peer, None)


class SnapshotReceiver:
    """The follower's side of a snapshot transfer."""

    def __init__(self, config: ConsensusConfig, snapshots: Snapshots, send: Send) -> None:
        self._config, self._snapshots, self._send = config, snapshots, send
        self._info: SnapshotInfo | None = None
        self._leader, self._term, self._position_term = "", 0, 0
        self._early: dict[int, bytes] = {}  # chunks that arrived out of order
        self._received = self._requested = 0  # bytes
        self._progress_at = self._paced_at = 0.0
        self._credit = 0.0  # bytes that the rate limit allows to be requested

    @property
    def progress(self) -> tuple[int, int]:
        """Return (bytes received, total bytes), or (0, 0) if no snapshot is being received."""
        return (self._received, self._info.size) if self._info is not None else (0, 0)

    def on_offer(self, leader: str, offer: SnapshotOffer, now: float) -> bool:
        """Start or resume a transfer. Return True if the snapshot was already received in full and can be installed."""
        info = SnapshotInfo(offer.position, offer.size, offer.digest)
        if info != self._info:
            if not self._snapshots.fits(info):
                return False
            self._info, self._received = info, self._snapshots.received(info)
            self._requested, self._progress_at, self._paced_at, self._credit = self._received, now, now, 0.0
            self._early.clear()
        elif (leader, offer.term) != (self._leader, self._term) or now - self._progress_at > self._stalled_s:
            self._requested, self._progress_at = self._received, now
            self._early.clear()
        self._leader, self._term, self._position_term = leader, offer.term, offer.position_term
        if self._received >= info.size:
            return self._finish(info)
        self._request_more(now)
        return False

    def on_chunk(self, chunk: SnapshotChunk, now: float) -> bool:
        """Store a chunk and request more. Return True once the snapshot is complete, durable and ready to install."""
        info = self._info
        if info is None or chunk.digest != info.digest or not self._received <= chunk.offset < self._requested:
            return False  # from another snapshot, or not requested
        self._early[chunk.offset] = chunk.data  # never more than the window
        while data := self._early.pop(self._received, b""):
            self._snapshots.write(info, self._received, data)
            self._received += len(data)
            self._progress_at = now
        if self._received < info.size:
            self._request_more(now)
            return False
        return self._finish(info)

    def _finish(self, info: SnapshotInfo) -> bool:
        """Return whether the snapshot is verified.

        That takes time, so each offer calls this until there is a result.
        """
        is_complete = self._snapshots.complete(info, self._position_term)
        if is_complete is False:
            self._info = None  # the next offer starts again
        return is_complete is True

    @property
    def _stalled_s(self) -> float:
        return self._config.snapshot_stalled_s

    def _request_more(self, now: float) -> None:
        config, size = self._config, self._info.size if self._info is not None else 0
        window = config.snapshot_window_bytes
        self._credit = min(window, self._credit + (now - self._paced_at) * config.snapshot_bytes_per_s)
        self._paced_at = now
        if self._requested == self._received:
            self._credit = max(self._credit, config.snapshot_chunk_bytes)  # always keep one chunk in flight
        while self._info is not None and self._requested < size and self._requested - self._received < window:
            if self._credit < config.snapshot_chunk_bytes:
                return
            if not self._send(self._leader, SnapshotRequest(self._term, self._info.digest, self._requested)):
                return
            self._credit -= config.snapshot_chunk_bytes
            self._requested += config.snapshot_chunk_bytes


class Compactor:
    def __init__(
        self,
        config: ConsensusConfig,
        raft: RaftState,
        log: RaftLog,
        clock: Clock,
        state_machine: StateMachine,
        replicator: Replicator,
        snapshots: SnapshotSender | None,
    ) -> None:
        self._config, self._raft, self._log, self._clock = config, raft, log, clock
        self._state_machine, self._replicator, self._snapshots = state_machine, replicator, snapshots
        self._compact_at = 0.0

    def compact_if_due(self) -> None:
        now = self._clock.monotonic()
        if now < self._compact_at:
            return
        self._compact_at = now + self._config.compact_every_s
        upto = min(self._state_machine.durable_position, self._needed_from(now)) - self._trailing_entries()
        if upto - self._log.base_index >= self._config.compact_entries_min:
            self._log.compact(upto)

    def _trailing_entries(self) -> int:
        average_bytes = self._log.bytes_total // max(1, self._log.last_index - self._log.base_index)
        return min(self._config.log_trailing_entries, self._config.log_trailing_bytes_max // max(1, average_bytes))

    def _needed_from(self, now: float) -> int:
        """Return the position after which entries must be kept for peers that are offline or receiving a snapshot.

        Those peers are ignored once the log has grown too large.
        """
        needed = self._raft.commit_index()
        if self._snapshots is None or self._log.bytes_total < self._config.log_kept_bytes_max:
            needed = min(needed, self._replicator.safe_index)
        floor = self._snapshots.floor(now) if self._snapshots is not None else None
        if floor is not None and self._log.bytes_total < self._config.log_bytes_max // 2:
            needed = min(needed, floor)
        return needed
