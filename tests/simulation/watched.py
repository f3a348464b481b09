"""The seams of a process with crash points in them: journal, transport, state machine, background work, core."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.consensus import messages
from node.consensus.contract import EngineStatus, LogEntry, ProposalCallback, ReadCallback
from node.consensus.core import SafeRaft
from node.consensus.engine import RaftEngine
from node.consensus.interfaces import TransportEvents
from node.storage.books.ledger_store import LedgerStore
from node.storage.disk.host import Host
from node.storage.journal.raft_log import RaftLog

if TYPE_CHECKING:
    from tests.simulation.process import Process

SEGMENT_BYTES = 64 << 10  # small, so that they are begun and recycled all the time
_KINDS = {
    messages._REQUEST_VOTE: "request_vote",
    messages._VOTE: "vote",
    messages._TERM_HINT: "term_hint",
    messages._APPEND: "append",
    messages._APPEND_REPLY: "append_reply",
    messages._PRE_VOTE: "pre_vote",
    messages._PRE_VOTE_GRANT: "pre_vote_grant",
    messages._TIMEOUT_NOW: "timeout_now",
    messages._PROMOTE: "promote",
    messages._SNAPSHOT_OFFER: "snapshot_offer",
    messages._SNAPSHOT_REQUEST: "snapshot_request",
    messages._SNAPSHOT_CHUNK: "snapshot_chunk",
    messages._SYNCS: "syncs",
    messages._WALL_CLOCK: "wall_clock",
}


class SimJournal(RaftLog):
    """The production journal; it only says what each sync makes durable."""

    def __init__(self, process: Process, path: Path, memory_bytes_max: int, host: Host) -> None:
        self.process = process
        super().__init__(
            path, cluster_id="sim", node_id=process.node_id, memory_bytes_max=memory_bytes_max, host=host,
            joins=process.machine.was_wiped, segment_bytes=SEGMENT_BYTES,
        )  # fmt: skip
        self._synced = (self.term, self.voted_for, self.base_index)
        self.durable_member = self.member

    def sync(self) -> None:
        if self.dirty:
            term, voted_for, base_index = self._synced
            kinds = []
            if self.last_index > self.durable_index:
                kinds.append("journal.entries")
            if self.durable_index < self._disk_last:
                kinds.append("journal.truncate")
            if (self.term, self.voted_for) != (term, voted_for):
                kinds.append("journal.vote")
            if self.base_index != base_index:
                kinds.append("journal.compact")
            if self._member_dirty:
                kinds.append("journal.member")
            self.process.sync_kinds = kinds
        is_written = self.dirty
        super().sync()
        self._synced = (self.term, self.voted_for, self.base_index)
        if is_written:
            self.durable_member = self.member


class SimTransport:
    """Implements interfaces.PeerTransport."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def start(self, events: TransportEvents) -> None:
        pass

    def send(self, peer_id: str, frame: bytes) -> bool:
        process = self._process
        kind = _KINDS.get(frame[0], "")
        if kind == "append" and not messages._APPEND_FORM.unpack_from(frame)[-1]:
            kind = "heartbeat"
        if kind:
            process.reach(f"send.{kind}.before")
        sent = process.world.network.send(process.node_id, peer_id, frame, process.clock.ahead_s)
        if kind and sent:
            process.reach(f"send.{kind}.after")
        return sent

    def renew(self) -> None:
        self._process.world.network.renew(self._process.node_id)

    def stop(self) -> None:
        pass


class Wakeup:
    """In place of the event that the engine's thread waits for."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.set = wake

    def wait(self, timeout: float) -> None:
        raise RuntimeError("the simulated engine never waits")


class WatchedStore:
    """Implements contract.StateMachine. Entry by entry, so that the oracles see the state at every position."""

    def __init__(self, process: Process, store: LedgerStore, tidy: Callable[[], None]) -> None:
        self._process, self._store, self._tidy = process, store, tidy

    def tick(self, now_ns: int) -> None:
        self._store.tick(now_ns)
        self._tidy()

    @property
    def applied_position(self) -> int:
        return self._store.applied_position

    @property
    def durable_position(self) -> int:
        return self._store.durable_position

    def apply(self, entries: Sequence[LogEntry]) -> list[object]:
        process = self._process
        process.reach("apply.before")
        results: list[object] = []
        for entry in entries:
            result = self._store.apply([entry])[0]
            process.world.oracles.applied(process.node_id, entry, result, self._store)
            process.world.judge_rules(self._store.rules)
            results.append(result)
        process.reach("apply.after")
        return results


class WatchedConsensus:
    """Implements contract.Consensus for the service of one process."""

    def __init__(self, process: Process, engine: RaftEngine, what: str = "propose") -> None:
        self._process, self._engine, self._what = process, engine, what

    def propose(self, data: bytes, callback: ProposalCallback) -> None:
        reach = self._process.reach_in_loop
        if self._what == "propose" and not reach("propose.before"):
            return
        if self._process.alive:
            self._engine.propose(data, callback)
            reach("propose.after" if self._what == "propose" else "expire.proposed")

    def read_index(self, callback: ReadCallback) -> None:
        if self._process.alive:
            self._engine.read_index(callback)

    def transfer_leadership(self, target: str, callback: Callable[[bool], None]) -> None:
        if self._process.alive:
            self._engine.transfer_leadership(target, callback)

    def status(self) -> EngineStatus:
        return self._engine.status()


class SimBackground:
    """Implements host.Background: work that another thread does and that ends in one step, some time later."""

    def __init__(self, process: Process, work: Callable[[], None]) -> None:
        self._process, self._work = process, work
        self._alive = True
        process.background.append(self)
        delay_s = process.rng.uniform(0.001, 0.02) * process.machine.disk.slowness
        process.world.timeline.after(delay_s, self._run)

    def is_alive(self) -> bool:
        return self._alive

    def join(self) -> None:
        """In the thread that waits for it: what ends the node there ends it here."""
        if self._is_due():
            self._finish()

    def resume(self) -> None:
        if self._alive:
            self._process.world.timeline.after(0.001, self._run)

    def _is_due(self) -> bool:
        return self._alive and self._process.alive and not self._process.paused

    def _run(self) -> None:
        if self._is_due():
            self._process.guarded(self._finish)

    def _finish(self) -> None:
        process = self._process
        self._alive = False
        process.background.remove(self)
        ahead_s = process.clock.ahead_s
        self._work()
        process.clock.ahead_s = ahead_s
        if process.doomed and not process.draining:
            process.machine.crash("ledger.checkpoint")


@cache  # Python optimises code for the classes that it meets, so all processes use the same class.
def with_points(core_class: type[SafeRaft]) -> type[SafeRaft]:
    base: Any = core_class.parts.leader

    class WatchedLeader(base):  # type: ignore[misc]
        def take_office(self) -> None:
            self._log.process.reach("lead.begins")
            super().take_office()
            self._log.process.reach("lead.began")

        def leave_office(self) -> None:
            super().leave_office()
            self._log.process.reach("lead.lost")

    return type("Watched", (core_class,), {"parts": core_class.parts._replace(leader=WatchedLeader)})
