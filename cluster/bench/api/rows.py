"""Measures the API workloads: complete requests to pay, their acceptance alone (also open-loop), and callbacks."""

from __future__ import annotations

import asyncio
import socket
import statistics
import time
from contextlib import ExitStack
from itertools import pairwise

from kibubu.business.v1.callbacks_pb2 import Registration

from cluster.bench.accounts import BenchAccounts
from cluster.bench.api.businesses import (
    HttpLoad,
    Received,
    Shop,
    check_requests,
    open_shops,
    pay_shops,
    receiving,
    requests_to_pay,
)
from cluster.bench.api.journeys import checked_journeys
from cluster.bench.api.servers import Server, another_edge, bare_endpoint
from cluster.bench.load import Tally
from cluster.bench.measurement import ANSWER_S_MAX, CLIENT_DEADLINE_S, Baseline, Run, run_repeats
from cluster.bench.meters import Meter, cost
from cluster.bench.workloads import API_CALLBACKS, API_JOURNEYS, RECEIVERS, Timing, Workload
from cluster.clients import operator_client
from kibubu_client import Client
from kibubu_shared.admin.layout import EDGE
from kibubu_shared.admin.nodes.health import find_leader

RECEIVER_DELAY_S = 0.05
WAITING_PER_S = 2_000  # Callbacks queued in advance for each second of a repeat and its warm-up.
_POLL_S = 0.01


class ApiRows:
    """Runs the API workloads. Businesses are created on first use, so that earlier workloads run without them."""

    def __init__(self, people: BenchAccounts, pace: Timing, stack: ExitStack) -> None:
        self._layout, self._caller, self._payers = people.layout, people.caller, people.payers
        self._pace, self._stack = pace, stack
        self._listeners: list[socket.socket] = []
        self._shops: list[Shop] = []
        self._best_per_s = 0.0

    async def measure(self, setting: Workload) -> tuple[list[Run], Baseline | None]:
        """Run one API workload and return its repeats and baseline, if any.

        Raises RuntimeError if the result is invalid.
        """
        if not self._shops:
            self._shops, self._listeners = open_shops(self._caller, self._stack, RECEIVERS)
        async with operator_client(self._layout, deadline_s=CLIENT_DEADLINE_S) as client:
            if setting.what == API_JOURNEYS:
                return await self._journeys(client, setting), None
            if setting.what == API_CALLBACKS:
                return [await self._callbacks(client) for _ in range(self._pace.repeats)], None
            if not setting.rate_share:
                return await self._requests(client, setting), await self._bare(setting)
            if not self._best_per_s:
                await self._requests(client, setting)
            return await self._requests(client, setting, self._best_per_s * setting.rate_share), None

    async def _journeys(self, client: Client, setting: Workload) -> list[Run]:
        with another_edge(self._layout) as edge:
            shops, listeners = self._shops, self._listeners
            async with checked_journeys(edge.address, client, shops, listeners, self._payers, setting.clients) as load:
                return await run_repeats(load, self._meter(edge), self._pace)

    async def _requests(self, client: Client, setting: Workload, per_second: float = 0.0) -> list[Run]:
        before = await check_requests(client, self._shops)
        async with receiving(self._listeners, RECEIVER_DELAY_S):
            with another_edge(self._layout) as edge:
                runs = await self._repeats(edge, setting, per_second)
        if await check_requests(client, self._shops) - before < sum(run.tally.done for run in runs):
            raise RuntimeError("the ledger has fewer requests to pay than the edge has accepted")
        if not per_second:
            self._best_per_s = statistics.median(run.tally.done / run.seconds for run in runs)
        return runs

    async def _bare(self, setting: Workload) -> Baseline:
        with bare_endpoint(self._layout) as server:
            runs = await self._repeats(server, setting)
        return Baseline(
            statistics.median(run.tally.done / run.seconds for run in runs),
            statistics.median(run.tally.latencies.quantile_ms(0.5) for run in runs),
            statistics.median(run.cost.cpu_s[EDGE] * 1e6 / max(run.tally.done, 1) for run in runs),
        )

    async def _repeats(self, server: Server, setting: Workload, per_second: float = 0.0) -> list[Run]:
        request = requests_to_pay(self._shops, self._payers)
        async with HttpLoad(server.address, request, setting.clients, per_second) as load:
            return await run_repeats(load, self._meter(server), self._pace)

    async def _callbacks(self, client: Client) -> Run:
        """Measure callback delivery: customers pay while no edge runs, then an edge starts and sends the backlog.

        A callback's latency is the time from the end of the warm-up until it was answered.
        """
        for shop in self._shops:
            registration = Registration(dialect="daraja", confirmation_url=shop.callback_url)
            await client.register_addresses(shop.credential, shop.account_number, registration)
        whole_s = self._pace.warm_up_s + self._pace.seconds
        paid = await pay_shops(client, self._shops, self._payers, int(WAITING_PER_S * whole_s))
        async with receiving(self._listeners, RECEIVER_DELAY_S) as received:
            with another_edge(self._layout) as edge:
                meter = self._meter(edge)
                await _until_received(received, int(paid * self._pace.warm_up_s / whole_s))
                before, first, start_s = meter.read(), len(received.times_s), time.perf_counter()
                await _until_received(received, paid)
                seconds, spent = time.perf_counter() - start_s, cost(before, meter.read())
        gaps_s = (later - earlier for earlier, later in pairwise([start_s, *received.times_s[first:]]))
        tally = Tally(done=len(received.times_s) - first, silence_s=max(gaps_s, default=0.0))
        for time_s in received.times_s[first:]:
            tally.latencies.record(time_s - start_s)
        tally.others["sent again"] = received.repeats
        return Run(seconds, tally, spent)

    def _meter(self, server: Server) -> Meter:
        return Meter.of_cluster(self._layout, find_leader(self._caller, self._layout), server.process)


async def _until_received(received: Received, count: int) -> None:
    start_s = time.perf_counter()
    while len(received.times_s) < count:
        if time.perf_counter() - max([start_s, *received.times_s[-1:]]) > ANSWER_S_MAX:
            raise RuntimeError(f"{len(received.times_s):,} of {count:,} callbacks have arrived, and no more come")
        await asyncio.sleep(_POLL_S)
