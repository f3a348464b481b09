"""How a node that is too far behind gets the state itself: the leader offers, the follower asks for piece after piece.

The follower sets the pace (a window, and a rate), resumes where it was, and drops what does not fit; the leader only
reads what it is asked for. Both work from messages and a clock alone.
"""

from __future__ import annotations

from node.consensus.contract import StateMachine
from node.consensus.messages import Send, SnapshotChunk, SnapshotOffer, SnapshotRequest
from node.consensus.seams import ConsensusConfig, RaftLog, SnapshotInfo, Snapshots

RENEW_ENTRIES = 100_000  # a snapshot that is so far behind is made anew for the next one that needs it
WAIT_S = 600.0  # for a peer that was sent a snapshot and has made no contact since


class SnapshotSender:
    """On the leader."""

    def __init__(
        self, config: ConsensusConfig, log: RaftLog, state_machine: StateMachine, snapshots: Snapshots, send: Send
    ) -> None:
        self._config, self._log, self._snapshots, self._send = config, log, snapshots, send
        self._state_machine = state_machine
        self._served: SnapshotInfo | None = None
        self._floor: int | None = None
        self._waiting: dict[str, float] = {}  # peer -> when it was last offered or sent something

    def offer(self, peer: str, term: int, now: float) -> None:
        """At every heartbeat to a peer whose next entry is gone."""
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
        """The new snapshot will be at `durable_position` or later, so the log is kept from there."""
        if self._floor is None or (before is not None and self._floor <= before.position):
            self._floor = durable_position
        self._snapshots.prepare()

    def on_request(self, peer: str, request: SnapshotRequest, now: float) -> None:
        info = self._snapshots.newest()
        if info is None or info.digest != request.digest or request.offset >= info.size:
            return  # the next offer names the right one
        self._served, self._waiting[peer] = info, now
        data = self._snapshots.read(info, request.offset, self._config.snapshot_chunk_bytes)
        if data:
            self._send(peer, SnapshotChunk(request.term, info.digest, request.offset, data))

    def floor(self, now: float) -> int | None:
        """Entries after this position are needed by a peer that gets a snapshot; None = none does. It takes minutes to
        make a large one, and to start with it: without these entries, it would be of no use by then."""
        if all(now - at > WAIT_S for at in self._waiting.values()):
            self._floor = None
            self._waiting.clear()
        return self._floor

    def has_caught_up(self, peer: str) -> None:
        self._waiting.pop(peer, None)


class SnapshotReceiver:
    """On the follower."""

    def __init__(self, config: ConsensusConfig, snapshots: Snapshots, send: Send) -> None:
        self._config, self._snapshots, self._send = config, snapshots, send
        self._info: SnapshotInfo | None = None
        self._leader, self._term, self._position_term = "", 0, 0
        self._early: dict[int, bytes] = {}  # pieces that overtook one before them
        self._received = self._requested = 0  # bytes
        self._progress_at = self._paced_at = 0.0
        self._credit = 0.0  # bytes that the rate allows to ask for

    @property
    def progress(self) -> tuple[int, int]:
        """(bytes here, bytes in all); (0, 0) = none is being received."""
        return (self._received, self._info.size) if self._info is not None else (0, 0)

    def on_offer(self, leader: str, offer: SnapshotOffer, now: float) -> bool:
        """True = it is complete, durable, and to be installed: all of its bytes had arrived before this offer."""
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
        """True = it is complete, durable, and to be installed."""
        info = self._info
        if info is None or chunk.digest != info.digest or not self._received <= chunk.offset < self._requested:
            return False  # of another one, or not asked for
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
        """Verifying takes time, so this is called again at each offer until there is a result."""
        is_complete = self._snapshots.complete(info, self._position_term)
        if is_complete is False:
            self._info = None  # the next offer begins anew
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
            self._credit = max(self._credit, config.snapshot_chunk_bytes)  # one piece is always on its way
        while self._info is not None and self._requested < size and self._requested - self._received < window:
            if self._credit < config.snapshot_chunk_bytes:
                return
            if not self._send(self._leader, SnapshotRequest(self._term, self._info.digest, self._requested)):
                return
            self._credit -= config.snapshot_chunk_bytes
            self._requested += config.snapshot_chunk_bytes
