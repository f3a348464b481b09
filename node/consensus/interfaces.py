"""Defines the consensus engine's settings, and its interfaces to the log, snapshots, network and clock.

Tests run the same engine over simulated implementations of these interfaces.
"""

from __future__ import annotations

import random
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from node.consensus.handshake import DataAge, PeerSettings
from node.storage.disk.free_space import SpaceLevel
from node.storage.journal.member import Member, PeerRun
from node.storage.snapshot_files import SnapshotInfo

__all__ = ["SnapshotInfo", "SpaceLevel"]

MEBIBYTE = 1 << 20

Randomness = random.Random  # The simulator passes a seeded instance to the engine.


class FatalRaftError(Exception):
    """A Raft safety invariant is broken. The node must stop before it votes or acknowledges anything more."""


class StateDiffersError(FatalRaftError):
    """This node's ledger differs from that of a majority of nodes, although all applied the same entries."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    ca: Path
    cert: Path
    key: Path


@dataclass(frozen=True, slots=True)
class ConsensusConfig:
    node_id: str
    cluster_id: str
    peers: Mapping[str, str] = field(default_factory=dict)  # node ID -> address; this node's own ID is ignored
    listen_address: str = "127.0.0.1:0"
    tls: TlsFiles | None = None
    # the name required in peers' certificates; "" uses the node role's name, once all have it
    tls_server_name: str = ""
    heartbeat_s: float = 0.08
    election_timeout_min_s: float = 0.35
    election_timeout_max_s: float = 0.7
    quorum_timeout_s: float = 1.2  # a leader steps down after this long without replies from a majority
    unknown_after_s: float = 0.5  # how long a former leader waits for a definite outcome of its proposals
    queue_length_max: int = 10_000  # the most proposals without an outcome
    queue_bytes_max: int = 256 * MEBIBYTE
    window_bytes: int = 16 * MEBIBYTE  # the most bytes sent to a peer and not yet acknowledged
    batch_bytes: int = 4 * MEBIBYTE  # for one Append; a larger entry is sent alone
    batch_entries_max: int = 4_096
    send_queue_bytes_max: int = 64 * MEBIBYTE
    apply_bytes_max: int = 4 * MEBIBYTE  # for one apply call, so that heartbeats continue during a replay
    log_bytes_max: int = 4_096 * MEBIBYTE
    log_trailing_entries: int = 1_000
    log_trailing_bytes_max: int = 64 * MEBIBYTE  # limits the trailing entries, by their average size
    compact_every_s: float = 1.0
    compact_entries_min: int = 256  # compacting fewer entries is not worthwhile
    log_kept_bytes_max: int = 512 * MEBIBYTE  # the most log kept for an offline node, which then needs a snapshot
    snapshot_chunk_bytes: int = 256 << 10
    snapshot_window_bytes: int = 2 * MEBIBYTE  # the most bytes requested and not yet received
    snapshot_bytes_per_s: int = 48 * MEBIBYTE  # limited so that payments can continue
    snapshot_stalled_s: float = 0.5  # repeat the request after this long without progress
    tick_s: float = 0.1
    settings: PeerSettings = field(default_factory=PeerSettings)

    def other_peers(self) -> dict[str, str]:
        return {peer: self.peers[peer] for peer in sorted(self.peers) if peer != self.node_id}


def room_enough() -> SpaceLevel:
    return SpaceLevel.OK


class InstallSnapshotNow(Exception):  # noqa: N818  # no error: the way out of the round
    """A snapshot has been received completely and durably. The node must restart to install it."""


class Snapshots(Protocol):
    """The store of state snapshots, which a leader makes for a node that is too far behind, and that node receives."""

    def newest(self) -> SnapshotInfo | None:
        """Return the newest snapshot that is complete and readable, or None."""
        ...

    def prepare(self) -> None:
        """Start making a snapshot in the background, unless one is already being made."""
        ...

    def read(self, info: SnapshotInfo, offset: int, size: int) -> bytes:
        """Return a chunk of the snapshot, or b"" if the snapshot no longer exists."""
        ...

    def fits(self, info: SnapshotInfo) -> bool:
        """Return whether there is enough free disk space to receive this snapshot."""
        ...

    def received(self, info: SnapshotInfo) -> int:
        """Return how many bytes of this snapshot were received earlier, and discard any other partial snapshot."""
        ...

    def write(self, info: SnapshotInfo, offset: int, data: bytes) -> None: ...

    def complete(self, info: SnapshotInfo, term: int) -> bool | None:
        """Verify a received snapshot, and make it durable together with the marker that it must be installed.

        Return True on success, and False if it was corrupt and has been deleted. Return None if verification is still
        running; the caller must then call again.
        """
        ...


class RaftLog(Protocol):
    """The durable Raft log. Entries are numbered from 1, and those up to `base_index` have been compacted.

    Changes are visible at once. `sync()` makes them durable together: entries, truncation, term and vote.
    """

    @property
    def base_index(self) -> int: ...
    @property
    def last_index(self) -> int: ...
    @property
    def last_term(self) -> int: ...
    @property
    def durable_index(self) -> int: ...
    @property
    def term(self) -> int: ...
    @property
    def voted_for(self) -> str: ...
    @property
    def commit_index(self) -> int: ...
    @property
    def bytes_total(self) -> int: ...
    @property
    def dirty(self) -> bool:
        """Return whether the next sync has something to write."""
        ...

    @property
    def memory_first(self) -> int:
        """Return the index of the first entry in memory. Earlier entries must be read from disk."""
        ...

    @property
    def member(self) -> Member: ...
    @property
    def syncs(self) -> int:
        """Return how many syncs have completed, over all processes that ever opened this journal."""
        ...

    def term_at(self, index: int) -> int | None:
        """Return an entry's term, or None if it is compacted or does not exist yet. `base_index` still has its term."""
        ...

    def first_index_of_term(self, index: int) -> int:
        """Return the lowest index that is known to have the same term as the entry at `index`."""
        ...

    def read(self, first: int, count_max: int, bytes_max: int) -> list[tuple[int, bytes]]:
        """Return (term, data) of the entries from `first` on.

        An existing first entry is returned however large it is.
        """
        ...

    def append(self, term: int, data: bytes) -> int: ...
    def truncate(self, first: int) -> None: ...
    def set_term(self, term: int, voted_for: str) -> None: ...
    def set_commit(self, index: int) -> None:
        """Record the commit index as a hint for the next start. This alone does not require a sync."""
        ...

    def set_member(self, member: Member) -> None: ...
    def remember(self, member: Member) -> None:
        """Record what is known about the peers. This alone does not require a sync."""
        ...

    def compact(self, index: int) -> None: ...
    def sync(self) -> None: ...
    def close(self) -> None: ...


