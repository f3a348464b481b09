"""Runs the same transfers on Kibubu and on another database (the peer), alternating so that noise affects both."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from cluster.bench.accounts import Size, create_bench_accounts, make_accounts
from cluster.bench.load import CallLoad, TransferFeed, transfer_call
from cluster.bench.measurement import ANSWER_S_MAX, CLIENT_DEADLINE_S, Measurement, Run, Timing, run_once, summary
from cluster.bench.meters import Meter, synced_records_per_second
from cluster.bench.peers import RunningPeer
from cluster.bench.run import check_books, line_of
from cluster.bench.workloads import PEER_TIMES_MIN, REPLICAS, SYNCED_REPLICAS, TRANSFERS, Workload
from cluster.clients import operator_client
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.progress import Say

POSTGRESQL, TIGERBEETLE = "postgresql", "tigerbeetle"
_SETTINGS = (
    Workload(TRANSFERS, 1, 1),
    Workload(TRANSFERS, 1, 64),
    Workload(TRANSFERS, 10, 32),
    Workload(TRANSFERS, 100, 8),
    Workload(TRANSFERS, 1_000, 4),
)
SETTINGS = {POSTGRESQL: _SETTINGS, TIGERBEETLE: (*_SETTINGS, Workload(TRANSFERS, 8_000, 4))}
Start = Callable[[Path, int], AbstractContextManager[RunningPeer]]  # Takes the data folder and the number of accounts.


@dataclass(frozen=True, slots=True)
class Ratio:
    """Kibubu's figure divided by the peer's."""

    name: str
    peer: str
    peer_synced_replicas: int  # Replicas that sync before the peer acknowledges.
    per_second: float
    cpu_us_each: float
    p50_ms: float
    p99_ms: float  # 0 if either side made too few calls.

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        p99 = f"{self.p99_ms:.2f}" if self.p99_ms else "-"
        target = f" (target: {PEER_TIMES_MIN})" if self.peer == TIGERBEETLE else ""
        return (
            f"kibubu / {self.peer}, {self.name}: {self.per_second:.2f} of its speed{target}, "
            f"{self.cpu_us_each:.2f} of its CPU each, p50 {self.p50_ms:.2f}, p99 {p99}; "
            f"synced on {SYNCED_REPLICAS} of {REPLICAS}, {self.peer} on {self.peer_synced_replicas}"
        )


def ratios(rows: list[Measurement], acks: int) -> list[Ratio]:
    """Return the ratios for rows that come in pairs, Kibubu's first."""
    found = []
    for ours, theirs in zip(rows[::2], rows[1::2], strict=True):
        own, other = ours.figures(), theirs.figures()
        shares = {name: own[name] / other[name] if other[name] else 0.0 for name in own}
        found.append(Ratio(ours.setting.name, theirs.setting.what, 1 + acks, **shares))
    return found


def postgresql_peer(acks: int, say: Say) -> Start:
    from cluster.bench.postgresql import running
    from cluster.bench.postgresql_load import PostgreSql

    @contextmanager
    def start(folder: Path, accounts: int) -> Iterator[RunningPeer]:
        with running(folder, accounts, acks, say) as servers:
            yield PostgreSql(servers, accounts, acks)

    return start


def tigerbeetle_peer(binary: Path) -> Start:
    """Return a function that starts TigerBeetle. Raises PeerError immediately if the binary is unsuitable."""
    from cluster.bench.tigerbeetle import release_of, running_tigerbeetle

    return partial(running_tigerbeetle, binary, release_of(binary))


def measure(
    layout: Layout, name: str, peer: RunningPeer, wanted: list[Workload], pace: Timing, accounts: int, say: Say
) -> list[Measurement]:
    """Measure each workload on both systems, and return the rows in pairs. Raises PeerError or WrongBooksError."""
    rows: list[Measurement] = []
    acknowledged = 0
    say(peer.description())
    with operator_caller(layout, deadline_s=60) as caller:
        people = create_bench_accounts(layout, caller, wanted, Size(accounts), say)
        if accounts > len(people.accounts):
            make_accounts(layout, people, accounts, say)
        for setting in wanted:
            pair = _Pair(layout, find_leader(caller, layout), peer, setting, people.accounts)
            with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
                ours, theirs = runner.run(pair.repeats(pace, lambda way: say(f"{name} is faster here with {way}")))
            for what, runs in ((setting, ours), (replace(setting, what=name), theirs)):
                reference = synced_records_per_second(layout.home, setting.batch, min(pace.seconds, 1.0))
                rows.append(summary(what, runs, reference, os.getloadavg()[0]))
                say(line_of(rows[-1]))
            acknowledged += sum(run.tally.done for run in theirs)
        check_books(layout, caller, say)
    say(peer.check(acknowledged))
    return rows


@dataclass(frozen=True, slots=True)
class _Pair:
    layout: Layout
    leader_id: str
    peer: RunningPeer
    setting: Workload
    numbers: list[int]

    async def repeats(self, pace: Timing, say_way: Say) -> tuple[list[Run], list[Run]]:
        setting = self.setting
        theirs = await self.peer.load(setting)
        try:
            async with operator_client(self.layout, deadline_s=CLIENT_DEADLINE_S) as client:
                feed = TransferFeed(self.numbers, setting.batch)
                ours = CallLoad(transfer_call(client, setting, feed), setting.clients)
                runs: tuple[list[Run], list[Run]] = ([], [])
                async with asyncio.timeout(5 * pace.warm_up_s + ANSWER_S_MAX):
                    await ours.run(pace.warm_up_s)
                    say_way(await theirs.take_quickest_way(pace.warm_up_s))
                for _ in range(pace.repeats):
                    meter = Meter.of_cluster(self.layout, self.leader_id)
                    runs[0].append(await run_once(ours, meter, pace.seconds))
                    runs[1].append(await run_once(theirs, Meter(self.peer.watched()), pace.seconds))
                return runs
        finally:
            await theirs.close()
