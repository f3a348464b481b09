"""Applies entries to the state machine once they are committed and on this node's disk, and returns the results."""

from __future__ import annotations

from collections.abc import Callable

from node.consensus.contract import Clock, LogEntry, StateMachine
from node.consensus.interfaces import ConsensusConfig, FatalRaftError, RaftLog
from node.consensus.proposals import Proposals
from node.consensus.raft_state import RaftState

APPLY_ENTRIES_MAX = 256
APPLY_TOGETHER = 32
APPLY_S_MAX = 0.02  # for each loop iteration: a node that replays hours of log must stay in contact with its peers


class Applier:
    def __init__(
        self,
        config: ConsensusConfig,
        raft: RaftState,
        log: RaftLog,
        clock: Clock,
        state_machine: StateMachine,
        proposals: Proposals,
        on_commit: Callable[[], None],
    ) -> None:
        self._config, self._raft, self._log, self._clock = config, raft, log, clock
        self._state_machine, self._proposals, self._on_commit = state_machine, proposals, on_commit

    def backlog(self) -> int:
        """Return how many entries can be applied now. Zero or less means none."""
        return min(self._raft.commit_index(), self._log.durable_index) - self._raft.applied_index()

    def apply_committed(self) -> None:
        count = self.backlog()
        if count <= 0:
            return
        self._on_commit()
        first = self._raft.applied_index() + 1
        rows = self._log.read(first, min(count, APPLY_ENTRIES_MAX), self._config.apply_bytes_max)
        entries = [LogEntry(first + offset, term, data) for offset, (term, data) in enumerate(rows)]
        until = self._clock.monotonic() + APPLY_S_MAX
        for at in range(0, len(entries), APPLY_TOGETHER):
            self._apply(entries[at : at + APPLY_TOGETHER])
            if self._clock.monotonic() >= until:
                break

    def _apply(self, entries: list[LogEntry]) -> None:
        results = self._state_machine.apply(entries)
        applied = entries[-1].position
        if len(results) != len(entries) or self._state_machine.applied_position != applied:
            raise FatalRaftError(f"state machine applied up to {self._state_machine.applied_position}, not {applied}")
        self._raft.set_applied(applied)
        self._proposals.applied(entries, results)
