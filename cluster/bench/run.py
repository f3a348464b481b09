"""Runs a whole benchmark: creates accounts, runs each workload with warm-up and repeats, and verifies the ledger.

On request, it also measures the time from kill -9 of all nodes to the first transfer, and overload: the same work with
ten and a hundred times as many callers.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from contextlib import closing
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

import uvloop
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.bench import unary
from cluster.bench.accounts import BenchAccounts, Size, create_bench_accounts, fill, grow
from cluster.bench.api.rows import ApiRows
from cluster.bench.bare import baseline_server
from cluster.bench.load import CallLoad, Load, TransferFeed, payment_call, transfer_call
from cluster.bench.measurement import (
    ANSWER_S_MAX,
    CLIENT_DEADLINE_S,
    Baseline,
    Measurement,
    Run,
    Timing,
    run_once,
    summary,
    warm_up,
)
from cluster.bench.meters import (
    NOISE_CORES,
    ROLES,
    Footprint,
    MemoryPeak,
    Meter,
    decisions,
    footprint,
    largest_memory,
    node_memory,
    synced_records_per_second,
)
from cluster.bench.population import PopulationFeed, population_payment_call
from cluster.bench.salaries.row import measure_salaries
from cluster.bench.ussd import UssdLoad
from cluster.bench.workloads import API_ROWS, BULK, PAYMENTS, TRANSFERS, UNARY, USSD, USSD_SESSIONS, Target, Workload
from cluster.clients import operator_client
from cluster.operations import inspection
from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import checks, find_leader, wait_healthy
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import CODE_BENCH, LEDGER_KES, STATUS_OK

SERVING_S_MAX = 5.0  # the target
RESTART_GIVE_UP_S = 600.0


@dataclass(frozen=True, slots=True)
class Restart:
    """Recovery times, in seconds since the kill."""

    stored: int
    first_transfer_s: float  # Until a transfer is committed on a majority and answered.
    all_nodes_s: float  # Until every node serves requests.

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        return (
            f"restart after kill -9 with {self.stored:,} transfers stored: the first transfer after "
            f"{self.first_transfer_s:.1f} s (target: {SERVING_S_MAX:g}), every node serves after "
            f"{self.all_nodes_s:.1f} s"
        )


def measure_restart(layout: Layout, caller: Caller, accounts: list[int], stored: int) -> Restart:
    """Kill and restart all nodes, and time the recovery. Raises RuntimeError if it takes more than ten minutes."""
    started_s = time.monotonic()
    for node_id in layout.node_ids:
        processes.kill(layout.pid_file(node_id))
    for node_id in layout.node_ids:
        start_service(layout, node_id)
    _transfer_until_taken(caller, accounts, started_s + RESTART_GIVE_UP_S)
    first_transfer_s = time.monotonic() - started_s
    every = checks(layout, caller, prometheus=False)
    problems = wait_healthy(
        {node_id: every[node_id] for node_id in layout.node_ids}, RESTART_GIVE_UP_S, lambda _: False
    )
    if problems:
        raise RuntimeError(f"not every node came back: {problems}")
    return Restart(stored, first_transfer_s, time.monotonic() - started_s)


def _transfer_until_taken(caller: Caller, accounts: list[int], end_s: float) -> None:
    transfer = ledger_pb2.Transfer(
        id=new_id(), debit_account=accounts[0], credit_account=accounts[1], amount_minor=1, ledger=LEDGER_KES,
        code=CODE_BENCH,
    )  # fmt: skip
    request = ledger_pb2.CreateTransfersRequest(transfers=[transfer])
    while True:
        try:
            answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers, request)
        except KibubuError as error:
            if time.monotonic() > end_s:
                raise RuntimeError(f"no transfer is accepted: {error}") from error
            continue
        if answer.results[0].status != STATUS_OK:
            raise RuntimeError(f"the first transfer is refused: {answer.results[0].status_name}")
        return


UNARY_WARM_UP_TIMES = 3  # Node.js compiles code only after it has run thousands of times.
SIZE = Size()


class WrongBooksError(RuntimeError):
    """The ledger failed verification after the run, so the figures are invalid."""


@dataclass(slots=True)
class Results:
    rows: list[Measurement] = field(default_factory=list)
    memory: list[Footprint] = field(default_factory=list)
    peaks: list[int] = field(default_factory=list)  # The highest anonymous memory of any node during each row.
    restarts: list[Restart] = field(default_factory=list)


def measure(
    layout: Layout, wanted: list[Workload], pace: Timing, say: Say, *, size: Size = SIZE, restart: bool = False
) -> Results:
    """Measure every workload at each ledger size. Raises WrongBooksError if the ledger is wrong afterwards."""
    results = Results()
    present = available(wanted, say)
    with operator_caller(layout, deadline_s=60) as caller, closing(ApiRows(layout, caller, pace)) as api:
        people = create_bench_accounts(layout, caller, present, size, say)
        is_large = size.accounts > len(people.accounts)
        if is_large:  # the baseline for the large ledger's speed
            _measure_all(layout, caller, present, people, pace, say, results, api)
            grow(layout, people, size.accounts, say)
            present = [replace(setting, accounts=size.accounts) for setting in present]
        results.memory += people.memory
        for stored in sorted(size.stored):
            fill(layout, people, stored, say)
            results.memory.append(footprint(largest_memory(node_memory(layout)), size.accounts, stored))
            say(results.memory[-1].line())
            _measure_all(layout, caller, present, people, pace, say, results, api)
            if restart:
                results.restarts += _restarts(layout, caller, people, pace.repeats, say)
        check_books(layout, caller, say)
    return results


def _measure_all(
    layout: Layout, caller: Caller, wanted: list[Workload], people: BenchAccounts, pace: Timing, say: Say,
    results: Results, api: ApiRows,
) -> None:  # fmt: skip
    for setting in wanted:
        with MemoryPeak(layout) as peak:
            row = measure_one(layout, caller, replace(setting, stored=people.stored), people, pace, say, api)
        results.rows.append(row)
        results.peaks.append(peak.anonymous_bytes)


def _restarts(layout: Layout, caller: Caller, people: BenchAccounts, repeats: int, say: Say) -> list[Restart]:
    found = []
    for _ in range(repeats):
        found.append(measure_restart(layout, caller, people.accounts, people.stored))
        say(found[-1].line())
    return found


def available(wanted: list[Workload], say: Say) -> list[Workload]:
    """Return the workloads, without those that need a program that this machine lacks."""
    if not any(setting.what == UNARY for setting in wanted):
        return wanted
    reason = unary.ready()
    if reason:
        say(reason)
    return [setting for setting in wanted if setting.what != UNARY or not reason]


def check_books(layout: Layout, caller: Caller, say: Say) -> None:
    verdict = inspection.verify(layout, caller, say, together=True)
    if not verdict.ok:
        raise WrongBooksError("the books are not right: " + "; ".join(verdict.problems))


def measure_one(
    layout: Layout,
    caller: Caller,
    setting: Workload,
    people: BenchAccounts,
    pace: Timing,
    say: Say,
    api: ApiRows | None = None,
) -> Measurement:
    reference = synced_records_per_second(layout.home, setting.batch, min(pace.seconds, 1.0))
    load_average_before = os.getloadavg()[0]
    leader_id, bare, beside = find_leader(caller, layout), None, None
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        before = decisions(layout, leader_id) if setting.fraud_in_path else Counter[str]()
        if setting.what in API_ROWS and api is not None and people.payers is not None:
            runs, bare = runner.run(api.measure(setting, people.payers))
        elif setting.what == BULK and people.payers is not None:
            runs, beside = runner.run(measure_salaries(layout, caller, leader_id, setting, people.payers, pace))
        else:
            runs = runner.run(_repeats(layout, leader_id, setting, people, pace))
            bare = runner.run(_bare(layout, setting, people, pace)) if _is_a_call_each(setting) else None
    if find_leader(caller, layout) != leader_id:
        say(f"{setting.name}: the leader changed during the run, so the CPU times of leader and followers are mixed")
    if setting.fraud_in_path:
        runs[-1].tally.others.update(decisions(layout, leader_id) - before)  # Includes the warm-up.
    measured = replace(summary(setting, runs, reference, load_average_before, bare), beside=beside)
    say(line_of(measured))
    return measured


def line_of(measured: Measurement) -> str:
    parts = ", ".join(f"{role} {measured.cpu_us_by_role[role]:.2f}" for role in ROLES if measured.cpu_us_by_role[role])
    noise = measured.foreign_cores.median
    disturbed = f"; disturbed: other programs took {noise:.2f} cores" if noise > NOISE_CORES else ""
    others = f" {measured.others}" if measured.others else ""
    setting = measured.setting
    if setting.what == USSD and not (setting.think_s or setting.rate_share):
        others += f"; {setting.clients / measured.per_second.median * 1_000:.0f} ms are its phones' own turns"
    if measured.bare is not None:
        others += f"; a server that only answers: {measured.bare.per_second:,.0f}/s, p50 {measured.bare.p50_ms:.1f} ms"
        others += f", {measured.bare.cpu_us_each:.2f} us CPU each" if measured.bare.cpu_us_each else ""
    if (beside := measured.beside) is not None:
        others += "".join(f"; {name} {setting.batch / took_s:,.0f}/s" for name, took_s in beside.steps_s.items())
        others += f"; the other payments alone take {beside.calm_cores:.2f} cores"
        others += (
            f", p99 {beside.calm_p99_ms:.1f} ms: x{measured.p99_times:.2f} beside it" if measured.p99_times else ""
        )
    p99 = f"p99 {measured.p99_ms.median:.1f} ms" if measured.has_p99 else f"no p99 of {measured.calls:,} calls"
    return (
        f"{measured.setting.name}: {measured.per_second.median:,.0f}/s, {measured.cpu_us_each.median:.2f} us CPU each "
        f"({parts}), p50 {measured.p50_ms.median:.1f} ms, {p99}, silence {measured.silence_ms:.0f} ms"
        f"{others}{disturbed}"
    )


def _is_a_call_each(setting: Workload) -> bool:
    """Return whether each transfer is an RPC of its own, so that gRPC overhead dominates."""
    return setting.what == UNARY or (setting.what == TRANSFERS and setting.batch == setting.clients == 1)


async def _bare(layout: Layout, setting: Workload, people: BenchAccounts, pace: Timing) -> Baseline:
    async with (
        baseline_server(layout) as address,
        operator_client(layout, deadline_s=CLIENT_DEADLINE_S, address=address) as client,
    ):
        load = await load_of(layout, address, client, setting, people)
        try:
            await load.run(pace.warm_up_s * UNARY_WARM_UP_TIMES)
            tally = await load.run(pace.seconds)
        finally:
            await load.close()
    return Baseline(tally.done / pace.seconds, tally.latencies.quantile_ms(0.5))


async def _repeats(layout: Layout, leader_id: str, setting: Workload, people: BenchAccounts, pace: Timing) -> list[Run]:
    async with operator_client(layout, deadline_s=CLIENT_DEADLINE_S) as client:
        make_load = partial(load_of, layout, layout.api_address(leader_id), client, setting, people)
        best_per_s = await _best_per_second(await make_load(), pace) if setting.rate_share else 0.0
        load = await make_load(best_per_s * setting.rate_share)
        try:
            await warm_up(load, pace.warm_up_s * (UNARY_WARM_UP_TIMES if setting.what == UNARY else 1))
            meter = Meter.of_cluster(layout, leader_id)  # After the warm-up, which starts the load's own processes.
            return [await run_once(load, meter, pace.seconds) for _ in range(pace.repeats)]
        finally:
            await load.close()


async def _best_per_second(load: Load, pace: Timing) -> float:
    """Return the highest rate that the load reaches. Raises RuntimeError if it completes nothing."""
    try:
        await warm_up(load, pace.warm_up_s)
        tally = await asyncio.wait_for(load.run(pace.seconds), pace.seconds + ANSWER_S_MAX)
    finally:
        await load.close()
    if not tally.done:
        raise RuntimeError(f"no rate was found for the open-loop load; answers: {dict(tally.others)}")
    return tally.done / pace.seconds


async def load_of(
    layout: Layout, address: str, client: Client, setting: Workload, people: BenchAccounts, per_second: float = 0.0
) -> Load:
    """Create the load generator for a workload. `per_second` makes payments and USSD screens open-loop."""
    if setting.what == UNARY:
        return await unary.UnaryLoad.start(layout, address, people.accounts, setting.clients)
    if setting.of_town and (town := people.town) is not None:
        if setting.what == PAYMENTS:
            return CallLoad(population_payment_call(client, town), setting.clients, per_second)
        return CallLoad(transfer_call(client, setting, PopulationFeed(town, setting.batch)), setting.clients)
    if setting.what in (PAYMENTS, USSD, USSD_SESSIONS):
        if people.payers is None:
            raise ValueError(f"{setting.name}: no customers were made")
        if setting.what == USSD_SESSIONS:
            return UssdLoad(layout.edge_address, people.payers, setting.clients, counts_sessions=True)
        if setting.what == USSD:
            return UssdLoad(layout.edge_address, people.payers, setting.clients, setting.think_s, per_second)
        return CallLoad(payment_call(client, people.payers, scored=setting.fraud_in_path), setting.clients, per_second)
    feed = TransferFeed(people.accounts, setting.batch, scored=setting.fraud_in_path)
    return CallLoad(transfer_call(client, setting, feed), setting.clients)


# Measures overload, by running the same work with ten and a hundred times as many callers.
#
# It reports the share of the best throughput that remains, and the latency of accepted calls.

OVERLOAD_TIMES = (1, 10, 100)
CALLERS_MAX = 10_000
TRANSFERS_IN_FLIGHT_MAX = 400_000  # 51 MB of records, the most that the generator can hold.
GOODPUT_SHARE_MIN = 0.9  # the target


@dataclass(frozen=True, slots=True)
class Overload:
    name: str
    callers: int
    best_per_second: float  # At any number of callers.
    goodput_per_second: float  # At the most callers.
    p99_ms: float  # Of accepted calls, including the client's queueing and retries.
    others: dict[str, int]  # Other answers, by name.
    peak_bytes: tuple[int, int]  # A node's peak memory, without overload and at the most callers.

    @property
    def share(self) -> float:
        return self.goodput_per_second / self.best_per_second

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "share": self.share}

    def line(self) -> str:
        others = f"; also answered: {self.others}" if self.others else ""
        return (
            f"overload, {self.name}: {self.goodput_per_second:,.0f}/s with {self.callers:,} callers, "
            f"{self.share:.2f} of the best {self.best_per_second:,.0f}/s (target: {GOODPUT_SHARE_MIN:g}), "
            f"p99 {self.p99_ms:,.0f} ms, the largest node held {self.peak_bytes[1] / 1e6:,.0f} MB at most "
            f"({self.peak_bytes[0] / 1e6:,.0f} without overload){others}"
        )


def overload_steps(setting: Workload) -> list[Workload]:
    """Return a workload and its overloaded variants.

    Empty for single-caller, open-loop, simulated or external loads.
    """
    if setting.what not in (TRANSFERS, PAYMENTS) or setting.clients == 1 or setting.rate_share or setting.of_town:
        return []
    callers = [setting.clients * times for times in OVERLOAD_TIMES]
    fitting = [one for one in callers if one <= CALLERS_MAX and one * setting.batch <= TRANSFERS_IN_FLIGHT_MAX]
    return [setting, *(replace(setting, clients=one, target=Target()) for one in fitting[1:])] if fitting[1:] else []


def with_overload(wanted: list[Workload]) -> list[Workload]:
    return [step for setting in wanted for step in overload_steps(setting)]


def overloads(wanted: list[Workload], rows: list[Measurement], peaks: list[int]) -> list[Overload]:
    """Group the rows and memory peaks of `with_overload(wanted)`, at one or more ledger sizes, into overload
    results.
    """
    found, remaining = [], list(zip(rows, peaks, strict=True))
    while remaining:
        for setting in wanted:
            count = len(overload_steps(setting))
            part, remaining = remaining[:count], remaining[count:]
            if part:
                found.append(_overload(part))
    return found


def _overload(part: list[tuple[Measurement, int]]) -> Overload:
    (first, peak_before), (last, peak) = part[0], part[-1]
    return Overload(
        name=first.setting.name,
        callers=last.setting.clients,
        best_per_second=max(row.per_second.median for row, _ in part),
        goodput_per_second=last.per_second.median,
        p99_ms=last.p99_ms.median,
        others=dict(last.others),
        peak_bytes=(peak_before, peak),
    )
