"""Runs a whole benchmark: creates accounts, runs each workload with warm-up and repeats, and verifies the ledger.

On request, it also measures the time from kill -9 of all nodes to the first transfer, and overload: the same work with
ten and a hundred times as many callers.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

import uvloop
from kibubu.ledger.v1 import ledger_pb2

from cluster.bench import meters, unary
from cluster.bench.accounts import BenchAccounts
from cluster.bench.api.rows import ApiRows
from cluster.bench.bare import baseline_server
from cluster.bench.load import CallLoad, Load, TransferFeed, payment_call, transfer_call
from cluster.bench.measurement import (
    CLIENT_DEADLINE_S,
    Baseline,
    Measurement,
    Run,
    run_for_reference,
    run_repeats,
    summary,
    warm_up,
)
from cluster.bench.population import PopulationFeed, population_payment_call
from cluster.bench.salaries.row import measure_salaries
from cluster.bench.ussd import UssdLoad
from cluster.bench.workloads import (
    API_ROWS,
    BULK,
    PAYMENTS,
    TRANSFERS,
    UNARY,
    USSD,
    USSD_SESSIONS,
    Size,
    Target,
    Timing,
    Workload,
)
from cluster.clients import operator_client
from cluster.operations import inspection
from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, ask_leader, operator_caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import checks, find_leader, wait_healthy
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import CODE_BENCH, LEDGER_KES, STATUS_OK

SERVING_S_MAX = 5.0  # the target
RESTART_GIVE_UP_S = 600.0

UNARY_WARM_UP_TIMES = 3  # Node.js compiles code only after it has run thousands of times.
SIZE = Size()

OVERLOAD_TIMES = (1, 10, 100)
CALLERS_MAX = 10_000
TRANSFERS_IN_FLIGHT_MAX = 400_000  # 51 MB of records, the most that the generator can hold.
GOODPUT_SHARE_MIN = 0.9  # the target


@dataclass(frozen=True, slots=True)
class Restart:
    """Recovery times, in seconds since the kill."""

    stored: int
    first_transfer_s: float  # Until a transfer is committed on a majority and answered.
    all_nodes_s: float  # Until every node serves requests.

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
            answer = ask_leader(caller, request)
        except KibubuError as error:
            if time.monotonic() > end_s:
                raise RuntimeError(f"no transfer is accepted: {error}") from error
            continue
        if answer.results[0].status != STATUS_OK:
            raise RuntimeError(f"the first transfer is refused: {answer.results[0].status_name}")
        return


class WrongBooksError(RuntimeError):
    """The ledger failed verification after the run, so the figures are invalid."""


@dataclass(slots=True)
class Results:
    rows: list[Measurement] = field(default_factory=list)
    memory: list[meters.Footprint] = field(default_factory=list)
    peaks: list[int] = field(default_factory=list)  # The highest anonymous memory of any node during each row.
    restarts: list[Restart] = field(default_factory=list)


def measure(
    layout: Layout, wanted: list[Workload], pace: Timing, say: Say, *, size: Size = SIZE, restart: bool = False
) -> Results:
    """Measure every workload at each ledger size. Raises WrongBooksError if the ledger is wrong afterwards."""
    present = available(wanted, say)
    with verified_accounts(layout, present, size, say) as people, ExitStack() as stack:
        results, api = Results(memory=people.memory), ApiRows(people, pace, stack)

        def measure_all() -> None:
            for setting in present:
                with meters.MemoryPeak(layout) as peak:
                    results.rows.append(measure_one(people, replace(setting, stored=people.stored), pace, api))
                results.peaks.append(peak.anonymous_bytes)

        if size.accounts > len(people.accounts):
            measure_all()  # the baseline for the large ledger's speed
            people.grow(size.accounts)
            present = [replace(setting, accounts=size.accounts) for setting in present]
        for stored in sorted(size.stored):
            people.fill(stored)
            results.memory.append(meters.current_footprint(layout, size.accounts, stored))
            say(results.memory[-1].line())
            measure_all()
            for _ in range(pace.repeats if restart else 0):
                results.restarts.append(measure_restart(layout, people.caller, people.accounts, people.stored))
                say(results.restarts[-1].line())
    return results


@contextmanager
def verified_accounts(layout: Layout, wanted: list[Workload], size: Size, say: Say) -> Iterator[BenchAccounts]:
    """Yield the workloads' accounts. Raises WrongBooksError if the ledger is wrong after the block."""
    with operator_caller(layout, deadline_s=60) as caller:
        yield BenchAccounts(layout, caller, wanted, size, say)
        check_books(layout, caller, say)


def available(wanted: list[Workload], say: Say) -> list[Workload]:
    """Return the workloads, without those that need a program that this machine lacks."""
    if any(setting.what == UNARY for setting in wanted) and (reason := unary.ready()):
        say(reason)
        return [setting for setting in wanted if setting.what != UNARY]
    return wanted


def check_books(layout: Layout, caller: Caller, say: Say) -> None:
    verdict = inspection.verify(layout, caller, say, together=True)
    if not verdict.ok:
        raise WrongBooksError("the books are not right: " + "; ".join(verdict.problems))


