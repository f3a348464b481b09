"""Runs one chaos test: starts the load, measures a baseline, injects faults, collects the logs and checks them."""

from __future__ import annotations

import asyncio
import datetime
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import psutil
from kibubu.ledger.v1 import ledger_pb2

from cluster.chaos import customers, observe, trade
from cluster.chaos import report as figures
from cluster.chaos.checker.check import check
from cluster.chaos.checker.payments import PaymentEvidence, check_payments
from cluster.chaos.checker.records import Evidence, Outcome, Records
from cluster.chaos.cluster_under_test import open_cluster
from cluster.chaos.history import Activity, History, numbers_of
from cluster.chaos.report import ChaosReport
from cluster.chaos.saved_run import SavedRun
from cluster.chaos.scenarios import HARMLESS, SOAK, FaultPlan, inject_faults
from cluster.chaos.soak.scenario import PHONES, Soak
from cluster.chaos.testbed import ChaosTestbed
from cluster.chaos.traffic import THINK_S, Preload, Traffic
from cluster.clients import operator_client
from cluster.harness.packed_transfers import IdSource, funding
from cluster.harness.probes import wait_for
from cluster.operations import inspection
from kibubu_client import Client
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import batches
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import find_leader, node_statuses
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import DEBITS_MUST_NOT_EXCEED_CREDITS, LEDGER_KES, AccountKind

ACCOUNTS = 40
OPENING_MINOR = 20_000
SETTLE_S = 60.0
CLIENT_DEADLINE_S = 8.0
CALM_S_MIN, CALM_S_MAX = 3.0, 10.0
WARM_OPERATIONS = 1_000
AFTER_S = 1.0


