"""Plays a platform seed's operations on three real nodes while leaders are killed. `kibubu chaos --platform` runs this.

The workloads expect the journal to hold everything that an answer reflects. After each call, the node's new log entries
are therefore exported and applied to a ledger in this process, which the simulator's oracles watch.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import re
import signal
import sys
import time
from collections import Counter
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import grpc
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc

from cluster.chaos.cluster_under_test import NotRecoveredError, open_cluster
from cluster.chaos.faults.processes import leader_killed
from cluster.chaos.testbed import open_testbed
from cluster.chaos.traffic import Preload
from cluster.harness.probes import wait_for
from cluster.operations import inspection
from cluster.setup import config_files
from kibubu_client.attempts import MAYBE_HAPPENED, failure_of
from kibubu_client.channels import COMMAND_TO_NODE, TlsIdentity
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.calls import method_for
from kibubu_shared.admin.layout import CLUSTER_ID, FRAUD, NODE_IDS, Layout
from kibubu_shared.admin.nodes.health import listens
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.process.tasks import cancel_all
from node import assembly  # noqa: F401  # It loads the descriptors of all services.
from node.ledger.ruleset import NEWEST
from node.storage.books.ledger_store import LedgerStore, StoreConfig
from tests.simulation.calls import CallError
from tests.simulation.clock import EPOCH_NS
from tests.simulation.oracles import Oracles
from tests.simulation.plan import make_plan
from tests.simulation.platform import planted
from tests.simulation.platform.people import HOUR_NS, People
from tests.simulation.platform.town import MAKER
from tests.simulation.platform.workloads.savings import Savings
from tests.simulation.profiles import PLATFORM
from tests.simulation.trace import Trace

CALL_S, STEP_S_MAX, POLL_S = 10.0, 180.0, 0.1
QUIET_S = 4.0  # Every job looks for work at least once a second.
_ERROR = re.compile(r"^\S+ \S+ (?:ERROR|CRITICAL) kibubu.*", re.MULTILINE)
_STOPPING = (signal.SIGINT, signal.SIGTERM)


class SharedClock:
    """The wall clock of all nodes. It jumps to the start of an hour, so no day ends during the set-up or the checks."""

    def __init__(self, shims):
        self._controls = [one.control for one in shims.values()]

    @property
    def now(self):
        """Return the seconds since the simulator's epoch, by which the oracles judge the ledger's time."""
        return (time.time_ns() + self._controls[0].clock_offset_ns - EPOCH_NS) / 1e9

    def advance(self, hours):
        offset_ns = self._controls[0].clock_offset_ns
        offset_ns += hours * HOUR_NS - (time.time_ns() + offset_ns) % HOUR_NS
        for control in self._controls:
            control.clock_offset_ns = offset_ns


class RealCalls:
    """Replaces the simulated CallNetwork with gRPC."""

    def __init__(self, layout, store, oracles):
        self._layout, self._store, self._oracles, self._channels = layout, store, oracles, {}

    def _channel(self, address, who):
        if (address, who) not in self._channels:
            holder = tuple(who.split("/"))
            ensure_certificates(self._layout.certificates, [holder])
            identity = TlsIdentity(tls_paths(self._layout.certificates, *holder))
            self._channels[address, who] = grpc.aio.secure_channel(
                address, identity.channel_credentials(), identity.options(COMMAND_TO_NODE)
            )
        return self._channels[address, who]

    async def call(self, address, method, request, deadline_s, who):
        """Return the response. If the node dies before its log is read, the response counts as lost."""
        try:
            response = await method_for(request)(self._channel(address, who))(request, timeout=deadline_s)
            await self._read_log(address)
        except grpc.RpcError as error:
            leader, details = failure_of(error).leader, f"{method}: {error.details()}"
            # gRPC has several codes for a broken connection. A node's own failure is found in its log.
            code = "UNAVAILABLE" if error.code() in MAYBE_HAPPENED else error.code().name
            raise CallError(code, definite=False, leader=leader, details=details) from None
        return response

    async def _read_log(self, address):
        store, stub = self._store, admin_pb2_grpc.AdminServiceStub(self._channel(address, MAKER))
        request = admin_pb2.ExportLogRequest(from_position=store.applied_position + 1)
        async for page in stub.ExportLog(request, timeout=CALL_S):
            for one in page.entries:
                if one.position > store.applied_position:
                    entry = SimpleNamespace(position=one.position, term=0, data=one.entry)
                    self._oracles.applied(address, entry, *store.apply([entry]), store)
                if one.chain_hash != store.chain_hash_at(one.position):
                    self._oracles.violation(f"{address} has another entry or outcome at {one.position}")

    async def close(self):
        await asyncio.gather(*(one.close() for one in self._channels.values()))


class RealWorld:
    """The part of World that the town and the workloads use."""

    def __init__(self, cluster, store, seed):
        self.cluster, self.store, self.plan = cluster, store, make_plan(seed, PLATFORM)
        self.settings = replace(self.plan.settings, deadline_s=CALL_S, airtime_provider="connectors")
        self.node_ids, self.events, self.clock = cluster.layout.api_addresses, Counter(), SharedClock(cluster.shims)
        self.trace = Trace(self.clock, keep=True)
        self.oracles = Oracles(self.trace)
        self.calls = RealCalls(cluster.layout, store, self.oracles)

    def rng(self, *name):
        return random.Random(f"{self.plan.seed}/{'/'.join(name)}")


class RealPeople(People):
    async def run(self, kills):
        """Play the operations in one round for each kill, and check. Stop at the first violation."""
        world, rounds = self._world, max(kills, 1)
        plays = [partial(self._play, world.plan.ops[at::rounds], kills > 0) for at in range(rounds)]
        try:
            for step in (self._begin, self._save_overnight, *plays, self._resolve):
                task, end_s = asyncio.create_task(self._reported(step)), time.monotonic() + STEP_S_MAX
                while not (task.done() or world.oracles.violations):
                    await asyncio.wait([task], timeout=POLL_S)
                    self._town.require(time.monotonic() < end_s, f"the workloads are stuck after {STEP_S_MAX:g} s")
                if world.oracles.violations:
                    return
        finally:
            world.cluster.stop()
            await cancel_all(asyncio.all_tasks() - {asyncio.current_task()})
            await world.calls.close()

    async def _begin(self):
        while self._world.store.rules < NEWEST or not self._town.journal.documents["encryption", "master-key"]:
            await self._poll()
        await self._set_up()
        self._serve(asyncio.create_task)

    async def _save_overnight(self):
        """Real timing decides the order of the later operations, which may leave no deposit to earn interest."""
        savings = next(one for one in self._workloads if isinstance(one, Savings))
        await savings.do_save(self._world.rng("first deposit"))
        self._pass_time(24)

    async def _play(self, ops, has_kill):
        world = self._world
        clients = [asyncio.create_task(self._reported(self._act, own)) for own in self._by_client(ops)]
        if has_kill:
            busy_s = 2 * sum(op.think_s for op in ops) / world.settings.clients
            await asyncio.wait(clients, timeout=world.cluster.random.uniform(0.0, busy_s))
            self._town.require(all(map(world.cluster.runs, NODE_IDS)), "a node has stopped by itself")
            self._town.count("leader killed")
            await asyncio.to_thread(leader_killed, world.cluster)
        await asyncio.wait(clients)

    def _advance_clocks(self, hours):
        self._world.clock.advance(hours)

    async def _settle(self):
        """Count the leader's answers instead of seconds, so that a stalled cluster does not look like an idle one."""
        quiet = 0
        while quiet < QUIET_S / POLL_S:
            position = self._world.oracles.position
            await self._poll()
            quiet = quiet + 1 if position == self._world.oracles.position else 0

    async def _poll(self):
        await asyncio.sleep(POLL_S)
        await self._town.ask("LookupAccounts", MAKER, account_numbers=[1])


