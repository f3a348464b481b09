"""Measures the cost of the fraud check: payments with and without it, and the sidecar's call alone.

Two clusters stay up, and one of them does not call its sidecar. Short runs alternate between the two, so that other
load on the machine affects both about equally.
"""

from __future__ import annotations

import asyncio
import json
import re
import statistics
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass, field
from typing import Any

import grpc
import numpy as np
import uvloop
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc

from cluster.bench.accounts import BenchAccounts, Size, create_bench_accounts
from cluster.bench.measurement import CLIENT_DEADLINE_S, Run, Timing, run_once, summary, warm_up
from cluster.bench.meters import Meter, decisions
from cluster.bench.run import check_books, line_of, load_of
from cluster.bench.workloads import PAYMENTS, Workload
from cluster.clients import operator_client
from cluster.harness.temporary_cluster import temporary_cluster
from kibubu_client.channels import COMMAND_TO_SIDECAR, TlsIdentity
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.nodes import services
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.progress import Say
from node.ledger.features import COUNTS_BY_SCHEMA

SHARE_MIN = 0.95  # The target, as a share of the throughput without the check.
P99_MS_MAX, ONE_ROW_MS_MAX = 5.0, 0.5  # Latency targets for a call when a core is free.
WARM_UP_TIMES = 4  # A multiple of the usual warm-up, because a payer's first payments cost more.
ROWS = (1, 64, 256, 1_024, 8_000)
CALLS_MAX, CALL_ROWS_MAX = 2_000, 200_000  # Limits for each batch size.
_ON, _OFF = Workload(PAYMENTS, 1, 256, fraud_in_path=True), Workload(PAYMENTS, 1, 256)


@dataclass(frozen=True, slots=True)
class PairedRuns:
    """The median throughput and CPU time of alternating runs with and without the fraud check.

    Each pair of consecutive runs gives one throughput ratio. `share` is the mean of the middle half of those ratios,
    which lie between `share_low` and `share_high`. A median would be too coarse, because payments are answered 256 at a
    time.
    """

    share: float  # The fraction of the throughput that remains with the check.
    share_low: float
    share_high: float
    pairs: int
    on_per_second: float
    off_per_second: float
    on_cpu_us: float
    off_cpu_us: float
    decided: dict[str, int]

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        return (
            f"fraud check: {self.on_per_second:,.0f} payments/s with it, {self.off_per_second:,.0f} without: "
            f"{self.share:.3f} of the throughput (target: {SHARE_MIN:g}; half of {self.pairs} pairs of turns lie "
            f"between {self.share_low:.3f} and {self.share_high:.3f}); "
            f"{self.on_cpu_us:.1f} us CPU each against {self.off_cpu_us:.1f}; {self.decided}"
        )


@dataclass(frozen=True, slots=True)
class CallTimes:
    """The latency of scoring calls made one at a time, with no other load."""

    rows: int
    how: str
    p50_ms: float
    p99_ms: float

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        target = f" (target: under {ONE_ROW_MS_MAX:g} ms)" if self.rows == 1 else ""
        return (
            f"{self.rows:,} rows scored {self.how}: p50 {self.p50_ms:.2f} ms{target}, "
            f"p99 {self.p99_ms:.2f} ms (target: under {P99_MS_MAX:g})"
        )


def measure_fraud_cost(layout: Layout, pace: Timing, size: Size, say: Say) -> tuple[list[CallTimes], PairedRuns]:
    """Measure the fraud check's cost, using a second cluster without it. Raises WrongBooksError or ClusterError."""
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        calls = runner.run(call_times(layout))
    for one in calls:
        say(one.line())
    with (
        temporary_cluster(layout, "unchecked", say) as unchecked,
        operator_caller(layout, deadline_s=60) as caller,
        operator_caller(unchecked, deadline_s=60) as other_caller,
    ):
        _leave_out_the_check(unchecked, other_caller)
        sides = [
            _Side(of, asks, create_bench_accounts(of, asks, [setting], size, say), setting, find_leader(asks, of))
            for of, asks, setting in ((layout, caller, _ON), (unchecked, other_caller, _OFF))
        ]
        before = decisions(layout, sides[0].leader_id)
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(_take_turns(sides, pace))
        decided = decisions(layout, sides[0].leader_id) - before  # Includes the warm-up.
        turns = _turns_of(sides, decided, say)
        say(turns.line())
        for side in sides:
            check_books(side.layout, side.caller, say)
    return calls, turns


