"""One process of a node, from start to death: production's engine, journal, ledger store and services, over
the simulated clock, disk and network."""

from __future__ import annotations

import asyncio
import copy
import random
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from prometheus_client import CollectorRegistry

from node.assembly import NodeEnvironment, Services
from node.consensus.core import SafeRaft
from node.consensus.engine import RaftEngine
from node.consensus.interfaces import InstallSnapshotNow
from node.jobs.expiry import Expiry
from node.ledger.columns import AccountKind
from node.service import background
from node.service.accounts.sub_accounts import SubAccounts
from node.service.config import NodeConfig
from node.service.rpc.auth import RoleChecks
from node.service.rpc.errors import ServiceError
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import AppliedSignal, transfer_leadership
from node.service.settings.tariffs import TariffsInForce
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from node.storage.books.scrub import Scrubber
from node.storage.damage import DAMAGE
from node.storage.disk.host import Host
from node.storage.tariff_files import load_tariffs
from tests.simulation import requests
from tests.simulation.calls import AbortedError, CallError, Exchange, method_named
from tests.simulation.clock import Timer
from tests.simulation.loop import SimLoop
from tests.simulation.points import LOSES_POWER, PowerCutError
from tests.simulation.sidecar import SimFraudClient
from tests.simulation.snapshots import CLUSTER_ID, FOLDER, INCOMING, SimSnapshots, install_if_marked
from tests.simulation.watched import (
    SimBackground,
    SimJournal,
    SimTransport,
    Wakeup,
    WatchedConsensus,
    WatchedStore,
    with_points,
)

if TYPE_CHECKING:
    from tests.simulation.machine import Machine

PIN_KEY = b"s" * 32
UNSCORED_ALLOW_MAX_MINOR = 50_000
WAKE_S = (0.000_01, 0.000_06)  # until a thread that was woken runs
CHECKPOINT_ERROR_SEEN_S = 0.3
STATE_HASH_EVERY = 8
REDO_BYTES = 20_000  # so that account rows are stored long after they changed
ROWS_HELD = (4, 1_000_000)  # each start draws one: nodes that drop their rows all the time agree with those that do not
SCRUB_EVERY_S = 0.2
POWER_CUT_BEFORE_INSTALL = 0.3  # how often
_TARIFFS = load_tariffs()
MASTER_KEY = b"m" * 32


