"""Plays all workloads together, in place of the ledger's clients, while days pass and nodes fail."""

from __future__ import annotations

import asyncio
import traceback

from node.ledger.columns import SUB_ACCOUNT_KINDS
from node.ledger.ruleset import SAFEGUARDS
from node.ledger.statuses import TransferCode
from node.service.accounts.sub_accounts import SubAccounts
from tests.simulation.platform.town import Town
from tests.simulation.platform.workloads import WORKLOADS
from tests.simulation.requests import KES

HOUR_NS = 3_600 * 10**9
NIGHTS = 0.06  # the share of operations that move all clocks forward
SETTLING_S = 2.5  # for the nodes to agree on the time, and for each job's next look
_OF_DAILY_RUNS = (
    lambda move: move.code == TransferCode.INTEREST,
    lambda move: move.code == TransferCode.DEBT_FEE and move.reference,
    lambda move: move.narrative.startswith(b"Standing order"),
)


class People:
    """What simulated and real clusters share. A subclass moves the clocks and waits for the jobs."""

    def __init__(self, world):
        self._world, self._town = world, Town(world)
        self._workloads = [build(self._town) for build in WORKLOADS.values()]
        self._actions = [action for one in self._workloads for action in one.actions()]
        self._servers, self._is_stopping = [], False
        world.oracles.on_entry = self._town.journal.note

    async def _set_up(self):
        await self._town.set_up()
        await asyncio.gather(*(one.set_up() for one in self._workloads))
        await asyncio.sleep(1.1)  # The daily runs note their first day.

    def _serve(self, start):
        self._servers = [start(self._reported(one.serve)) for one in self._workloads]

    def _by_client(self, ops):
        return [[op for op in ops if op.client == client] for client in range(self._world.settings.clients)]

    async def _act(self, ops):
        for op in ops:
            await asyncio.sleep(2 * op.think_s)
            if self._is_stopping:
                return
            rng = self._world.rng("operation", str(op.number))
            if op.choice < NIGHTS:
                self._pass_night(rng)
            else:
                action = rng.choice(self._actions)
                self._world.trace.note(f"op {op.number} {action.__qualname__}")
                await action(rng)

    def _pass_night(self, rng):
        self._pass_time(rng.choice((1, 10, 24, 24, 60)))

    def _pass_time(self, hours):
        self._world.trace.note(f"{hours} hours pass")
        self._advance_clocks(hours)

    def _advance_clocks(self, hours):
        raise NotImplementedError

    async def _settle(self):
        """Wait until the log has stopped growing."""
        raise NotImplementedError

    async def _resolve(self):
        for one in self._workloads:
            await one.finish()
        await self._settle()
        self._pass_time(24)
        await self._settle()
        for task in self._servers:
            task.cancel()
        for one in self._workloads:
            await one.check()
        self._town.check()

    async def _reported(self, work, *arguments):
        try:
            await work(*arguments)
        except Exception:
            self._world.oracles.violation(f"a workload failed: {traceback.format_exc(-3)}")


class SimulatedPeople(People):
    def __init__(self, world):
        super().__init__(world)
        self._clients = []
        self.history, self.is_set_up, self.is_resolved = [], False, False
        world.oracles.on_entry = self._note
        self._is_awaited = None  # selects the move of a daily run after which the leader is killed
        self.in_next_daily_run = None  # a fault that follows the next move of any daily run

    def _note(self, entry, result, store):
        journal, known = self._town.journal, len(self._town.journal.moves)
        journal.note(entry, result, store)
        moves = journal.moves[known:]
        if self.in_next_daily_run and any(selects(one) for selects in _OF_DAILY_RUNS for one in moves):
            self._world.timeline.after(0.0, self.in_next_daily_run)
            self.in_next_daily_run = None
        elif self._is_awaited is not None and any(map(self._is_awaited, moves)):
            self._is_awaited = None
            self._world.timeline.after(0.0, self._kill_leader)

    def _kill_leader(self):
        for process in filter(None, self._processes()):
            if process.engine.status().ready and not self._is_stopping:
                self._town.count("leader killed in a daily run")
                process.machine.crash("kill -9 in a daily run")

    @property
    def is_idle(self):
        return all(one.done() for one in self._clients)

    async def set_up(self):
        await self._reported(self._set_up)

    async def _set_up(self):
        while any(one.store.rules < SAFEGUARDS or not one.store.personal.keys for one in self._processes()):
            await asyncio.sleep(0.1)
        await super()._set_up()
        self.is_set_up = True

    def start(self):
        self._serve(start := self._world.client_loop.create_task)
        self._clients = [start(self._reported(self._act, ops)) for ops in self._by_client(self._world.plan.ops)]

    def stop_asking(self):
        self._is_stopping = True

    def _pass_night(self, rng):
        super()._pass_night(rng)
        self._is_awaited = rng.choice((None, *_OF_DAILY_RUNS))

    def _advance_clocks(self, hours):
        self._world.oracles.skipped_s += hours * 3_600
        for machine in self._world.machines.values():
            machine.clock.wall_offset_ns += hours * HOUR_NS

    async def resolve(self):
        await self._reported(self._resolve)
        self.is_resolved = True

    async def _resolve(self):
        await super()._resolve()
        for process in self._processes():
            cached, rebuilt = process.services.view.cached(SubAccounts), SubAccounts(process.store)
            is_same = all([*cached.all_of(kind, KES)] == [*rebuilt.all_of(kind, KES)] for kind in SUB_ACCOUNT_KINDS)
            self._town.require(is_same, f"{process.node_id}'s index of sub-accounts differs from its store")

    async def _settle(self):
        position = -1
        while position != (position := self._town.journal.position):
            await asyncio.sleep(SETTLING_S)

    def _processes(self):
        return [machine.process for machine in self._world.machines.values()]