async def call_times(layout: Layout) -> list[CallTimes]:
    """Time scoring calls of several sizes on a stream, as nodes make them, and one row as a unary call."""
    shown = TlsIdentity(tls_paths(layout.certificates, "operator", OPERATOR))
    credentials, options = shown.channel_credentials(), shown.options(COMMAND_TO_SIDECAR)
    async with grpc.aio.secure_channel(layout.fraud_address, credentials, options=options) as channel:
        stub: Any = fraud_pb2_grpc.FraudServiceStub(channel)
        stream = stub.ScoreStream()

        async def ask(request: fraud_pb2.ScoreRequest) -> None:
            await stream.write(request)
            await stream.read()

        schema = (await stub.GetModel(fraud_pb2.GetModelRequest())).feature_schema
        found = [await _times(ask, _request(layout, schema, rows), "on the nodes' stream") for rows in ROWS]
        await stream.done_writing()
        await stream.read()  # read to the end, or gRPC's pending events block the next event loop
        return [*found, await _times(stub.Score, _request(layout, schema, 1), "as a call of its own")]


async def _times(ask: Callable[[fraud_pb2.ScoreRequest], Any], request: fraud_pb2.ScoreRequest, how: str) -> CallTimes:
    count = min(CALLS_MAX, max(100, CALL_ROWS_MAX // request.rows))
    times_ms = []
    for _ in range(count + count // 10):
        started_at = time.perf_counter()
        await ask(request)
        times_ms.append((time.perf_counter() - started_at) * 1e3)
    p50_ms, p99_ms = np.quantile(times_ms[count // 10 :], (0.5, 0.99)).tolist()
    return CallTimes(request.rows, how, p50_ms, p99_ms)


def _request(layout: Layout, schema: int, rows: int) -> fraud_pb2.ScoreRequest:
    """Build a request by repeating the golden test rows of the model's card."""
    card = json.loads((layout.fraud_model_dir / "card.json").read_text(encoding="utf-8"))
    golden = np.array(card["golden"]["rows"], dtype="<f4")
    features = np.zeros((rows, COUNTS_BY_SCHEMA[schema]), "<f4")
    features[:, : golden.shape[1]] = np.resize(golden, (rows, golden.shape[1]))
    return fraud_pb2.ScoreRequest(feature_schema=schema, rows=rows, features=features.tobytes())


@dataclass(slots=True)
class _Side:
    layout: Layout
    caller: Caller
    people: BenchAccounts
    setting: Workload
    leader_id: str
    runs: list[Run] = field(default_factory=list)


async def _take_turns(sides: list[_Side], pace: Timing) -> None:
    """Run the two clusters alternately, `pace.repeats` times each."""
    async with AsyncExitStack() as stack:
        ready = []
        for side in sides:
            client = await stack.enter_async_context(operator_client(side.layout, deadline_s=CLIENT_DEADLINE_S))
            load = await load_of(
                side.layout, side.layout.api_address(side.leader_id), client, side.setting, side.people
            )
            stack.push_async_callback(load.close)
            await warm_up(load, pace.warm_up_s * WARM_UP_TIMES)
            ready.append((side, load, Meter.of_cluster(side.layout, side.leader_id)))
        for _ in range(pace.repeats):
            for side, load, meter in ready:
                side.runs.append(await run_once(load, meter, pace.seconds))
            ready.reverse()  # Alternate which cluster runs first.


def _turns_of(sides: list[_Side], decided: Counter[str], say: Say) -> PairedRuns:
    """Summarise the runs of the cluster with the check and the cluster without it."""
    on, off = rows = [summary(side.setting, side.runs, 0.0, side.runs[0].load_average) for side in sides]
    for row in rows:
        say(line_of(row))
    pairs = zip(sides[0].runs, sides[1].runs, strict=True)
    shares = sorted(one.tally.done / other.tally.done for one, other in pairs)
    middle = shares[len(shares) // 4 : len(shares) - len(shares) // 4]
    return PairedRuns(
        statistics.fmean(middle), middle[0], middle[-1], len(shares), on.per_second.median, off.per_second.median,
        on.cpu_us_each.median, off.cpu_us_each.median, dict(decided),
    )  # fmt: skip


def _leave_out_the_check(layout: Layout, caller: Caller) -> None:
    """Remove the sidecar from the nodes' configuration and restart them, so that they score nothing."""
    for node_id in layout.node_ids:
        path = layout.config_file(node_id)
        text = path.read_text(encoding="utf-8")
        path.write_text(re.sub(r"^\[fraud\]\n(?:.+\n)*", "", text, flags=re.MULTILINE), encoding="utf-8")
    services.rolling_restart(layout, caller, layout.node_ids, lambda _: None)
