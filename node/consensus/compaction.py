"""Compacts the Raft log. It removes only entries that are durably applied and, within limits, that no peer needs."""

from __future__ import annotations

from node.consensus.contract import Clock, StateMachine
from node.consensus.interfaces import ConsensusConfig, RaftLog
from node.consensus.raft_state import RaftState
from node.consensus.replication import Replicator
from node.consensus.snapshots import SnapshotSender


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
