"""Runs the same transfers on Kibubu and on another database (the peer), alternating so that noise affects both."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import uvloop

from cluster.bench.accounts import BenchAccounts
from cluster.bench.load import CallLoad, TransferFeed, transfer_call
from cluster.bench.measurement import ANSWER_S_MAX, CLIENT_DEADLINE_S, Measurement, Run, run_once, summary
from cluster.bench.meters import Meter, synced_records_per_second
from cluster.bench.peers import RunningPeer
from cluster.bench.run import line_of, verified_accounts
from cluster.bench.workloads import PEER_TIMES_MIN, REPLICAS, SYNCED_REPLICAS, TRANSFERS, Size, Timing, Workload
from cluster.clients import operator_client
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


def starter(binary: Path | None, acks: int, say: Say) -> Callable[[Path, int], AbstractContextManager[RunningPeer]]:
    """Return a function that starts a peer in a folder, with a number of accounts: TigerBeetle if there is a binary.

    Raises PeerError immediately if the binary is unsuitable.
    """
    if binary is None:
        from cluster.bench.postgresql import running

        return partial(running, acks=acks, say=say)
    from cluster.bench.tigerbeetle import release_of, running_tigerbeetle

    return partial(running_tigerbeetle, binary, release_of(binary))


def measure(
    layout: Layout, name: str, peer: RunningPeer, wanted: list[Workload], pace: Timing, accounts: int, say: Say
) -> list[Measurement]:
    """Measure each workload on both systems, and return the rows in pairs. Raises PeerError or WrongBooksError."""
    rows: list[Measurement] = []
    acknowledged = 0
    say(peer.description())
    with verified_accounts(layout, wanted, Size(accounts), say) as people:
        people.grow_to(accounts)
        for setting in wanted:
            ours, theirs = uvloop.run(_take_turns(people, name, peer, setting, pace))
            for what, runs in ((setting, ours), (replace(setting, what=name), theirs)):
                reference = synced_records_per_second(layout.home, setting.batch, min(pace.seconds, 1.0))
                rows.append(summary(what, runs, reference, os.getloadavg()[0]))
                say(line_of(rows[-1]))
            acknowledged += sum(run.tally.done for run in theirs)

    say(peer.check(acknowledged))
    return rows


async def _take_turns(
    people: BenchAccounts, name: str, peer: RunningPeer, setting: Workload, pace: Timing
) -> tuple[list[Run], list[Run]]:
    layout, leader_id = people.layout, find_leader(people.caller, people.layout)
    runs: tuple[list[Run], list[Run]] = ([], [])
    async with await peer.load(setting) as theirs, operator_client(layout, deadline_s=CLIENT_DEADLINE_S) as client:
        ours = CallLoad(transfer_call(client, setting, TransferFeed(people.accounts, setting.batch)), setting.clients)
        async with asyncio.timeout(5 * pace.warm_up_s + ANSWER_S_MAX):
            await ours.run(pace.warm_up_s)
            people.say(f"{name} is faster here with {await theirs.take_quickest_way(pace.warm_up_s)}")
        for _ in range(pace.repeats):
            runs[0].append(await run_once(ours, Meter.of_cluster(layout, leader_id), pace.seconds))
            runs[1].append(await run_once(theirs, Meter(peer.watched()), pace.seconds))
    return runs
