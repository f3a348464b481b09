"""Runs one chaos test: starts the load, measures a baseline, injects faults, collects the logs and checks them."""

from __future__ import annotations

import asyncio
import datetime
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import numpy as np
import psutil
from kibubu.ledger.v1 import ledger_pb2

from cluster.chaos import trade
from cluster.chaos.checker.check import check
from cluster.chaos.checker.payments import PaymentEvidence, Row, check_payments
from cluster.chaos.checker.records import Evidence, Outcome, Records
from cluster.chaos.cluster_under_test import open_cluster
from cluster.chaos.customers import (
    NEVER_CHALLENGED,
    PEOPLE,
    CustomerPayment,
    CustomerTraffic,
    check_customer_payments,
    customers,
    moved_money,
)
from cluster.chaos.history import Activity, History, numbers_of
from cluster.chaos.observe import (
    StateComparison,
    read_accounts,
    read_holdings,
    read_logs,
    read_payments,
    read_reserved,
    resolve,
)
from cluster.chaos.report import (
    ChaosReport,
    acknowledgement_times,
    figures_by_fault,
    memory_figures,
    rate,
    silence_s,
    waits_within,
)
from cluster.chaos.saved_run import SavedRun
from cluster.chaos.scenarios import HARMLESS, SOAK, FaultPlan, inject_faults
from cluster.chaos.soak.scenario import Soak
from cluster.chaos.soak.traffic import PHONES
from cluster.chaos.testbed import ChaosTestbed
from cluster.chaos.trade import BulkTraffic, Trade, employer
from cluster.chaos.trader import create_groups, groups, never_challenged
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
    started_at = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    return asyncio.run(_chaos_run(testbed, ChaosReport(name, seed, started_at), plan, say, stored, think_s))


@dataclass(slots=True)
class ChaosLoad:
    """All the traffic and checks that run while faults are injected."""

    history: History
    traffic: Traffic
    salaries: BulkTraffic
    others: list[Activity]

    async def run(self) -> None:
        await asyncio.gather(
            self.traffic.run(), asyncio.to_thread(self.salaries.run), *(one.run() for one in self.others)
        )

    def stop(self) -> None:
        self.salaries.stop()
        for activity in (self.traffic, *self.others):
            activity.stop()


async def _chaos_run(
    testbed: ChaosTestbed, report: ChaosReport, plan: FaultPlan, say: Say, stored: int, think_s: float
) -> tuple[ChaosReport, SavedRun]:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(PEOPLE))  # Each USSD call needs one.
    history, layout = History(), testbed.layout
    preload, soak = Preload(layout, say), Soak(layout, plan.seconds) if report.scenario == SOAK else None
    if stored:
        await asyncio.to_thread(preload.store, stored)
    with operator_caller(layout, deadline_s=30.0) as caller:
        numbers = await asyncio.to_thread(customers, caller)
        traders, payer = await asyncio.to_thread(create_groups, caller), await asyncio.to_thread(employer, caller)
        allowed = [*never_challenged(), *NEVER_CHALLENGED, *(PHONES if soak else ())]
        await asyncio.to_thread(trade.configure_cancellations, caller, allowed)
        if soak:
            await asyncio.to_thread(soak.prepare, caller)
        before = await asyncio.to_thread(read_holdings, caller, [*traders.values(), *payer.values()])
        async with operator_client(layout, deadline_s=CLIENT_DEADLINE_S) as client:
            issuance, accounts = await _accounts(client)
            batch = funding(IdSource(), issuance, accounts, OPENING_MINOR)
            history.acknowledged(history.begin(batch), await client.create_transfers(batch.tobytes()))
            people, trader = CustomerTraffic(layout, client), Trade(client, report.seed)
            comparison = StateComparison(layout, caller)
            payees = {one: traders[one] for group in groups() for one in group.customers}
            others = [people, trader, comparison, *([soak.start(client)] if soak else [])]
            traffic = Traffic(client, accounts, history, report.seed, think_s)
            load = ChaosLoad(history, traffic, BulkTraffic(layout, payees, plan.seconds), others)
            try:
                await _run_with_faults(testbed, load, report, plan, say, preload, soak)
            finally:
                load.stop()  # An interrupted run would otherwise wait forever for the threads of its traffic.
        if soak:
            await soak.finish(caller)
        operations = history.operations()
        await asyncio.to_thread(_resolve, caller, operations, report)
        rows = await asyncio.to_thread(_finish, load.salaries, report)
        senders = [one for group in groups() for one in group.senders]
        await asyncio.to_thread(trade.until_ended, caller, senders)
        await asyncio.to_thread(wait_for, lambda: _is_settled(layout, caller), SETTLE_S)  # The checker reports a lag.
        evidence = await asyncio.to_thread(
            _gather, layout, caller, operations, history.reads(), [issuance, *accounts], preload, report
        )
        moved = await asyncio.to_thread(moved_money, caller, numbers)
        seen = await asyncio.to_thread(read_payments, caller, layout, report.problems)
        holds = await asyncio.to_thread(read_holdings, caller, before)
        reserved = await asyncio.to_thread(read_reserved, caller, [traders[one] for one in senders])
    if soak and seen:
        soak.check(next(iter(seen.values())), report)
        seen = {node_id: [one for one in events if not soak.is_own(one)] for node_id, events in seen.items()}
    report.states_compared = comparison.positions
    report.problems += comparison.problems
    report.note_trade(trader.done, len(rows))
    _judge_waits(people.paid, report)
    report.problems += [f"a payment's call was refused: {text}" for text in trader.refused_calls]
    payments = PaymentEvidence(trader.attempts, seen, before, holds, rows, trader.stops, reserved)
    saved = SavedRun(evidence, payments, people.paid, moved)
    check_saved_run(saved, report)
    testbed.keep |= bool(report.problems)  # Keep the files for diagnosis.
    return report, saved


