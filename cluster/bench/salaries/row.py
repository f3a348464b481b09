"""Measures the bulk workload.

The rate is that of the salaries, from reading the file to the last payment. The latencies are those of the ordinary
payments made meanwhile, which each repeat first measures without a batch.
"""

from __future__ import annotations

import asyncio
import csv
import math
import random
import statistics
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from cluster.bench.load import ArrivalSchedule, CallLoad, Payers, payment_call
from cluster.bench.measurement import CLIENT_DEADLINE_S, BulkImpact, Run, run_once, warm_up
from cluster.bench.meters import Meter, cost
from cluster.bench.salaries.clerk import Clerk, clerk_of
from cluster.bench.workloads import BESIDE_PER_SECOND, Timing, Workload
from cluster.clients import operator_client
from cluster.harness.customers import chunks, create_alike, customer
from cluster.setup.initial_data import FirstAccount, create_accounts, look_up
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import AccountKind

WARM_UP_ROWS = 500
_CHECKER = "bench-checker"
FIRST_PHONE = 254_746_000_000
FIRST_PAYBILL = 920_001
SHILLINGS = (8_000, 40_000)  # The minimum and maximum, which span two fee bands.
_FEE_MINOR_MAX = 10_000


async def measure_salaries(
    layout: Layout, caller: Caller, leader_id: str, setting: Workload, payers: Payers, pace: Timing
) -> tuple[list[Run], BulkImpact]:
    """Run the bulk workload. Raises RuntimeError if a command fails or somebody was not paid exactly once."""
    hire(caller, setting.batch)
    few = write_payroll(layout.home / "few-salaries.csv", min(setting.batch, WARM_UP_ROWS))
    payroll = write_payroll(layout.home / "salaries.csv", setting.batch)
    calm, runs, steps = [], [], []
    async with AsyncExitStack() as stack:
        clerk = stack.enter_context(clerk_of(layout))
        client = await stack.enter_async_context(operator_client(layout, deadline_s=CLIENT_DEADLINE_S))
        others = CallLoad(payment_call(client, payers.take), setting.clients, BESIDE_PER_SECOND)
        await _pay(clerk, few, new_employer(caller, few))
        await warm_up(others, pace.warm_up_s)
        meter, before_minor = Meter.of_cluster(layout, leader_id), payroll.balances_minor(caller)
        for _ in range(pace.repeats):
            employer = new_employer(caller, payroll)
            calm.append(await run_once(others, meter, pace.seconds))
            run, steps_s = await _beside(others, meter, clerk, payroll, employer)
            runs.append(run)
            steps.append(steps_s)
            payroll.check_paid_once(before_minor, before_minor := payroll.balances_minor(caller))
    return runs, BulkImpact(
        calm_p99_ms=statistics.median(run.tally.latencies.quantile_ms(0.99) for run in calm),
        calm_calls=min(run.tally.latencies.total for run in calm),
        calm_cores=statistics.median(sum(run.cost.cpu_s.values()) / run.seconds for run in calm),
        steps_s={name: statistics.median(one[name] for one in steps) for name in steps[0]},
    )


async def _beside(
    others: CallLoad, meter: Meter, clerk: Clerk, payroll: Payroll, employer: str
) -> tuple[Run, dict[str, float]]:
    before, schedule = meter.read(), ArrivalSchedule(math.inf, BESIDE_PER_SECOND)
    paying = asyncio.create_task(others.follow(schedule))
    try:
        steps_s = await _pay(clerk, payroll, employer)
    finally:
        schedule.end_s = time.perf_counter()
        spent = cost(before, meter.read())  # Excludes the payments that are still due.
        tally = await paying
    return Run(sum(steps_s.values()), replace(tally, done=len(payroll.amounts_minor)), spent), steps_s


async def _pay(clerk: Clerk, payroll: Payroll, employer: str) -> dict[str, float]:
    """Submit, approve and pay a batch, and return the duration of each step."""
    batch_id, steps_s = f"salaries-{employer}", {}
    for name, arguments in (
        ("submitting", ("submit", str(payroll.file), "--from", f"paybill:{employer}", "--id", batch_id)),
        ("approving", ("approve", batch_id, "--as", _CHECKER, "--yes", "--no-run", "--refuse-repeats")),
        ("paying", ("resume", batch_id, "--yes")),
    ):
        started_s = time.perf_counter()
        await clerk(arguments)
        steps_s[name] = time.perf_counter() - started_s
    return steps_s


@dataclass(frozen=True, slots=True)
class Payroll:
    file: Path
    amounts_minor: dict[str, int]  # by phone

    def balances_minor(self, caller: Caller) -> list[int]:
        handles = [("msisdn", phone) for phone in self.amounts_minor]
        return [account.balance_minor for page in chunks(handles) for account in look_up(caller, page)]

    def check_paid_once(self, before_minor: list[int], after_minor: list[int]) -> None:
        """Raise RuntimeError unless every balance has grown by exactly one salary."""
        due = zip(self.amounts_minor.values(), before_minor, after_minor, strict=True)
        if wrong := sum(after - before != amount for amount, before, after in due):
            raise RuntimeError(f"{wrong:,} of {len(before_minor):,} people were not paid their salary exactly once")


def write_payroll(file: Path, count: int) -> Payroll:
    """Write a salary file for the first `count` employees."""
    rng = random.Random(count)
    shillings = {str(FIRST_PHONE + number): rng.randint(*SHILLINGS) for number in range(count)}
    with file.open("w", encoding="utf-8", newline="") as opened:
        lines = ((f"0{phone[3:]}", amount, f"SALARY {phone[-6:]}") for phone, amount in shillings.items())
        csv.writer(opened).writerows([("phone", "amount", "reference"), *lines])
    return Payroll(file, {phone: amount * 100 for phone, amount in shillings.items()})


def hire(caller: Caller, count: int) -> None:
    """Create accounts for `count` employees. Existing accounts are kept."""
    phones = [str(FIRST_PHONE + number) for number in range(count)]
    create_alike(caller, replace(customer("Employee"), pin=""), phones, digits=6)


def new_employer(caller: Caller, payroll: Payroll) -> str:
    """Create a funded paybill and return its number. It is new, so that the review has no earlier batch to compare."""
    number = FIRST_PAYBILL
    while look_up(caller, [("paybill", str(number))])[0].account_number:
        number += 1
    funds_minor = sum(payroll.amounts_minor.values()) + _FEE_MINOR_MAX * len(payroll.amounts_minor)
    employer = FirstAccount("Employer", "paybill", str(number), AccountKind.PAYBILL, opening_minor=funds_minor)
    create_accounts(caller, [employer])
    return str(number)
