"""Measures the cost of the fraud check: payments with and without it, and the sidecar's call alone.

Two clusters stay up, and one of them does not call its sidecar. Short runs alternate between the two, so that other
load on the machine affects both about equally.
"""

from __future__ import annotations

import json
import re
import statistics
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any

import grpc
import numpy as np
import uvloop
from kibubu.fraud.v1 import fraud_pb2, fraud_pb2_grpc

from cluster.bench.accounts import BenchAccounts
from cluster.bench.load import CallLoad, payment_call
from cluster.bench.measurement import CLIENT_DEADLINE_S, Run, run_once, summary, warm_up
from cluster.bench.meters import Meter, decisions
from cluster.bench.run import check_books, line_of
from cluster.bench.workloads import PAYMENTS, Size, Timing, Workload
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

    def line(self) -> str:
        target = f" (target: under {ONE_ROW_MS_MAX:g} ms)" if self.rows == 1 else ""
        return (
            f"{self.rows:,} rows scored {self.how}: p50 {self.p50_ms:.2f} ms{target}, "
            f"p99 {self.p99_ms:.2f} ms (target: under {P99_MS_MAX:g})"
        )


def measure_fraud_cost(layout: Layout, pace: Timing, size: Size, say: Say) -> tuple[list[CallTimes], PairedRuns]:
    """Measure the fraud check's cost, using a second cluster without it. Raises WrongBooksError or ClusterError."""
    calls = uvloop.run(call_times(layout))
    for one in calls:
        say(one.line())
    with (
        temporary_cluster(layout, "unchecked", say) as unchecked,
        operator_caller(layout, deadline_s=60) as caller,
        operator_caller(unchecked, deadline_s=60) as other_caller,
    ):
        _leave_out_the_check(unchecked, other_caller)
        on = BenchAccounts(layout, caller, [_ON], size, say)
        off = BenchAccounts(unchecked, other_caller, [_OFF], size, say)
        leader_id = find_leader(caller, layout)
        before = decisions(layout, leader_id)
        runs = uvloop.run(_take_turns({_ON: on, _OFF: off}, pace))
        turns = _turns_of(runs, decisions(layout, leader_id) - before, say)  # The decisions include the warm-up.
        say(turns.line())
        for people in (on, off):
            check_books(people.layout, people.caller, say)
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


async def _take_turns(sides: dict[Workload, BenchAccounts], pace: Timing) -> dict[Workload, list[Run]]:
    """Run the two clusters alternately, `pace.repeats` times each."""
    runs: dict[Workload, list[Run]] = {setting: [] for setting in sides}
    async with AsyncExitStack() as stack:
        ready = []
        for setting, people in sides.items():
            client = await stack.enter_async_context(operator_client(people.layout, deadline_s=CLIENT_DEADLINE_S))
            load = CallLoad(payment_call(client, people.payers.take, scored=setting.fraud_in_path), setting.clients)
            meter = Meter.of_cluster(people.layout, find_leader(people.caller, people.layout))
            await warm_up(load, pace.warm_up_s * WARM_UP_TIMES)
            ready.append((setting, load, meter))
        for _ in range(pace.repeats):
            for setting, load, meter in ready:
                runs[setting].append(await run_once(load, meter, pace.seconds))
            ready.reverse()  # Alternate which cluster runs first.
    return runs


def _turns_of(runs: dict[Workload, list[Run]], decided: Counter[str], say: Say) -> PairedRuns:
    """Summarise the runs of the cluster with the check and the cluster without it."""
    on, off = rows = [summary(setting, own, 0.0, own[0].load_average) for setting, own in runs.items()]
    for row in rows:
        say(line_of(row))
    pairs = zip(runs[_ON], runs[_OFF], strict=True)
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
