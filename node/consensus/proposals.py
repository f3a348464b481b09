"""Tracks proposals, and applies entries to the state machine once they are committed and on this node's disk.

Each proposal gets exactly one outcome, which states only what is certain. A proposal is DISCARDED only when another
entry was applied at its index. Losing leadership proves nothing, so callers wait a little longer for a definite outcome
and then receive UNKNOWN.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from node.consensus.contract import Clock, LogEntry, ProposalCallback, ProposalOutcome, ProposalStatus, StateMachine
from node.consensus.interfaces import ConsensusConfig, FatalRaftError, RaftLog
from node.consensus.raft_state import RaftState

APPLY_ENTRIES_MAX = 256
APPLY_TOGETHER = 32
APPLY_S_MAX = 0.02  # for each loop iteration: a node that replays hours of log must stay in contact with its peers


@dataclass(slots=True)
class Proposal:
    data: bytes
    callback: ProposalCallback
    size: int
    term: int = 0
    deadline: float = 0.0  # when the outcome becomes UNKNOWN; 0 while this node leads

    def finish(self, status: ProposalStatus, position: int = 0, result: object = None) -> None:
        self.callback(ProposalOutcome(status, position, result))


class Proposals:
    """The proposals that are in the log and have no outcome yet, by log index.

    One index can hold several proposals from different terms of this node.
    """

    def __init__(self, unknown_after_s: float) -> None:
        self._unknown_after_s = unknown_after_s
        self._pending: dict[int, list[Proposal]] = {}
        self._deadline = 0.0
        self.finished_count = 0
        self.finished_bytes = 0

    @property
    def deadline(self) -> float:
        """Return when the next proposal's outcome becomes UNKNOWN, or 0 if none is due."""
        return self._deadline

    def appended(self, proposal: Proposal, index: int, term: int) -> None:
        proposal.term = term
        proposal.data = b""
        self._pending.setdefault(index, []).append(proposal)

    def refuse(self, proposals: Iterable[Proposal], status: ProposalStatus) -> None:
        for proposal in proposals:
            self._finish(proposal, status)

    def applied(self, entries: Sequence[LogEntry], results: Sequence[object]) -> None:
        if not self._pending:
            return
        for entry, result in zip(entries, results, strict=True):
            for proposal in self._pending.pop(entry.position, ()):
                if proposal.term == entry.term:
                    self._finish(proposal, ProposalStatus.APPLIED, entry.position, result)
                else:
                    self._finish(proposal, ProposalStatus.DISCARDED)

    def lead_lost(self, now: float) -> None:
        """Start the UNKNOWN deadline of pending proposals, which the next leader may or may not commit."""
        deadline = now + self._unknown_after_s
        for proposals in self._pending.values():
            for proposal in proposals:
                proposal.deadline = proposal.deadline or deadline
        if self._pending:
            self._deadline = self._deadline or deadline

    def expire(self, now: float) -> None:
        if not self._deadline or now < self._deadline:
            return
        self._deadline = 0.0
        for index, proposals in list(self._pending.items()):
            for proposal in list(proposals):
                if proposal.deadline and now >= proposal.deadline:
                    proposals.remove(proposal)
                    self._finish(proposal, ProposalStatus.UNKNOWN)
                elif proposal.deadline:
                    self._deadline = min(self._deadline or proposal.deadline, proposal.deadline)
            if not proposals:
                del self._pending[index]

    def stop(self) -> None:
        pending, self._pending = self._pending, {}
        for proposals in pending.values():
            self.refuse(proposals, ProposalStatus.UNKNOWN)

    def _finish(self, proposal: Proposal, status: ProposalStatus, position: int = 0, result: object = None) -> None:
        self.finished_count += 1
        self.finished_bytes += proposal.size
        proposal.finish(status, position, result)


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