def _finish(salaries: BulkTraffic, report: ChaosReport) -> list[Row]:
    try:
        return salaries.finish()
    except (KibubuError, batches.BatchStoppedError) as error:
        report.problems.append(f"a batch could not be paid completely: {error}")
        return []


def _gather(
    layout: Layout, caller: Caller, operations: Records, reads: Records, accounts: list[int], preload: Preload,
    report: ChaosReport,
) -> Evidence:  # fmt: skip
    """Collect the evidence: the nodes' own verification, their logs and the final balances."""
    verdict = inspection.verify(layout, caller)
    report.verify_lines = verdict.lines
    report.problems += verdict.problems
    nodes = read_logs(caller, layout, report.problems, preload.accounts)
    total = max((state.accounts_total for state in node_statuses(layout, caller).values() if state), default=0)
    aside, every = frozenset(preload.accounts), list(read_accounts(caller, range(1, total + 1)))
    checked = [one for one in every if one.account_number not in aside]
    return Evidence(
        operations,
        reads,
        {node_id: node.log for node_id, node in nodes.items()},
        {node_id: node.repeats for node_id, node in nodes.items()},
        {node_id: node.expired for node_id, node in nodes.items()},
        final_balances_minor={one.account_number: one.balance_minor for one in checked},
        aside_minor=sum(one.balance_minor for one in every if one.account_number in aside),
        guarded=frozenset(one.account_number for one in checked if one.flags & DEBITS_MUST_NOT_EXCEED_CREDITS),
        own_accounts=frozenset(accounts),
    )


async def _run_with_faults(
    testbed: ChaosTestbed, load: ChaosLoad, report: ChaosReport, plan: FaultPlan, say: Say, preload: Preload,
    soak: Soak | None,
) -> None:  # fmt: skip
    """Run the load throughout, first without faults as a baseline and then with them."""
    running = asyncio.create_task(load.run())
    with open_cluster(testbed, say, report.seed, preload) as cluster:
        while load.history.count < WARM_OPERATIONS:  # A new cluster's slow first calls would distort the baseline.
            await asyncio.sleep(0.1)
        cluster.memory.samples.clear()
        calm_from_ns = time.monotonic_ns()
        psutil.cpu_times_percent()  # Starts the interval that the next call reports.
        await asyncio.sleep(min(max(CALM_S_MIN, plan.seconds / 4), CALM_S_MAX))
        faulted_from_ns = time.monotonic_ns()
        faults = soak.steps(cluster) if soak else plan
        for problem in await asyncio.to_thread(inject_faults, faults, cluster):
            say(f"PROBLEM {problem}")  # If the cluster stays down, the run fails before it has a report.
            report.problems.append(problem)
        faulted_to_ns = time.monotonic_ns()
        await asyncio.sleep(AFTER_S)
        report.events = cluster.events
        report.load = (
            f"{load.traffic.description()}; {psutil.cpu_count()} cores, {psutil.cpu_times_percent().idle:.0f} % idle"
        )
        report.elections_s = [(at - calm_from_ns) / 1e9 for at in cluster.leaders.changes_ns if at > calm_from_ns]
        samples = dict(cluster.memory.samples)
        report.memory = {name: memory_figures(list(of_one)) for name, of_one in sorted(samples.items())}
    load.stop()
    await running
    report.problems += [f"a client's call was refused: {text}" for text in load.traffic.refused_calls]
    _measure(load.history, load.traffic, report, (calm_from_ns, faulted_from_ns, faulted_to_ns))


