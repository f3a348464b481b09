"""Runs the soak's schedule of kills, backups, verifications and days, and checks its own traffic afterwards.

It also checks that each process's memory and open files, and each ledger's unused space, level off.

Any process may be killed in the first third of the run. After that only two of the nodes are, because a restart would
hide a leak. All processes share a clock that the schedule advances by whole days, so that standing orders fall due.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import psutil

from cluster.chaos.checker.payments import MOVES, PaymentEvent, State
from cluster.chaos.cluster_under_test import RECOVERY_WAIT_S, ClusterUnderTest, NotRecoveredError
from cluster.chaos.faults.kinds import Fault
from cluster.chaos.history import Activity
from cluster.chaos.observe import read_holdings, read_reserved
from cluster.chaos.report import ChaosReport
from cluster.chaos.soak import evidence, journeys, traffic
from cluster.harness.customers import create_alike, customer
from cluster.harness.probes import Monitor, anonymous_bytes, metric_values, metrics_page, wait_for
from cluster.operations import inspection
from kibubu_client import Client
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import (
    API,
    CONNECTORS,
    CURRENCY,
    EDGE,
    FRAUD,
    NODE_IDS,
    PROJECT_ROOT,
    REVIEW,
    SMS,
    Layout,
)
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import listens

PHONES = (*traffic.PHONES, *journeys.SAVERS, *journeys.BORROWERS)
SAMPLE_EVERY_S = 2.0
JUDGED_FROM_S = 1_200  # In a shorter run, the caches are still filling.
MEMORY, OPEN_FILES, UNUSED_SPACE = "memory in MiB", "open files", "unused ledger space in MiB"
GROWTH_SHARE_MAX = 0.1
GROWTH_ALLOWED = {MEMORY: 16, OPEN_FILES: 10, UNUSED_SPACE: 16}  # in addition to the share

Series = list[tuple[float, float]]  # monotonic seconds, and the value

SERVICES = (EDGE, API, CONNECTORS, SMS, REVIEW, FRAUD)
COMPLIANCE = "compliance"  # the console's child process
SURVIVOR = NODE_IDS[0]  # the node that is not killed after the first third
DEAD_FOR_S = 0.5
STEPS_MIN, PAUSE_S_MAX = 30, 20.0  # the pause between two steps is the run's length divided by STEPS_MIN, or less
BILLS_END_S = 20.0
PAY_HOUR_NS, DAY_NS = 9 * 3_600 * 10**9, 86_400 * 10**9  # the demo pays standing orders from 08:00


@dataclass(frozen=True, slots=True)
class Level:
    """The highest value of one resource of one process, in the middle third and in the last third of a run."""

    process: str
    resource: str
    middle: float
    last: float

    @property
    def keeps_growing(self) -> bool:
        return self.last > self.middle * (1 + GROWTH_SHARE_MAX) + GROWTH_ALLOWED[self.resource]

    def __str__(self) -> str:
        return (
            f"{self.process}, {self.resource}: at most {self.middle:,.0f} in the middle third, and {self.last:,.0f} in "
            "the last"
        )


def level_of(process: str, resource: str, series: Series, start_s: float, end_s: float) -> Level:
    def highest(third: int) -> float:
        low_s, high_s = (start_s + (end_s - start_s) * part / 3 for part in (third, third + 1))
        return max((value for at_s, value in series if low_s <= at_s <= high_s), default=0.0)

    return Level(process, resource, highest(1), highest(2))


def check_levels(levels: Sequence[Level]) -> Iterator[str]:
    yield from (f"does not level off: {one}" for one in levels if one.keeps_growing)
    if not any(one.process == COMPLIANCE and one.last for one in levels):
        yield "the compliance worker did not run in the last third"


def check_restarts(pids: Mapping[str, set[int]], kills: Mapping[str, int]) -> Iterator[str]:
    """Yield a problem for each process that was restarted more often than it was killed, which means a crash."""
    for name, seen in pids.items():
        if len(seen) - 1 > kills.get(name, 0):
            yield f"{name} was restarted {len(seen) - 1} times, but killed only {kills.get(name, 0)} times"


class ResourceMonitor(Monitor):
    def __init__(self, layout: Layout, names: Sequence[str]) -> None:
        super().__init__(layout, SAMPLE_EVERY_S)
        self._names = names
        self._series: dict[tuple[str, str], Series] = defaultdict(list)
        self.pids: dict[str, set[int]] = defaultdict(set)  # every process that has run under each name

    def levels(self, start_s: float) -> list[Level]:
        return [level_of(*name, series, start_s, self.stopped_s) for name, series in sorted(self._series.items())]

    def _sample(self) -> None:
        for name in self._names:
            with contextlib.suppress(psutil.Error, OSError):  # The process has just been killed.
                for label, resource, value in self._readings(name):
                    self._series[label, resource].append((time.monotonic(), value))

    def _readings(self, name: str) -> Iterable[tuple[str, str, float]]:
        if (process := processes.find_process(self._layout.pid_file(name))) is None:
            return
        workers = process.children()[:1] if name == REVIEW else []
        for label, one in zip((name, COMPLIANCE), (process, *workers), strict=False):
            self.pids[label].add(one.pid)
            yield label, MEMORY, anonymous_bytes(one) / 2**20
            yield label, OPEN_FILES, one.num_fds()
        if name in NODE_IDS:
            for unused in metric_values(metrics_page(self._layout, name, timeout_s=2), "kibubu_ledger_unused_bytes"):
                yield name, UNUSED_SPACE, unused / 2**20


class Soak:
    """The parts that the soak adds to a chaos run. Call `prepare`, `start`, `steps`, `finish` and `check` in order."""

    def __init__(self, layout: Layout, seconds: float) -> None:
        self._layout, self._seconds = layout, seconds
        self._monitor = ResourceMonitor(layout, (*NODE_IDS, *SERVICES))
        self._day = self._first_day = 0
        self._start_s = 0.0
        self._problems: list[str] = []

    def prepare(self, caller: Caller) -> None:
        """Create the soak's accounts. Its phones must be on the fraud check's allow list before `start`."""
        self._numbers = create_alike(caller, customer("Soak", traffic.OPENING_MINOR), traffic.PHONES)
        self._own = frozenset(self._numbers.values())
        self._before = read_holdings(caller, self._own)
        self._day = clock_of(CURRENCY).day_number(time.time_ns())
        self._first_day = self._day + 2  # The local day may end while the orders are created.
        traffic.create_standing_orders(caller, self._first_day)
        self._journeys = journeys.ProductJourneys(self._layout, caller)

    def start(self, client: Client) -> list[Activity]:
        self._traffic = traffic.BusinessTraffic(self._layout, client, self._numbers)
        return [self._traffic, self._journeys]

    def steps(self, cluster: ClusterUnderTest) -> Iterator[Fault]:
        """Yield the steps in random order until the time is up. Each kind of step comes at least once."""
        self._start_s = time.monotonic()
        pause_s, upkeep = min(self._seconds / STEPS_MIN, PAUSE_S_MAX), [self._next_day, self._back_up, self._verify]
        is_first_round = True
        with self._monitor:
            yield _as_fault(self._next_day)  # From 09:00, the date cannot change by itself during a journey.
            while is_first_round or (self._elapsed() < 1 and not self._journeys.problems):
                targets = [*NODE_IDS, *SERVICES] if is_first_round or self._elapsed() < 1 / 3 else [*NODE_IDS[1:]]
                steps = [*map(_killing, targets), *upkeep]
                names = dict(zip(steps, targets, strict=False))
                for step in cluster.random.sample(steps, len(steps)):
                    is_spared = names.get(step) in (SURVIVOR, *SERVICES) and self._elapsed() >= 1 / 3
                    if is_first_round or (self._elapsed() < 1 and not is_spared):
                        cluster.hold(cluster.random.uniform(0, 2 * pause_s))
                        yield _as_fault(step)
                is_first_round = False

    def _elapsed(self) -> float:
        """Return the share of the run's time that has passed."""
        return (time.monotonic() - self._start_s) / self._seconds

    def _next_day(self, cluster: ClusterUnderTest) -> None:
        """Advance the clock to 09:00 of the next day, and kill a node while that day's standing orders are paid."""
        self._wait_for_standing_orders(cluster.caller)
        target = cluster.leader()
        self._day += 1
        target = NODE_IDS[1] if target == SURVIVOR and self._elapsed() >= 1 / 3 else target
        with self._journeys.same_day, cluster.strike("next-day", target):
            self._journeys.day = self._day
            offset_ns = self._day * DAY_NS - clock_of(CURRENCY).offset_s * 10**9 + PAY_HOUR_NS - time.time_ns()
            for shim in cluster.shims.values():
                shim.control.clock_offset_ns = max(offset_ns, shim.control.clock_offset_ns)
            cluster.hold(cluster.random.uniform(0.2, 1.5))
            cluster.kill(target)

    def _wait_for_standing_orders(self, caller: Caller) -> None:
        is_due = self._day >= self._first_day
        if is_due and not wait_for(lambda: traffic.last_paid_day(caller) >= self._day, RECOVERY_WAIT_S):
            raise NotRecoveredError(f"the standing orders of day {self._day} were not paid in {RECOVERY_WAIT_S:g} s")

    def _back_up(self, cluster: ClusterUnderTest) -> None:
        """Back up a running node, and read the backup back."""
        node_id, folder = cluster.random.choice(NODE_IDS), self._layout.home / "soak-backup"
        with cluster.strike("backup", node_id):
            for action in ("take", "check"):
                command = [sys.executable, "-m", "node.backup", "--config", str(self._layout.config_file(node_id))]
                done = subprocess.run(
                    [*command, action, str(folder)], cwd=PROJECT_ROOT, capture_output=True, text=True, check=False
                )
                if done.returncode:
                    self._problems.append(f"the backup of {node_id} failed: {done.stderr.strip()}")
            shutil.rmtree(folder, ignore_errors=True)

    def _verify(self, cluster: ClusterUnderTest) -> None:
        with cluster.strike("verify", "+".join(NODE_IDS)):
            self._problems += inspection.verify(self._layout, cluster.caller).problems

    async def finish(self, caller: Caller) -> None:
        """Wait for the standing orders and the bills that are still on their way. Call this once the traffic stops."""
        try:
            await asyncio.to_thread(self._wait_for_standing_orders, caller)
        except NotRecoveredError as error:
            self._problems.append(str(error))
        payers = [self._numbers[phone] for phone in traffic.BILL_PAYERS]
        await asyncio.to_thread(wait_for, lambda: not any(read_reserved(caller, payers).values()), BILLS_END_S)
        stopped = [name for name in SERVICES if processes.find_process(self._layout.pid_file(name)) is None]
        self._problems += [f"{name} has stopped by itself" for name in stopped]
        await asyncio.to_thread(processes.stop, self._layout.pid_file(CONNECTORS))  # so that nothing changes
        await self._traffic.read_last_orders()
        self._after = await asyncio.to_thread(read_holdings, caller, self._own)

    def is_own(self, event: PaymentEvent) -> bool:
        return event.payer in self._own or event.payee in self._own

    def check(self, events: Sequence[PaymentEvent], report: ChaosReport) -> None:
        """Check the soak's own payments among one node's events, and the resources. Add the results to the report."""
        own, sent, days = [*filter(self.is_own, events)], self._traffic, max(self._day - self._first_day + 1, 0)
        payees, payers = ([self._numbers[one] for one in some] for some in (traffic.PAYEES, traffic.STANDING_PAYERS))
        kills = Counter(one.target for one in report.events if one.fault.endswith(("-killed", "next-day")))
        kills[COMPLIANCE] = kills[REVIEW]
        report.problems += [
            *self._problems,
            *self._journeys.problems,
            *check_restarts(self._monitor.pids, kills),
            *evidence.check_payouts(sent.payouts, own, payees),
            *evidence.check_bills(sent.bills, own, sent.orders.values()),
            *evidence.check_progress(sent.bills, own),
            *evidence.check_instalments(payers, own, days),
            *evidence.check_balances(self._before, self._after, own),
        ]
        states = evidence.last_states(own)
        report.soak = dict(Counter(f"payouts {one.status}" for one in sent.payouts))
        report.soak |= Counter(f"bills {_ending(states.get(one.payment_id))}" for one in sent.bills)
        report.soak["standing orders paid"] = sum(one.state in MOVES and one.payer in payers for one in own)
        report.soak |= self._journeys.done
        of_journeys = "debts repaid after a night" if self._seconds >= JUDGED_FROM_S else "savings"
        for kind in ("payouts completed", "bills paid", "standing orders paid", of_journeys):
            if not report.soak.get(kind):
                report.problems.append(f"the run proves nothing about one kind of traffic: it had no {kind}")
        levels = self._monitor.levels(self._start_s)
        report.levels = [*map(str, levels)]
        if self._seconds >= JUDGED_FROM_S:
            report.problems += check_levels(levels)
        else:
            report.levels.append(f"these levels are not judged, because the run is shorter than {JUDGED_FROM_S:,} s")


def _as_fault(step: Callable[[ClusterUnderTest], None]) -> Fault:
    return Fault("soak", "", (), step, in_mix=False, is_canary=False)


def _killing(name: str) -> Callable[[ClusterUnderTest], None]:
    def kill(cluster: ClusterUnderTest) -> None:
        with cluster.strike("node-killed" if name in NODE_IDS else f"{name}-killed", name):
            cluster.kill(name)
            cluster.hold(DEAD_FOR_S)
            cluster.start(name)
            if not wait_for(lambda: listens(cluster.layout.metrics_address(name)), RECOVERY_WAIT_S):
                raise NotRecoveredError(f"{name} did not come back within {RECOVERY_WAIT_S:g} s")

    return kill


def _ending(state: State | None) -> str:
    if state in MOVES:
        return "paid"
    return "reserved" if state is State.HELD else "returned" if state is State.CANCELLED else "refused"
