"""The same transfers on Kibubu and on PostgreSQL, repeat by repeat in turn, so that a disturbance meets both."""

from __future__ import annotations

import asyncio
import os
from dataclasses import asdict, dataclass, replace
from typing import Any

import uvloop

from cluster.bench import postgresql
from cluster.bench.feed import TransferFeed
from cluster.bench.load import CallLoad, transfer_call
from cluster.bench.measured import Measured, Run, summary
from cluster.bench.meters import Meter
from cluster.bench.people import Size, make_people
from cluster.bench.postgresql_load import PeerLoad
from cluster.bench.reference import synced_records_per_second
from cluster.bench.repeats import ANSWER_S_MAX, CLIENT_DEADLINE_S, Pace, run_once
from cluster.bench.run import check_books, line_of
from cluster.bench.settings import REPLICAS, SYNCED_REPLICAS, TRANSFERS, Setting
from cluster.calls import operator_caller
from cluster.clients import operator_client
from cluster.layout import Layout
from cluster.operations.health import find_leader
from cluster.progress import Say

PEER = "postgresql"
SETTINGS = (
    Setting(TRANSFERS, 1, 1),
    Setting(TRANSFERS, 1, 64),
    Setting(TRANSFERS, 10, 32),
    Setting(TRANSFERS, 100, 8),
    Setting(TRANSFERS, 1_000, 4),
)


@dataclass(frozen=True, slots=True)
class Ratio:
    """Kibubu's figure divided by the peer's."""

    name: str
    peer_synced_replicas: int  # before its acknowledgement
    per_second: float
    cpu_us_each: float
    p50_ms: float
    p99_ms: float  # 0 = one of them had too few calls

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        p99 = f"{self.p99_ms:.2f}" if self.p99_ms else "-"
        return (
            f"kibubu / {PEER}, {self.name}: {self.per_second:.2f} of its speed, "
            f"{self.cpu_us_each:.2f} of its CPU each, p50 {self.p50_ms:.2f}, p99 {p99}; "
            f"synced on {SYNCED_REPLICAS} of {REPLICAS}, {PEER} on {self.peer_synced_replicas}"
        )


def ratios(rows: list[Measured], acks: int) -> list[Ratio]:
    """Of rows in pairs, Kibubu's first."""
    found = []
    for ours, theirs in zip(rows[::2], rows[1::2], strict=True):
        own, other = ours.figures(), theirs.figures()
        shares = {name: own[name] / other[name] if other[name] else 0.0 for name in own}
        found.append(Ratio(ours.setting.name, 1 + acks, **shares))
    return found


def measure(layout: Layout, wanted: list[Setting], pace: Pace, accounts: int, acks: int, say: Say) -> list[Measured]:
    """Pairs of rows. Raises PeerError, or WrongBooksError when Kibubu's books are not right afterwards."""
    rows: list[Measured] = []
    acknowledged = 0
    with (
        postgresql.running(layout.home / "peer", accounts, acks, say) as peer,
        operator_caller(layout, deadline_s=60) as caller,
    ):
        say(f"{PEER} {peer.version}: a primary, {len(peer.standbys)} standbys, {acks} of them synced before a reply")
        numbers = make_people(layout, caller, wanted, Size(accounts), say).accounts
        for setting in wanted:
            pair = _Pair(layout, find_leader(caller, layout), peer, setting, numbers, accounts)
            with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
                runs = runner.run(pair.repeats(pace, say))
            for what, part in ((setting, runs[0]), (replace(setting, what=PEER), runs[1])):
                reference = synced_records_per_second(layout.home, setting.batch)
                rows.append(summary(what, part, reference, os.getloadavg()[0]))
                say(line_of(rows[-1]))
            acknowledged += sum(run.tally.done for run in runs[1])
        check_books(layout, caller, say)
        say(postgresql.check(peer, accounts, acknowledged))
    return rows


class _Pair:
    def __init__(
        self, layout: Layout, leader_id: str, peer: postgresql.Peer, setting: Setting, numbers: list[int], accounts: int
    ) -> None:
        self._layout, self._leader_id, self._peer = layout, leader_id, peer
        self._setting, self._numbers, self._accounts = setting, numbers, accounts

    async def repeats(self, pace: Pace, say: Say) -> tuple[list[Run], list[Run]]:
        setting = self._setting
        theirs = await PeerLoad.connect(self._peer, setting, self._accounts)
        try:
            async with operator_client(self._layout, deadline_s=CLIENT_DEADLINE_S) as client:
                feed = TransferFeed(self._numbers, setting.batch)
                ours = CallLoad(transfer_call(client, setting, feed), setting.clients)
                runs: tuple[list[Run], list[Run]] = ([], [])
                async with asyncio.timeout(5 * pace.warm_up_s + ANSWER_S_MAX):
                    await ours.run(pace.warm_up_s)
                    await theirs.take_quicker_function(pace.warm_up_s)
                say(f"{PEER} is quicker here with {theirs.function}")
                for _ in range(pace.repeats):
                    meter = Meter.of_cluster(self._layout, self._leader_id)
                    runs[0].append(await run_once(ours, meter, pace.seconds))
                    runs[1].append(await run_once(theirs, Meter(self._peer.watched()), pace.seconds))
                return runs
        finally:
            await theirs.close()