def run_chaos(
    testbed: ChaosTestbed, name: str, plan: FaultPlan, seed: int, say: Say, *, stored: int = 0, think_s: float = THINK_S
) -> tuple[ChaosReport, SavedRun]:
    """Run a chaos test, and return its report and evidence.

    `stored` transfers are preloaded. `think_s` is each client's pause between calls.
    """
    report = ChaosReport(name, seed, datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"))
    preload = Preload(testbed.layout, say)
    if stored:
        preload.store(stored)
    with operator_caller(testbed.layout, deadline_s=30.0) as caller:
        run = _ChaosRun(testbed, caller, plan, preload, report)
        asyncio.run(run.play(think_s))
        saved = run.collect()
    check_saved_run(saved, report)
    testbed.keep |= bool(report.problems)  # Keep the files for diagnosis.
    return report, saved


class _ChaosRun:
    """One run, which creates its accounts, then plays the load and the faults, and then collects the evidence."""

    def __init__(
        self, testbed: ChaosTestbed, caller: Caller, plan: FaultPlan, preload: Preload, report: ChaosReport
    ) -> None:
        self._testbed, self._layout, self._caller = testbed, testbed.layout, caller
        self._plan, self._preload, self._report = plan, preload, report
        self._history = History()
        self._soak = Soak(self._layout, plan.seconds) if report.scenario == SOAK else None
        self._numbers, self._traders = customers.customers(caller), trade.create_groups(caller)
        employer = trade.employer(caller)
        allowed = [*trade.never_challenged(), *customers.NEVER_CHALLENGED, *(PHONES if self._soak else ())]
        trade.configure_cancellations(caller, allowed)
        if self._soak:
            self._soak.prepare(caller)
        self._before = observe.read_holdings(caller, [*self._traders.values(), *employer.values()])
        payees = {one: self._traders[one] for group in trade.groups() for one in group.customers}
        self._salaries = trade.BulkTraffic(self._layout, payees, plan.seconds)

    async def play(self, think_s: float) -> None:
        """Run the load throughout, first without faults as a baseline and then with them."""
        # Each USSD call needs a thread.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(customers.PEOPLE))
        report, soak = self._report, self._soak
        async with operator_client(self._layout, deadline_s=CLIENT_DEADLINE_S) as client:
            self._accounts = await _accounts(client)
            issuance, *accounts = self._accounts
            batch = funding(IdSource(), issuance, accounts, OPENING_MINOR)
            self._history.acknowledged(self._history.begin(batch), await client.create_transfers(batch.tobytes()))
            traffic = Traffic(client, accounts, self._history, report.seed, think_s)
            self._people = customers.CustomerTraffic(self._layout, client, clocks_jump=soak is not None)
            self._trader = trade.Trader(client, report.seed)
            comparison = observe.StateComparison(self._layout, self._caller)
            load = [traffic, self._people, self._trader, comparison, *(soak.start(client) if soak else [])]
            running = asyncio.create_task(self._run_load(load))
            try:
                marks_ns = await self._inject_faults(traffic)
            finally:  # An interrupted run would otherwise wait forever for the threads of its traffic.
                self._salaries.stop()
                for activity in load:
                    activity.stop()
            await running
        report.problems += [f"a client's call was refused: {text}" for text in traffic.refused_calls]
        report.problems += [f"a payment's call was refused: {text}" for text in self._trader.refused_calls]
        report.problems += comparison.problems
        report.states_compared = comparison.positions
        self._measure(traffic, *marks_ns)
        if soak:
            await soak.finish(self._caller)

    async def _run_load(self, load: Sequence[Activity]) -> None:
        await asyncio.gather(asyncio.to_thread(self._salaries.run), *(one.run() for one in load))

    async def _inject_faults(self, traffic: Traffic) -> tuple[int, int, int]:
        """Return the baseline's start, and the faults' start and end."""
        report, say = self._report, self._preload.say
        with open_cluster(self._testbed, say, report.seed, self._preload) as cluster:
            while self._history.count < WARM_OPERATIONS:  # A new cluster's slow first calls would distort the baseline.
                await asyncio.sleep(0.1)
            cluster.memory.samples.clear()
            calm_ns = time.monotonic_ns()
            psutil.cpu_times_percent()  # Starts the interval that the next call reports.
            await asyncio.sleep(min(max(CALM_S_MIN, self._plan.seconds / 4), CALM_S_MAX))
            from_ns = time.monotonic_ns()
            faults = self._soak.steps(cluster) if self._soak else self._plan
            for problem in await asyncio.to_thread(inject_faults, faults, cluster):
                say(f"PROBLEM {problem}")  # If the cluster stays down, the run fails before it has a report.
                report.problems.append(problem)
            to_ns = time.monotonic_ns()
            await asyncio.sleep(AFTER_S)
            report.events, idle = cluster.events, psutil.cpu_times_percent().idle
            report.load = f"{traffic.description()}; {psutil.cpu_count()} cores, {idle:.0f} % idle"
            report.elections_s = [(at - calm_ns) / 1e9 for at in cluster.leaders.changes_ns if at > calm_ns]
            samples = dict(cluster.memory.samples)
            report.memory = {name: figures.memory_figures(list(of_one)) for name, of_one in sorted(samples.items())}
        return calm_ns, from_ns, to_ns

    def _measure(self, traffic: Traffic, calm_ns: int, from_ns: int, to_ns: int) -> None:
        """Add the run's figures to the report. If all faults were harmless, every client must have had an answer."""
        report, operations = self._report, self._history.operations()
        times = figures.acknowledgement_times(operations)
        report.seconds = (traffic.ended_ns - traffic.started_ns) / 1e9
        report.calm_rate = figures.rate(times, calm_ns, from_ns)
        report.calm_waits = figures.waits_within(operations, [(calm_ns, from_ns)])
        report.faulted_rate = figures.rate(times, from_ns, to_ns)
        report.silence_max_s = figures.silence_s(times, calm_ns, traffic.ended_ns)
        report.figures = figures.figures_by_fault(operations, report.events)
        report.sent = len(operations)
        counts = np.bincount(operations["outcome"], minlength=3).tolist()
        report.acknowledged = counts[Outcome.ACKNOWLEDGED]
        report.surely_not, report.unknown = counts[Outcome.NOT_APPLIED], counts[Outcome.UNKNOWN]
        if not all(event.fault.startswith(HARMLESS) for event in report.events):
            return
        if report.events and (unanswered := report.surely_not + report.unknown):
            text = f"{unanswered} transfers had no answer in time, though nothing was done that a client may notice"
            report.problems.append(text)
        if unanswered := sum(one.outcome is not Outcome.ACKNOWLEDGED for one in self._people.paid):
            report.problems.append(f"{unanswered} payments had no answer in time, though only the sidecar was away")

    def collect(self) -> SavedRun:
        """Let everything that is still open end, and return the evidence."""
        layout, caller, report, operations = self._layout, self._caller, self._report, self._history.operations()
        started_s = time.monotonic()
        answered = set(numbers_of(operations[operations["outcome"] == Outcome.ACKNOWLEDGED]))
        unknown = numbers_of(operations[operations["outcome"] == Outcome.UNKNOWN])
        observe.resolve(caller, [number for number in unknown if number not in answered])
        report.resolved_s = time.monotonic() - started_s
        try:
            rows = self._salaries.finish()
        except (KibubuError, batches.BatchStoppedError) as error:
            report.problems.append(f"a batch could not be paid completely: {error}")
            rows = []
        senders = [one for group in trade.groups() for one in group.senders]
        trade.until_ended(caller, senders)
        wait_for(lambda: _is_settled(layout, caller), SETTLE_S)  # After a timeout, the checker reports the difference.
        transfers, moved = self._transfer_evidence(operations), customers.moved_money(caller, self._numbers)
        payers = [self._traders[one] for one in senders]
        seen, reserved = observe.read_payments_and_reserved(caller, layout, payers, report.problems)
        holds = observe.read_holdings(caller, self._before)
        if (soak := self._soak) and seen:
            soak.check(next(iter(seen.values())), report)
            seen = {node_id: [one for one in events if not soak.is_own(one)] for node_id, events in seen.items()}
        report.note_trade(self._trader.done, len(rows))
        payments = PaymentEvidence(self._trader.attempts, seen, self._before, holds, rows, self._trader.stops, reserved)
        return SavedRun(transfers, payments, self._people.paid, moved)

    def _transfer_evidence(self, operations: Records) -> Evidence:
        """Collect the nodes' own verification, their logs and the final balances."""
        layout, caller, report = self._layout, self._caller, self._report
        verdict = inspection.verify(layout, caller, together=True)
        report.verify_lines = verdict.lines
        report.problems += verdict.problems
        nodes = observe.read_logs(caller, layout, report.problems, self._preload.accounts)
        total = max((state.accounts_total for state in node_statuses(layout, caller).values() if state), default=0)
        aside, every = frozenset(self._preload.accounts), list(observe.read_accounts(caller, range(1, total + 1)))
        checked = [one for one in every if one.account_number not in aside]
        return Evidence(
            operations,
            self._history.reads(),
            {node_id: node.log for node_id, node in nodes.items()},
            {node_id: node.repeats for node_id, node in nodes.items()},
            {node_id: node.expired for node_id, node in nodes.items()},
            final_balances_minor={one.account_number: one.balance_minor for one in checked},
            aside_minor=sum(one.balance_minor for one in every if one.account_number in aside),
            guarded=frozenset(one.account_number for one in checked if one.flags & DEBITS_MUST_NOT_EXCEED_CREDITS),
            own_accounts=frozenset(self._accounts),
        )


def check_saved_run(saved: SavedRun, report: ChaosReport) -> None:
    """Check a saved run and add the results to the report. A live run is checked from the same saved data."""
    started_s = time.process_time()
    verdict = check(saved.transfers)
    report.checked_per_second = (verdict.operations + verdict.reads) / max(time.process_time() - started_s, 1e-9)
    report.reads = verdict.reads
    report.note_verdict(verdict)
    report.note_people(saved.paid, customers.check_customer_payments(saved.paid, saved.moved))
    payments = saved.payments
    if payments.seen:
        report.problems += check_payments(payments).problems
        report.payments_checked = len(payments.attempts) + sum(len(events) for events in payments.seen.values())


async def _accounts(client: Client) -> list[int]:
    """Create an issuance account and the traffic's accounts, and return their numbers."""
    new = [
        ledger_pb2.NewAccount(
            request_id=fixed_id(f"chaos account {number}"),
            ledger=LEDGER_KES,
            kind=int(AccountKind.CUSTOMER if number else AccountKind.ISSUANCE),
            flags=DEBITS_MUST_NOT_EXCEED_CREDITS if number else 0,
            name=f"Chaos {number}",
        )
        for number in range(ACCOUNTS + 1)
    ]
    answer = await client.create_accounts(ledger_pb2.CreateAccountsRequest(accounts=new))
    return [result.account_number for result in answer.results]


def _is_settled(layout: Layout, caller: Caller) -> bool:
    """Return whether all nodes have applied the same position and there is a leader."""
    positions = {state.applied_position if state else -1 for state in node_statuses(layout, caller).values()}
    return len(positions) == 1 and -1 not in positions and bool(find_leader(caller, layout))
