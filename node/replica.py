"""Connects the Raft engine to the ledger store, and restarts or stops the process when either fails."""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import time
from collections.abc import Callable, Sequence

from node.consensus.contract import LogEntry
from node.consensus.engine import RaftEngine, exit_at_once
from node.consensus.handshake import DataAge, PeerSettings
from node.consensus.interfaces import ConsensusConfig, StateDiffersError, SystemClock, TlsFiles
from node.consensus.transport import GrpcTransport
from node.service.config import NodeConfig
from node.service.rpc.metrics import NodeMetrics
from node.service.settings.revoked_certificates import RefusedCertificates
from node.storage.books.row_store import StaleRowError
from node.storage.damage import DAMAGE, mark_damaged, mark_diverged
from node.storage.data_folder import DataFolder
from node.storage.disk.free_space import SpaceLevel

_log = logging.getLogger("kibubu.node")


class TimedStore:
    """Adapts the ledger store to the Raft engine's state machine interface, and measures the time of each apply."""

    def __init__(self, data: DataFolder, metrics: NodeMetrics, on_applied: Callable[[], None]) -> None:
        self._store = data.store
        self._snapshots = data.snapshots
        self._stage_apply = metrics.stage_apply
        self._on_applied = on_applied

    def tick(self, now_ns: int) -> None:
        self._store.tick(now_ns)
        self._snapshots.tidy()

    @property
    def applied_position(self) -> int:
        return self._store.applied_position

    @property
    def durable_position(self) -> int:
        return self._store.durable_position

    def apply(self, entries: Sequence[LogEntry]) -> list[object]:
        started_at = time.perf_counter()
        results: list[object] = [*self._store.apply(entries)]
        self._stage_apply.observe(time.perf_counter() - started_at)
        self._on_applied()
        return results


def start_anew(reason: str) -> None:
    """Log the reason and restart this process at once with the same arguments. Open requests get no response."""
    _log.warning(f"{reason}; this node is restarting")
    os.execv(sys.executable, sys.orig_argv)


def die(config: NodeConfig, error: BaseException) -> None:
    """Restart or stop the process after a fatal error. Any thread may call this, and it does not return.

    A node with damaged data restarts and rebuilds its data from its peers. A node whose ledger differs from its peers'
    stops, and refuses to start again until an operator has investigated.
    """
    reason = f"{type(error).__name__}: {error}"
    if isinstance(error, DAMAGE) and config.peers:
        with contextlib.suppress(OSError):
            mark_damaged(config.data_dir, reason)
            start_anew(f"damaged data ({reason})")
    if isinstance(error, StaleRowError):
        with contextlib.suppress(OSError):
            start_anew(f"the account rows must be rebuilt ({reason})")
    if isinstance(error, StateDiffersError):
        try:
            mark_diverged(config.data_dir, reason)
        except OSError as problem:
            reason += (
                "; do not restart this node before an operator has investigated, because the marker that "
                f"prevents a restart could not be written: {problem}"
            )
    exit_at_once(reason)


def build_engine(
    config: NodeConfig,
    data: DataFolder,
    metrics: NodeMetrics,
    on_applied: Callable[[], None],
    settings: PeerSettings,
    room: Callable[[], SpaceLevel],
) -> RaftEngine:
    consensus = ConsensusConfig(
        node_id=config.node_id,
        cluster_id=config.cluster_id,
        peers={config.node_id: config.peer_address} | {peer.node_id: peer.peer_address for peer in config.peers},
        listen_address=config.peer_address,
        tls=TlsFiles(config.tls.ca, config.tls.cert, config.tls.key),
        settings=settings,
        **config.raft,
    )
    return RaftEngine(
        consensus,
        data.log,
        GrpcTransport(consensus, RefusedCertificates(data.store)),
        SystemClock(),
        TimedStore(data, metrics, on_applied),
        snapshots=data.snapshots,
        room=room,
        rules=lambda: data.store.rules,
        data_age=lambda: DataAge(data.store.generation, data.store.last_timestamp_ns // 1_000_000_000),
        state_hash=data.store.ledger_hash_kept,
        on_fatal_error=lambda error: die(config, error),
        on_install=lambda: start_anew("a snapshot was received and is to be installed"),
    )
