"""Defines the consensus engine's interface, and the interfaces of the clock and state machine that it uses.

A proposal's outcome states only what is certain:

- APPLIED: the entry was applied, and the outcome carries the state machine's result.
- REFUSED_*: the entry was definitely not proposed (not the leader, queue full, disk full or stopping).
- DISCARDED: another entry was applied at that index, so this one never will be.
- UNKNOWN: leadership was lost or the node is stopping. The entry may still be applied, so retry with the same ID.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from enum import Enum
from typing import NamedTuple, Protocol

from msgspec import Struct

STUCK = "stuck"  # the role reported while the engine hangs in a step


class ProposalStatus(Enum):
    APPLIED = "applied"
    REFUSED_NOT_LEADER = "refused_not_leader"
    REFUSED_QUEUE_FULL = "refused_queue_full"
    REFUSED_NO_ROOM = "refused_no_room"  # the disk is nearly full
    REFUSED_STOPPING = "refused_stopping"
    DISCARDED = "discarded"
    UNKNOWN = "unknown"


class ProposalOutcome(Struct, frozen=True):
    status: ProposalStatus
    position: int = 0  # log index, when APPLIED
    result: object = None  # what StateMachine.apply returned for this entry


class LogEntry(Struct, frozen=True, gc=False):
    position: int
    term: int
    data: bytes  # b"" is a leader's no-op entry


class StateMachine(Protocol):
    """The replicated state to which committed entries are applied.

    The engine calls it from one thread at a time. An exception stops the node.
    """

    @property
    def applied_position(self) -> int: ...

    @property
    def durable_position(self) -> int:
        """Return the position up to which the state is on disk, so that the log may be compacted to there."""
        ...

    def apply(self, entries: Sequence[LogEntry]) -> list[object]:
        """Apply consecutive entries in order and return one result for each. All are above `applied_position`."""
        ...

    def tick(self, now_ns: int) -> None:
        """Do periodic work, such as starting a background checkpoint.

        The engine calls this about ten times a second.
        """
        ...


class Clock(Protocol):
    def monotonic(self) -> float: ...

    def time_ns(self) -> int: ...


class EngineStatus(NamedTuple):
    """A consistent view of the engine's state.

    One is built in every full step, and a named tuple takes half the time of a frozen dataclass.
    """

    node_id: str
    role: str  # leader | follower | candidate | stuck
    term: int
    leader_id: str  # "" if unknown
    last_index: int
    commit_position: int
    applied_position: int
    durable_position: int
    peers_connected: int
    match_position: dict[str, int]  # on the leader: peer -> verified log index
    ready: bool  # the leader has applied an entry of its own term, and may accept proposals
    voter: bool = True  # False if the node lost its disk and has not caught up yet
    room: str = "ok"  # free disk space: ok, low (no new proposals) or full (no entries at all)
    log_first_index: int = 1
    log_bytes: int = 0
    snapshot_progress: tuple[int, int] = (0, 0)  # bytes received, and total bytes
    differing: int = 0  # how many peers are known to have a different ledger
    # The monotonic time as of which this node has applied everything that its leader had committed. It ignores a
    # message's time in transit, and a deposed leader counts until it steps down.
    current_at: float = -math.inf


ProposalCallback = Callable[[ProposalOutcome], None]
ReadCallback = Callable[[int | None], None]


class Consensus(Protocol):
    """The interface through which the service uses consensus.

    All methods are thread-safe. Callbacks run on the engine thread and must return quickly.
    """

    def propose(self, data: bytes, callback: ProposalCallback) -> None: ...

    def read_index(self, callback: ReadCallback) -> None:
        """Prepare a linearizable read. All waiting reads share one quorum round.

        Call `callback(position)` once a majority has confirmed this node as leader and it has applied `position`. Call
        `callback(None)` if leadership could not be confirmed.
        """
        ...

    def transfer_leadership(self, target: str, callback: Callable[[bool], None]) -> None:
        """Transfer leadership to `target`, or to the peer with the longest log if it is "".

        Call `callback(True)` once this node is no longer the leader. Proposals made meanwhile wait for at most half a
        second.
        """
        ...

    def begin(self) -> None:
        """Make this node a voter of a new cluster.

        This is allowed only if no node has had a ledger while this process ran.
        """
        ...

    def status(self) -> EngineStatus: ...
