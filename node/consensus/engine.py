"""Defines `RaftEngine`, which runs `SafeRaft` on a thread, queues its input and stops it.

Proposals, reads, frames and connection events from other threads are queued and wake the engine. One step handles
everything that is queued, with one append and one sync. Any error stops the node at once, and nothing is acknowledged
after it. Without `start()`, the same engine can be driven step by step on any clock.

If no step is running, a small frame is handled on the thread that received it, because waking the engine's own thread
would cost as much as the step. One lock serialises the steps, and "the engine thread" means whichever thread holds it.

The log is kept for an offline node up to `ConsensusConfig.log_kept_bytes_max`; after that, the node gets a snapshot. If
checkpoints fail and the log reaches `log_bytes_max`, proposals are refused with REFUSED_QUEUE_FULL.
"""

from __future__ import annotations

import contextlib
import logging
import os
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from node.consensus.contract import (
    STUCK,
    Clock,
    EngineStatus,
    ProposalCallback,
    ProposalOutcome,
    ProposalStatus,
    ReadCallback,
    StateMachine,
)
from node.consensus.core import SafeRaft
from node.consensus.handshake import DataAge
from node.consensus.interfaces import (
    MEBIBYTE,
    ConsensusConfig,
    InstallSnapshotNow,
    PeerTransport,
    RaftLog,
    Randomness,
    Snapshots,
    SpaceLevel,
    room_enough,
)
from node.consensus.messages import Append, AppendReply, MalformedFrameError, Message, decode, encode
from node.consensus.proposals import Proposal
from node.consensus.state_comparison import KeptHash
from node.ledger import ruleset
from node.ledger.entry import ENTRY_BYTES_MAX
from node.storage.journal.member import Member, PeerRun

INBOX_BYTES_MAX = 128 * MEBIBYTE
ROUND_BYTES_MAX = 16 * MEBIBYTE  # the most proposal bytes appended in one step
INLINE_BYTES_MAX = 16 << 10  # the most frame bytes that the receiving thread handles itself
INLINE_SYNC_US_MAX = 2_000  # on a slower disk, frames must be able to queue up during a sync and share the next one
IDLE_S = 0.1
TIMER_SLACK_S = 0.001
EXIT_FATAL = 70
_ROOM_NAMES = {room: room.name.lower() for room in SpaceLevel}
_log = logging.getLogger("kibubu.consensus")
_Event = tuple[str, bytes] | Callable[[], None]  # a peer's frame, or a function to run within a step


def exit_at_once(reason: str) -> None:
    """Log the reason and exit with code 70. There is no clean-up, because a broken node must not send anything more."""
    with contextlib.suppress(Exception):
        _log.critical(f"fatal: {reason}")
    os._exit(EXIT_FATAL)


class _Wakeup:
    """A cheaper `threading.Event` for one waiter. It is a single lock, because it is set in every step."""

    def __init__(self) -> None:
        self._unset = threading.Lock()

    def set(self) -> None:
        if self._unset.locked():
            try:  # noqa: SIM105
                self._unset.release()
            except RuntimeError:  # another thread has just set it
                pass

    def wait(self, timeout_s: float) -> None:
        """Wait until the event is set or the time-out passes, and clear it."""
        self._unset.acquire(timeout=timeout_s)