class TransportEvents(Protocol):
    """The engine's methods that a transport calls. Each may be called from any thread."""

    def introduction(self) -> Member:
        """Return this node's membership for its Hello. `voter` is the engine's view, not the journal's."""
        ...

    def data_age(self) -> DataAge:
        """Return the generation of this node's data and the time of its last entry."""
        ...

    def restored_since(self) -> None:
        """Forget what is known about the peers' disks, because this node is joining peers that were restored."""
        ...

    def introduced(self, peer_id: str, seen: PeerRun, *, voter: bool) -> str:
        """Check a connecting peer's history. Return why the peer is refused, or "" if it is accepted."""
        ...

    def knows_rules(self, peer_id: str, newest: int) -> str:
        """Record the newest ledger rules that a peer supports. Return why the peer is refused, or "" if it is not."""
        ...

    def outdated(self, reason: str) -> None:
        """Stop this node, because a peer has seen a later state of its data folder, which must be an old copy."""
        ...

    def connected(self, peer_id: str) -> None: ...
    def disconnected(self, peer_id: str) -> None: ...
    def received(self, peer_id: str, frame: bytes) -> bool:
        """Queue a frame. Return False if the engine is full; the transport then drops the connection, which is safe."""
        ...

    def handle_received(self) -> None:
        """Process the queued frames. Call this after `received`, with no lock held, because it may run a step."""
        ...


class PeerTransport(Protocol):
    """Ordered delivery of frames to connected peers. It may lose frames, and then reports `disconnected()`."""

    def start(self, events: TransportEvents) -> None: ...
    def send(self, peer_id: str, frame: bytes) -> bool: ...
    def renew(self) -> None:
        """Reconnect to all peers, so that they receive this node's current membership status."""
        ...

    def stop(self) -> None: ...


class SystemClock:
    monotonic = staticmethod(time.monotonic)
    time_ns = staticmethod(time.time_ns)