def _start(canary, testbed):
    """Start only the nodes and the fraud sidecar, with an empty ledger. The workloads play all other processes."""
    layout = testbed.layout
    config_files.prepare(layout)
    SharedClock(testbed.shims).advance(0)  # into the past, because a restore refuses a backup from the future
    for node in NODE_IDS if canary else ():
        layout.launches[node] = replace(layout.launch(node), prefix=(layout.python, "-m", planted.__name__, canary))
    for name in (FRAUD, *NODE_IDS):
        start_service(layout, name)
    if not wait_for(lambda: all(map(listens, (layout.fraud_address, *layout.api_addresses))), STEP_S_MAX):
        raise NotRecoveredError(f"the cluster did not start within {STEP_S_MAX:g} s")


def run(beside, seed, kills, *, keep=False, canary=""):
    """Return a run's problems, its events and its trace. `canary` names a fault to plant in the nodes."""
    with (
        open_testbed(beside, ("shim", "platform"), print, keep=keep, start=partial(_start, canary)) as testbed,
        open_cluster(testbed, print, seed, Preload(testbed.layout, print)) as cluster,
        closing(LedgerStore(testbed.layout.home / "replayed", StoreConfig(CLUSTER_ID, "replayed"))) as store,
    ):
        world = RealWorld(cluster, store, seed)
        asyncio.run(RealPeople(world).run(kills))
        problems = world.oracles.violations or inspection.verify(cluster.layout, cluster.caller, together=True).problems
        for node in NODE_IDS:
            log = cluster.layout.log_file(node).read_text("utf-8", "replace")
            problems += [f"{node} logged: {line}" for line in _ERROR.findall(log)]
    return {"problems": problems, "events": dict(sorted(world.events.items())), "trace": world.trace.lines}


def _stop(number, _):
    for one in _STOPPING:  # A second signal must not interrupt the removal of the cluster.
        signal.signal(one, lambda *_: None)
    sys.exit(128 + number)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--home", type=Path, required=True, help="the temporary cluster is made in this folder")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--kills", type=int, required=True)
    parser.add_argument("--keep", action="store_true")
    parser.add_argument("--summary", type=Path, required=True, help="write the results there, as JSON")
    asked = parser.parse_args()
    for one in _STOPPING:
        signal.signal(one, _stop)
    results = run(Layout(home=asked.home, port_base=0), asked.seed, asked.kills, keep=asked.keep)
    asked.summary.write_text(json.dumps(results), encoding="utf-8")


if __name__ == "__main__":
    main()