class RaftEngine:
    """The implementation of `contract.Consensus`.

    Callbacks run on the engine thread, and an exception in one stops the node. After `stop()`, they run on the calling
    thread.
    """

    def __init__(
        self,
        config: ConsensusConfig,
        log: RaftLog,
        transport: PeerTransport,
        clock: Clock,
        state_machine: StateMachine,
        *,
        randomness: Randomness | None = None,
        on_fatal: Callable[[str], None] = exit_at_once,
        on_fatal_error: Callable[[BaseException], None] | None = None,
        on_install: Callable[[], None] = lambda: exit_at_once(
            "a received snapshot must be installed: restart the node"
        ),
        snapshots: Snapshots | None = None,
        room: Callable[[], SpaceLevel] = room_enough,
        rules: Callable[[], int] = lambda: ruleset.FIRST,
        data_age: Callable[[], DataAge] = DataAge,
        state_hash: KeptHash = lambda position: (0, b""),
        core_class: type[SafeRaft] = SafeRaft,
    ) -> None:
        self._config, self._log, self._transport, self._clock = config, log, transport, clock
        self._state_machine = state_machine
        self._on_fatal, self._on_install = on_fatal, on_install
        self._on_fatal_error, self._room = on_fatal_error, room
        self._rules_in_force = rules
        self.data_age = data_age
        self._rules_known: dict[str, int] = {}  # the newest rules version of each connected peer
        self._lock = threading.Lock()
        self._stepping = threading.Lock()  # held during a step, once the engine is started
        self._wakeup = _Wakeup()
        self._wakes_at = 0.0  # the latest time at which the engine thread runs its next step
        self._queue: deque[Proposal] = deque()
        self._refused: list[tuple[ProposalCallback, ProposalStatus]] = []
        self._reads: list[ReadCallback] = []
        self._inbox: list[_Event] = []
        self._inbox_bytes = 0
        self._admitted_count = self._admitted_bytes = 0  # running totals, like the counters of Proposals
        self._tick_at = 0.0
        self._round_at = clock.monotonic()  # when the last step ended
        self._stopping = self._stopped = False
        self._thread: threading.Thread | None = None
        self.malformed_frames = 0
        randomness = randomness or Randomness()
        self.core = core_class(
            config, log, self._send, clock, randomness, state_machine, snapshots, state_hash, transport.renew
        )
        self._status = self._make_status()

    # Called by the service, from any thread

    def propose(self, data: bytes, callback: ProposalCallback) -> None:
        if not 0 < len(data) <= ENTRY_BYTES_MAX:
            raise ValueError(f"an entry has 1 to {ENTRY_BYTES_MAX} bytes, not {len(data)}")
        with self._lock:
            stopped = self._stopped
            if self._stopping or self._stopped:
                self._refused.append((callback, ProposalStatus.REFUSED_STOPPING))
            elif self._is_full(len(data)):
                self._refused.append((callback, ProposalStatus.REFUSED_QUEUE_FULL))
            else:
                self._admitted_count += 1
                self._admitted_bytes += len(data)
                self._queue.append(Proposal(data, callback, len(data)))
        if stopped:
            self._answer_refused()
        self._wakeup.set()

    def read_index(self, callback: ReadCallback) -> None:
        with self._lock:
            if not self._stopping and not self._stopped:
                self._reads.append(callback)
                self._wakeup.set()
                return
        callback(None)

    def transfer_leadership(self, target: str, callback: Callable[[bool], None]) -> None:
        """Start a leadership transfer (see `Handovers.start`). The callback runs on the engine thread."""
        self._deliver(lambda: self.core.handovers.start(target, callback))

    def begin(self) -> None:
        self._deliver(self.core.follower.begin)

    def status(self) -> EngineStatus:
        """Return the status as of the last full step.

        If a step hangs on the disk, another node may be the leader by now, so the role is STUCK. In a single-node
        cluster no other node can lead, so the status is unchanged and callers keep waiting.
        """
        if not self.core.raft.peers or self._clock.monotonic() - self._round_at <= self._config.quorum_timeout_s:
            return self._status
        return self._status._replace(role=STUCK, leader_id="", ready=False)

    def time_ns(self) -> int:
        """Return the wall-clock time to put into new entries (see clocks.py)."""
        return self.core.clocks.time_ns()

    def clock_ahead_s(self) -> float:
        return self.core.clocks.ahead_ns() / 1e9

    def rules_known(self) -> int:
        """Return the newest ledger rules version that every node supports, or 0 if a node is not connected."""
        known = self._rules_known
        peers = self._config.other_peers()
        return min([ruleset.NEWEST, *(known.get(peer, 0) for peer in peers)])

    def queue_length(self) -> int:
        """Return the number of proposals that have no outcome yet."""
        return self._admitted_count - self.core.proposals.finished_count

    # Called by the transport, from any thread

    def connected(self, peer_id: str) -> None:
        self._deliver(lambda: self.core.connected(peer_id))

    def disconnected(self, peer_id: str) -> None:
        self._rules_known.pop(peer_id, None)
        self._deliver(lambda: self.core.disconnected(peer_id))

    def introduction(self) -> Member:
        return replace(self._log.member, voter=self.core.raft.is_voter())

    def restored_since(self) -> None:
        self._deliver(lambda: self._log.set_member(replace(self._log.member, peers={})))

    def introduced(self, peer_id: str, seen: PeerRun, *, voter: bool) -> str:
        if not voter:
            self._deliver(lambda: self.core.joining.non_voter_connected(peer_id))
            return ""  # a non-voter relies on no earlier votes or acknowledgements, so it cannot be outdated
        if self._log.member.is_outdated(peer_id, seen):
            return (
                f"the data folder of {peer_id} is older than one that it had before, so it may have "
                "forgotten votes and acknowledgements; move the folder away, and it rejoins as an empty "
                "node"
            )
        self._deliver(lambda: self.core.sync_counts.record_life(peer_id, seen))
        return ""

    def knows_rules(self, peer_id: str, newest: int) -> str:
        in_force = self._rules_in_force()
        if newest < in_force:
            return (
                f"the release on {peer_id} supports the ledger's rules up to version {newest}, but "
                f"version {in_force} is in force: install the release that the other nodes run"
            )
        self._rules_known[peer_id] = newest
        return ""

    def outdated(self, reason: str) -> None:
        """Stop at once, without sending anything more, because a peer found this node's data folder outdated."""
        with self._lock:
            self._stopped = True
        self._on_fatal(reason)

    def received(self, peer_id: str, frame: bytes) -> bool:
        with self._lock:
            if (
                self._stopping
                or self._inbox_bytes + len(frame) > INBOX_BYTES_MAX
                or peer_id not in self.core.raft.peers
            ):
                return False
            self._inbox_bytes += len(frame)
            self._inbox.append((peer_id, frame))
        return True

    def handle_received(self) -> None:
        needs_sync = bool(self._queue) or not self._status.ready
        is_slow = self._inbox_bytes > INLINE_BYTES_MAX or (needs_sync and self.core.disk.sync_us > INLINE_SYNC_US_MAX)
        if is_slow or self._thread is None or not self._stepping.acquire(blocking=False):
            self._wakeup.set()
            return
        try:
            if self._step_or_stop(is_receiver=True) + self._clock.monotonic() < self._wakes_at - TIMER_SLACK_S:
                self._wakeup.set()
        finally:
            self._stepping.release()

    # The engine thread

    def start(self) -> None:
        if self._thread is not None:
            raise RuntimeError("the engine has already been started")
        self._transport.start(self)
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop the engine and then close the log. Calling this again does nothing.

        Queued proposals are refused. Proposals that are already in the log get the outcome UNKNOWN.
        """
        with self._lock:
            if self._stopping:
                return
            self._stopping = True
        self._wakeup.set()
        self._transport.stop()
        if self._thread is not None:
            self._thread.join()
        with self._stepping:
            self._finish()

    def step(self, *, is_receiver: bool = False) -> None:
        """Run one step with everything that is queued.

        Exceptions reach the caller; a started engine treats them as fatal.
        """
        events, proposals, reads = self._take()
        messages: list[tuple[str, Message]] = []
        for event in events:
            if not isinstance(event, tuple):
                event()
                continue
            try:
                messages.append((event[0], decode(event[1])))
            except MalformedFrameError:
                self.malformed_frames += 1  # dropping a frame is always safe
        if self._refused:
            self._answer_refused()
        if self.core.step(messages, proposals, reads, is_receiver=is_receiver):
            self._tick_if_due()
            self._status = self._make_status()
        self._round_at = self._clock.monotonic()

    def _tick_if_due(self) -> None:
        now = self._clock.monotonic()
        if now >= self._tick_at:
            self._tick_at = now + self._config.tick_s
            self._state_machine.tick(self._clock.time_ns())
            self.core.disk.room = self._room()

    def wait_s(self) -> float:
        """Return how long the engine may sleep before its next step if nothing arrives."""
        if self._queue or self._inbox or self._reads or self._refused:
            return 0.0
        return max(0.0, min(self.core.next_deadline() - self._clock.monotonic(), IDLE_S))

    def _run(self) -> None:
        while not self._stopping and not self._stopped:
            with self._stepping:
                wait_s = self._step_or_stop()
                self._wakes_at = self._clock.monotonic() + wait_s
            self._wakeup.wait(wait_s)

    def _step_or_stop(self, *, is_receiver: bool = False) -> float:
        """Run a step unless the engine has stopped, and return `wait_s()`. The caller must hold `_stepping`."""
        if self._stopping or self._stopped:
            return 0.0
        try:
            self.step(is_receiver=is_receiver)
            return self.wait_s()
        except InstallSnapshotNow:
            with self._lock:
                self._stopped = True
            self._on_install()
        except BaseException as error:
            with self._lock:
                self._stopped = True
            if self._on_fatal_error is not None:
                self._on_fatal_error(error)
            self._on_fatal(f"{type(error).__name__}: {error}")
        return 0.0

    def _deliver(self, event: Callable[[], None]) -> None:
        with self._lock:
            self._inbox.append(event)
        self._wakeup.set()

    def _send(self, peer_id: str, message: Message) -> bool:
        if isinstance(message, (Append, AppendReply)) and self._rules_known.get(peer_id, 0) >= ruleset.ATOMIC_GROUPS:
            self.core.sync_counts.attach(peer_id, message)
        return self._transport.send(peer_id, encode(message))

    def _is_full(self, size: int) -> bool:
        count = self._admitted_count - self.core.proposals.finished_count
        total = self._admitted_bytes - self.core.proposals.finished_bytes
        return count >= self._config.queue_length_max or total + size > self._config.queue_bytes_max

    def _take(self) -> tuple[list[_Event], list[Proposal], list[ReadCallback]]:
        with self._lock:
            events, self._inbox, self._inbox_bytes = self._inbox, [], 0
            reads, self._reads = self._reads, []
            proposals: list[Proposal] = []
            size = 0
            while self._queue and size < ROUND_BYTES_MAX:
                proposals.append(self._queue.popleft())
                size += proposals[-1].size
        return events, proposals, reads

    def _answer_refused(self) -> None:
        with self._lock:
            refused, self._refused = self._refused, []
        for callback, status in refused:
            callback(ProposalOutcome(status))

    def _finish(self) -> None:
        with self._lock:
            self._stopped = True
            handover = self.core.handovers.current
            queued = [*self._queue, *(handover.held if handover else ())]
            reads = self._reads
            self._queue.clear()
            self._reads = []
        self.core.proposals.refuse(queued, ProposalStatus.REFUSED_STOPPING)
        self.core.proposals.stop()
        self._answer_refused()
        self.core.reads.request(reads)
        self.core.reads.fail()
        self._log.close()

    def _make_status(self) -> EngineStatus:
        """Build the status. This happens in each full step, so that other threads always see a consistent one.

        The arguments are positional because keywords take twice as long.
        """
        core, raft = self.core, self.core.raft
        is_ready = core.leader.is_ready()
        return EngineStatus(
            self._config.node_id,
            raft.role(),
            raft.term(),
            raft.leader_id(),
            self._log.last_index,
            raft.commit_index(),
            raft.applied_index(),
            self._state_machine.durable_position,
            core.replicator.peers_connected(),
            core.replicator.match_position() if raft.is_leader() else {},
            is_ready,
            raft.is_voter(),
            _ROOM_NAMES[core.disk.room],
            self._log.base_index + 1,
            self._log.bytes_total,
            core.snapshot_receiver.progress if core.snapshot_receiver is not None else (0, 0),
            len(core.states.differing),
            self._clock.monotonic() if is_ready else core.follower.current_at(),
        )