def _measure(history: History, traffic: Traffic, report: ChaosReport, marks_ns: tuple[int, int, int]) -> None:
    """Add the run's figures to the report. `marks_ns` are the baseline's start, and the faults' start and end."""
    calm_ns, from_ns, to_ns = marks_ns
    operations = history.operations()
    times = acknowledgement_times(operations)
    report.seconds = (traffic.ended_ns - traffic.started_ns) / 1e9
    report.calm_rate = rate(times, calm_ns, from_ns)
    report.calm_waits = waits_within(operations, [(calm_ns, from_ns)])
    report.faulted_rate = rate(times, from_ns, to_ns)
    report.silence_max_s = silence_s(times, calm_ns, traffic.ended_ns)
    report.figures = figures_by_fault(operations, report.events)
    report.sent = len(operations)
    counts = np.bincount(operations["outcome"], minlength=3).tolist()
    report.acknowledged = counts[Outcome.ACKNOWLEDGED]
    report.surely_not, report.unknown = counts[Outcome.NOT_APPLIED], counts[Outcome.UNKNOWN]
    unanswered = report.surely_not + report.unknown
    if unanswered and report.events and all(event.fault.startswith(HARMLESS) for event in report.events):
        report.problems.append(
            f"{unanswered} transfers had no answer in time, though nothing was done that a client may notice"
        )


def _judge_waits(paid: Sequence[CustomerPayment], report: ChaosReport) -> None:
    """Report unanswered payments if all faults were harmless, since every payer must then get an answer in time."""
    open_ends = [one for one in paid if one.outcome is not Outcome.ACKNOWLEDGED]
    if open_ends and all(event.fault.startswith(HARMLESS) for event in report.events):
        report.problems.append(f"{len(open_ends)} payments had no answer in time, though only the sidecar was away")


def _resolve(caller: Caller, operations: Records, report: ChaosReport) -> None:
    """Resolve every unknown outcome, and record how long that takes."""
    started_s = time.monotonic()
    is_open = operations["outcome"] == Outcome.UNKNOWN
    answered = set(numbers_of(operations[operations["outcome"] == Outcome.ACKNOWLEDGED]))
    resolve(caller, [number for number in numbers_of(operations[is_open]) if number not in answered])
    report.resolved_s = time.monotonic() - started_s


def check_saved_run(saved: SavedRun, report: ChaosReport) -> None:
    """Check a saved run and add the results to the report. A live run is checked from the same saved data."""
    started_s = time.process_time()
    verdict = check(saved.transfers)
    report.checked_per_second = (verdict.operations + verdict.reads) / max(time.process_time() - started_s, 1e-9)
    report.reads = verdict.reads
    report.note_verdict(verdict)
    report.note_people(saved.paid, check_customer_payments(saved.paid, saved.moved))
    payments = saved.payments
    if payments.seen:
        report.problems += check_payments(payments).problems
        report.payments_checked = len(payments.attempts) + sum(len(events) for events in payments.seen.values())


async def _accounts(client: Client) -> tuple[int, list[int]]:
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
    numbers = [result.account_number for result in answer.results]
    return numbers[0], numbers[1:]


def _is_settled(layout: Layout, caller: Caller) -> bool:
    """Return whether all nodes have applied the same position and there is a leader."""
    positions = {state.applied_position if state else -1 for state in node_statuses(layout, caller).values()}
    return len(positions) == 1 and -1 not in positions and bool(find_leader(caller, layout))
