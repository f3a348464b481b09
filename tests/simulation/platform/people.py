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
    None,
    lambda move: move.code == TransferCode.INTEREST,
    lambda move: move.code == TransferCode.DEBT_FEE and move.reference,
    lambda move: move.narrative.startswith(b"Standing order"),
)


class People:
    def __init__(self, world):
        self._world, self._town = world, Town(world)
        self._workloads = [build(self._town) for build in WORKLOADS.values()]
        self._actions = [getattr(one, name) for one in self._workloads for name in dir(one) if name.startswith("do_")]
        self._clients, self._servers, self._is_stopping = [], [], False
        self.history, self.is_set_up, self.is_resolved = [], False, False
        world.oracles.on_entry = self._note
        self._is_awaited = None  # selects the move of a daily run after which the leader is killed

    def _note(self, entry, result, store):
        journal, known = self._town.journal, len(self._town.journal.moves)
        journal.note(entry, result, store)
        if self._is_awaited is not None and any(map(self._is_awaited, journal.moves[known:])):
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
        await self._town.set_up()
        await asyncio.gather(*(one.set_up() for one in self._workloads))
        await asyncio.sleep(1.1)  # The daily runs note their first day.
        self.is_set_up = True

    def start(self):
        world, start = self._world, self._world.client_loop.create_task
        self._servers = [start(self._reported(one.serve)) for one in self._workloads]
        for client in range(world.settings.clients):
            self._clients.append(start(self._reported(self._act, [op for op in world.plan.ops if op.client == client])))

    def stop_asking(self):
        self._is_stopping = True

    async def _act(self, ops):
        for op in ops:
            await asyncio.sleep(2 * op.think_s)
            if self._is_stopping:
                return
            rng = self._world.rng("operation", str(op.number))
            if op.choice < NIGHTS:
                self._pass_time(rng.choice((1, 10, 24, 24, 60)))
                self._is_awaited = rng.choice(_OF_DAILY_RUNS)
            else:
                action = rng.choice(self._actions)
                self._world.trace.note(f"op {op.number} {action.__qualname__}")
                await action(rng)

    def _pass_time(self, hours):
        self._world.trace.note(f"{hours} hours pass")
        self._world.oracles.skipped_s += hours * 3_600
        for machine in self._world.machines.values():
            machine.clock.wall_offset_ns += hours * HOUR_NS

    async def resolve(self):
        await self._reported(self._resolve)
        self.is_resolved = True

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
        for process in self._processes():
            cached, rebuilt = process.services.view.cached(SubAccounts), SubAccounts(process.store)
            is_same = all([*cached.all_of(kind, KES)] == [*rebuilt.all_of(kind, KES)] for kind in SUB_ACCOUNT_KINDS)
            self._town.require(is_same, f"{process.node_id}'s index of sub-accounts differs from its store")

    async def _settle(self):
        """Wait until the log has stopped growing."""
        position = -1
        while position != (position := self._town.journal.position):
            await asyncio.sleep(SETTLING_S)

    def _processes(self):
        return [machine.process for machine in self._world.machines.values()]

    async def _reported(self, work, *arguments):
        try:
            await work(*arguments)
        except Exception:
            self._world.oracles.violation(f"a workload failed: {traceback.format_exc(-3)}")