def measure_one(people: BenchAccounts, setting: Workload, pace: Timing, api: ApiRows | None = None) -> Measurement:
    layout, caller, say = people.layout, people.caller, people.say
    reference = meters.synced_records_per_second(layout.home, setting.batch, min(pace.seconds, 1.0))
    load_average_before = os.getloadavg()[0]
    leader_id, bare, beside = find_leader(caller, layout), None, None
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        before = meters.decisions(layout, leader_id) if setting.fraud_in_path else Counter[str]()
        if setting.what in API_ROWS and api is not None:
            runs, bare = runner.run(api.measure(setting))
        elif setting.what == BULK:
            runs, beside = runner.run(measure_salaries(layout, caller, leader_id, setting, people.payers, pace))
        else:
            runs = runner.run(_repeats(people, leader_id, setting, pace))
            bare = runner.run(_bare(people, setting, pace)) if _is_a_call_each(setting) else None
    if find_leader(caller, layout) != leader_id:
        say(f"{setting.name}: the leader changed during the run, so the CPU times of leader and followers are mixed")
    if setting.fraud_in_path:
        runs[-1].tally.others.update(meters.decisions(layout, leader_id) - before)  # Includes the warm-up.
    measured = replace(summary(setting, runs, reference, load_average_before, bare), beside=beside)
    say(line_of(measured))
    return measured


def line_of(measured: Measurement) -> str:
    parts = ", ".join(
        f"{role} {measured.cpu_us_by_role[role]:.2f}" for role in meters.ROLES if measured.cpu_us_by_role[role]
    )
    noise = measured.foreign_cores.median
    disturbed = f"; disturbed: other programs took {noise:.2f} cores" if noise > meters.NOISE_CORES else ""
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
        if measured.p99_times:
            others += f", p99 {beside.calm_p99_ms:.1f} ms: x{measured.p99_times:.2f} beside it"
    p99 = f"p99 {measured.p99_ms.median:.1f} ms" if measured.has_p99 else f"no p99 of {measured.calls:,} calls"
    return (
        f"{measured.setting.name}: {measured.per_second.median:,.0f}/s, {measured.cpu_us_each.median:.2f} us CPU each "
        f"({parts}), p50 {measured.p50_ms.median:.1f} ms, {p99}, silence {measured.silence_ms:.0f} ms"
        f"{others}{disturbed}"
    )


def _is_a_call_each(setting: Workload) -> bool:
    """Return whether each transfer is an RPC of its own, so that gRPC overhead dominates."""
    return setting.what == UNARY or (setting.what == TRANSFERS and setting.batch == setting.clients == 1)


async def _bare(people: BenchAccounts, setting: Workload, pace: Timing) -> Baseline:
    async with (
        baseline_server(people.layout) as address,
        operator_client(people.layout, deadline_s=CLIENT_DEADLINE_S, address=address) as client,
        await load_of(people, address, client, setting) as load,
    ):
        await load.run(pace.warm_up_s * UNARY_WARM_UP_TIMES)
        seconds, tally = await run_for_reference(load, pace.seconds)
    return Baseline(tally.done / seconds, tally.latencies.quantile_ms(0.5))


async def _repeats(people: BenchAccounts, leader_id: str, setting: Workload, pace: Timing) -> list[Run]:
    if setting.what == UNARY:
        pace = replace(pace, warm_up_s=pace.warm_up_s * UNARY_WARM_UP_TIMES)
    meter = meters.Meter.of_cluster(people.layout, leader_id)
    async with operator_client(people.layout, deadline_s=CLIENT_DEADLINE_S) as client:
        make_load = partial(load_of, people, people.layout.api_address(leader_id), client, setting)
        best_per_s = await _best_per_second(await make_load(), pace) if setting.rate_share else 0.0
        async with await make_load(best_per_s * setting.rate_share) as load:
            return await run_repeats(load, meter, pace)


async def _best_per_second(load: Load, pace: Timing) -> float:
    """Return the highest rate that the load reaches. Raises RuntimeError if it completes nothing."""
    async with load:
        await warm_up(load, pace.warm_up_s)
        seconds, tally = await run_for_reference(load, pace.seconds)
    if not tally.done:
        raise RuntimeError(f"no rate was found for the open-loop load; answers: {dict(tally.others)}")
    return tally.done / seconds


async def load_of(
    people: BenchAccounts, address: str, client: Client, setting: Workload, per_second: float = 0.0
) -> Load:
    """Create the load generator for a workload. `per_second` makes payments and USSD screens open-loop."""
    clients, town = setting.clients, people.town if setting.of_town else None
    if setting.what == UNARY:
        return await unary.UnaryLoad.start(people.layout, address, people.accounts, clients)
    if setting.what in (USSD, USSD_SESSIONS):
        edge = people.layout.edge_address
        return UssdLoad(edge, people.payers, clients, setting.think_s, per_second, setting.what == USSD_SESSIONS)
    if setting.what == PAYMENTS and town:
        return CallLoad(population_payment_call(client, town), clients, per_second)
    if setting.what == PAYMENTS:
        return CallLoad(payment_call(client, people.payers.take, scored=setting.fraud_in_path), clients, per_second)
    if town:
        return CallLoad(transfer_call(client, setting, PopulationFeed(town, setting.batch)), clients)
    feed = TransferFeed(people.accounts, setting.batch, scored=setting.fraud_in_path)
    return CallLoad(transfer_call(client, setting, feed), clients)


@dataclass(frozen=True, slots=True)
class Overload:
    """Measures overload, by running the same work with ten and a hundred times as many callers.

    It reports the share of the best throughput that remains, and the latency of accepted calls.
    """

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