class Process:
    def __init__(self, machine: Machine) -> None:
        self.machine, self.world = machine, machine.world
        self.node_id, self.clock = machine.node_id, machine.clock
        self.rng = self.world.rng("process", self.node_id, str(machine.starts))
        self.incarnation = self.rng.getrandbits(64)
        self.rules_known = machine.rules_known
        self.alive = True
        self.doomed = False  # lost power where the node's own code caught the exception
        self.death_due: float | None = None  # a sync failed: by then it must have stopped
        self.paused = self.draining = False
        self.open_calls: dict[Exchange, None] = {}
        self.background: list[SimBackground] = []
        self._busy_until = self.world.timeline.now
        self._step_timer: Timer | None = None
        self._steps = 0
        self.loop = SimLoop(self.world.timeline, self.clock, self._loop_failed)
        self.sync_kinds: list[str] = []
        self._open_storage()
        self._build_engine()
        self.loop.run_inside(self._build_service)
        self._scrubber = Scrubber(self.store.database, self.journal)
        self._scrub_later()
        self.wake()

    # Wiring

    def _open_storage(self) -> None:
        plan, host = self.world.settings, self.storage_host()
        self.journal = SimJournal(self, Path("raft"), plan.journal_memory_bytes, host)
        self.reach("start.journal")
        install_if_marked(self, self.journal)
        rows_held = self.world.rng("rows", self.node_id, str(self.machine.starts)).choice(ROWS_HELD)
        self.store_config = StoreConfig(
            CLUSTER_ID, self.node_id,
            checkpoint_interval_s=plan.checkpoint_interval_s, state_hash_every=STATE_HASH_EVERY,
            rows_written_min=0, redo_bytes=REDO_BYTES, rows_held_min=rows_held,
            master_keys=(MASTER_KEY,) if plan.has_products else (),
        )  # fmt: skip
        self.store = LedgerStore(Path("ledger"), self.store_config, host)
        self.reach("start.ledger")

    def storage_host(self) -> Host:
        return Host(
            own_folder=lambda path: lambda: None,
            open_environment=lambda path, **_: self.machine.disk.open(path.name, self),
            open_folder=lambda path: self.machine.disk.open_folder(path.name, self),
            random_bytes=self.rng.randbytes,
            start=self._start_work,
            monotonic=self.clock.monotonic,
            free_bytes=lambda path: 1 << 40,
        )

    def _build_engine(self) -> None:
        world = self.world
        config = world.settings.consensus(self.node_id, CLUSTER_ID, world.node_ids)
        snapshots = SimSnapshots(self)
        self.watched = WatchedStore(self, self.store, snapshots.tidy)
        core_class: type[SafeRaft] = with_points(world.core_class)
        transport, randomness = SimTransport(self), random.Random(self.rng.random())
        self.engine = RaftEngine(
            config, self.journal, transport, self.clock, self.watched,
            randomness=randomness, core_class=core_class, snapshots=snapshots,
            room=lambda: self.machine.disk.room, on_fatal=self.machine.refused,
            rules=lambda: self.store.rules, state_hash=self.store.ledger_hash_kept,
        )  # fmt: skip
        self.engine._wakeup = Wakeup(self.wake)  # type: ignore[assignment]

    def _build_service(self) -> None:
        settings, store, metrics = self.world.settings, self.store, NodeMetrics(CollectorRegistry())
        self.consensus = WatchedConsensus(self, self.engine)
        config = NodeConfig(
            self.node_id, CLUSTER_ID, Path(), "", "", "", (), None, Path(), None,
            airtime_provider=settings.airtime_provider,
            unscored_allow_max_minor=UNSCORED_ALLOW_MAX_MINOR,
            scored_codes=(requests.CODE,) if settings.score_transfers else (),
        )  # fmt: skip
        around = NodeEnvironment(
            store, self.consensus, self.engine.time_ns, TariffsInForce(store, _TARIFFS), PIN_KEY, metrics,
            SimFraudClient(self, metrics), AppliedSignal(lambda: store.applied_position), self._leader, str,
            self._rules_known_by_all, lambda: True, self._found_damage,
        )  # fmt: skip
        self.services, self._handlers = Services(config, around), []
        server = SimpleNamespace(
            add_generic_rpc_handlers=self._handlers.extend, add_registered_method_handlers=lambda *_: None
        )
        self.services.add_to(RoleChecks(server) if settings.has_products else server)
        expiry = Expiry(WatchedConsensus(self, self.engine, "expire"), lambda: store.next_expiry_ns, around.time_ns)
        # Without products the other jobs have no work, and their polling would only slow the run down.
        for work in (
            expiry.run(),
            *(self.services.runners() if settings.has_products else [self.services.rules.run()]),
        ):
            background.start(work, self._job_failed)
        self._read_inside_apply()

    def _read_inside_apply(self) -> None:
        """Let a reader run when a new account has a number but no content yet, as another thread can."""
        rows, index = self.store._state.rows, self.services.view.cached(SubAccounts)

        def add(add_row: Callable[[], int] = rows.add) -> int:
            number = add_row()
            index.of(number, AccountKind.SAVINGS)
            return number

        rows.add = add

    def _rules_known_by_all(self) -> int:
        """As the engine of this process's release says it."""
        return min(self.rules_known, self.engine.rules_known())

    def _found_damage(self, error: BaseException) -> None:
        """On the service's loop: production ends the process in here."""
        self.machine.found_damage(error)
        raise asyncio.CancelledError

    # The scrubber's thread

    def _scrub_later(self) -> None:
        self.world.timeline.after(SCRUB_EVERY_S, self._scrub)

    def _scrub(self) -> None:
        if not self.alive:
            return
        try:
            if not self.paused:
                self._scrubber.step()
        except DAMAGE as error:
            self.machine.found_damage(error)
        else:
            self._scrub_later()

    def _leader(self) -> str:
        return self.engine.status().leader_id

    # Crash points and time

    def reach(self, point: str) -> None:
        """On the engine's thread: an exception is the end of it."""
        self.world.points.reach(self.node_id, point)

    def reach_in_loop(self, point: str) -> bool:
        """On the service's loop, where no exception ends a process; True = it lives on."""
        if self.alive:
            self.world.points.reach(self.node_id, point, lambda: self.machine.crash(point))
        return self.alive

    def spend(self, seconds: float) -> None:
        self.clock.ahead_s += seconds

    def syncing(self, environment: str, stage: str) -> None:
        kinds = {"raft": self.sync_kinds, FOLDER: ["snapshot.sync"], INCOMING: ["snapshot.sync"]}
        for kind in kinds.get(environment, ["ledger.checkpoint"]):
            try:
                if self.alive and self._steps:
                    self.reach(f"{kind}.{stage}")
            except PowerCutError:
                self.doomed = True
                raise

    def touching(self, step: str) -> None:
        """One of the journal or of a snapshot with their files; a start has points of its own."""
        if self.alive and self._steps:
            self.reach(step)

    def sync_failed(self, environment: str) -> None:
        """Of the journal: not one more word. A failed checkpoint promises nothing, but must end the node soon."""
        self.death_due = self.world.timeline.now + (0.0 if environment == "raft" else CHECKPOINT_ERROR_SEEN_S)

    # The engine's thread

    def wake(self) -> None:
        self._step_at(self.world.timeline.now + self.rng.uniform(*WAKE_S))

    def _step_at(self, when: float) -> None:
        if not self.alive or self.paused:
            return
        when = max(when, self._busy_until)
        if self._step_timer is not None:
            if self._step_timer[0] <= when:
                return
            self.world.timeline.cancel(self._step_timer)
        self._step_timer = self.world.timeline.at(when, self._step)

    def _step(self) -> None:
        self._step_timer = None
        if not self.alive or self.paused:
            return
        self.guarded(self._step_engine)
        if not self.alive:
            return
        now = self.world.timeline.now
        self._busy_until = now + self.clock.ahead_s + self.rng.uniform(*WAKE_S)
        self.clock.ahead_s = 0.0
        self._step_at(self._busy_until + self.clock.world_delay_s(self.engine.wait_s()))

    def _step_engine(self) -> None:
        self.engine.step()
        self._steps += 1
        if self._steps == 1:
            self.reach("start.stepped")
        self.world.oracles.stepped(self.engine.status())
        self.machine.note_membership()

    def guarded(self, action: Callable[[], None]) -> None:
        """Whatever ends the engine's thread ends the process; only what was planned is no violation."""
        try:
            action()
        except PowerCutError as cut:
            self.machine.crash(str(cut), silently=str(cut) in LOSES_POWER)
        except InstallSnapshotNow:
            silently = self.rng.random() < POWER_CUT_BEFORE_INSTALL
            self.machine.crash("starts anew to install a snapshot", silently=silently, restart_after_s=0.01)
        except Exception as error:
            self.machine.stopped_by_itself(error)
        else:
            due = self.death_due
            if due is not None and self.world.timeline.now >= due and self.machine.process is self:
                self.world.oracles.violation(f"{self.node_id} went on after a failed sync")

    def _start_work(self, work: Callable[[], None], name: str) -> SimBackground:
        if name == "kibubu-checkpoint":
            self.reach("checkpoint.begins")
        return self.start_background(work)

    def start_background(self, work: Callable[[], None]) -> SimBackground:
        return SimBackground(self, work)

    def _job_failed(self, error: BaseException) -> None:
        """Damaged data makes the node rebuild itself, as in production. No other error of a job may stop it."""
        if isinstance(error, DAMAGE):
            self.machine.found_damage(error)
        else:
            self._loop_failed(f"a job stopped the node: {error!r}")

    def _loop_failed(self, text: str) -> None:
        self.world.oracles.violation(f"{self.node_id}: {text}")

    # Calls

    def serve(self, exchange: Exchange) -> None:
        if self.draining:
            self.world.calls.fail(exchange, CallError("UNAVAILABLE", definite=True))
            return
        self.open_calls[exchange] = None
        exchange.handler = self.loop.create_task(self._serve(exchange))

    async def _serve(self, exchange: Exchange) -> None:
        if not self.reach_in_loop("serve.arrived"):
            return
        details = SimpleNamespace(
            method=f"/{method_named(exchange.method).containing_service.full_name}/{exchange.method}"
        )
        handler = next(filter(None, (one.service(details) for one in self._handlers)))
        try:
            response: Any = await handler.unary_unary(copy.deepcopy(exchange.request), exchange.context)
        except AbortedError as aborted:
            response = exchange.context.error
            if not isinstance(aborted.__context__, ServiceError):
                self._loop_failed(f"{exchange.method} failed: {aborted.__context__!r}")
            if response.code == "DEADLINE_EXCEEDED" and not response.definite:
                self.world.faults["outcome_unknown"] += 1
        if not self.reach_in_loop("serve.answers"):
            return
        self.open_calls.pop(exchange, None)
        self.world.calls.answer(self.node_id, exchange, response)
        self.reach_in_loop("serve.answered")

    # The end

    def pause(self) -> None:
        self.paused = True
        self.loop.pause()

    def resume(self) -> None:
        self.paused = False
        self.loop.resume()
        for work in self.background:
            work.resume()
        self.wake()

    def hand_over(self, then: Callable[[], None]) -> None:
        async def hand_over() -> None:
            if await transfer_leadership(self.consensus):
                self.world.faults["handed_over"] += 1
            if self.alive:
                then()

        self.loop.create_task(hand_over())

    def stop(self) -> None:
        """As SIGTERM does, once the calls are done: the engine ends, then the last checkpoint is written."""
        self.engine.stop()
        self.reach("stop.engine")
        self.store.close()
        if self.doomed:
            raise PowerCutError("ledger.checkpoint")
        self.reach("stop.ledger")

    def die(self, *, silently: bool) -> None:
        self.alive = False
        self.clock.ahead_s = 0.0
        self.world.timeline.cancel(self._step_timer)
        self.loop.kill()
        calls, self.open_calls = self.open_calls, {}
        for exchange in calls:
            if not silently:
                self.world.calls.fail(exchange, CallError("UNAVAILABLE", definite=False))
