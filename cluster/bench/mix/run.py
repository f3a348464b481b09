"""Runs the mix until the backlogs of all processes are empty, and then checks the books."""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from cluster.bench.accounts import run_with_client
from cluster.bench.api.journeys import checked_journeys
from cluster.bench.api.receivers import url_of
from cluster.bench.api.shops import open_shop
from cluster.bench.load import Call, CallLoad, Payers
from cluster.bench.meters import Meter, cost
from cluster.bench.mix.backlogs import drain, provider_requests, read_backlogs
from cluster.bench.mix.customers import Customers
from cluster.bench.repeats import CLIENT_DEADLINE_S, WARM_UP_S, warm_up
from cluster.bench.run import WrongBooksError, check_books
from kibubu_client import Client, TlsFiles
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import API, CONNECTORS, LOOPBACK, REVIEW, SIMULATOR, SMS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say

CALLERS, SHOPS, REPORT_EVERY_S = 256, 8, 30.0
_ROLES = {SMS: "sms", REVIEW: "console", API: "api", CONNECTORS: "connector", SIMULATOR: "provider"}


class MixPlan(NamedTuple):
    seconds: float
    customers: int
    per_second: float = 0.0  # 0 means as fast as possible
    kills: int = 0


@dataclass(frozen=True, slots=True)
class MixResult:
    paid: int
    per_second: float  # including the time until all backlogs were empty
    drain_s: float
    cpu_us_by_role: dict[str, float]  # for each payment; empty if the leader was killed
    in_review: int
    others: dict[str, int]

    def lines(self) -> list[str]:
        cpu = ", ".join(f"{role} {us:.0f}" for role, us in self.cpu_us_by_role.items())
        return [
            f"mix: {self.per_second:,.0f}/s; {self.paid:,} payments, and {self.drain_s:.0f} s to empty the backlogs",
            *[f"us of CPU for each payment: {cpu}"] * bool(cpu),
            *[f"outgoing payments that staff must review: {self.in_review}"] * bool(self.in_review),
            *(f"not paid: {name}, {times:,} times" for name, times in self.others.items()),
        ]


def measure_mix(layout: Layout, plan: MixPlan, say: Say) -> MixResult:
    """Raises a RuntimeError if the payers' debits, the shops' credits or the provider's orders are wrong."""
    with ExitStack() as stack:
        caller = stack.enter_context(operator_caller(layout, deadline_s=60))
        say(f"creating {plan.customers:,} customers")
        customers = Customers(caller, plan.customers)
        listeners = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(SHOPS)]
        shops = [open_shop(caller, str(910_001 + at), url_of(one)) for at, one in enumerate(listeners)]
        tls = TlsFiles(*(layout.certificates / name for name in ("ca.crt", "edge-edge.crt", "edge-edge.key")))

        async def run(operator: Client) -> MixResult:
            shoppers, address = Payers(customers.shoppers), layout.api_edge_address
            async with (
                Client(layout.api_addresses, tls, deadline_s=CLIENT_DEADLINE_S) as edge,
                checked_journeys(address, operator, shops, listeners, shoppers, 0, phone=edge) as journeys,
            ):
                await customers.open_products(operator, edge)
                result = await _measure(layout, caller, plan, partial(customers.pay, edge, journeys), say)
            if (debited_minor := await customers.debited_minor(operator)) != customers.confirmed_minor:
                raise WrongBooksError(
                    f"the payers were debited {debited_minor}, but their outcomes add up to {customers.confirmed_minor}"
                    "; a payment was lost or doubled, or airtime was refunded"
                )
            return result

        sent_before = provider_requests(layout)
        try:
            result = run_with_client(layout, run)
        except TimeoutError as error:
            raise RuntimeError(f"the mix did not finish: {read_backlogs(layout).line()}") from error
        sent, bought = provider_requests(layout) - sent_before, customers.airtime_purchases
        say(comparison := f"the provider received {sent:,} orders for {bought:,} airtime purchases")
        if sent != bought:
            raise WrongBooksError(f"{comparison}; a purchase was lost or doubled")
        check_books(layout, caller, say)
    return result


async def _measure(layout: Layout, caller: Caller, plan: MixPlan, pay: Call, say: Say) -> MixResult:
    load, meter = CallLoad(pay, CALLERS, plan.per_second), _meter(layout, caller)
    await warm_up(load, WARM_UP_S)
    await drain(layout)
    before = meter.read()
    async with asyncio.timeout(2 * plan.seconds + 60):
        tally, *_ = await asyncio.gather(
            load.run(plan.seconds), _kill_leaders(layout, caller, plan, say), _report(layout, plan.seconds, say)
        )
    ended_s, left = time.monotonic(), await drain(layout)
    paid, drained_s = tally.latencies.total - tally.others.total() - left.in_review, time.monotonic()
    cpu_s = {} if plan.kills or not paid else cost(before, meter.read()).cpu_s
    return MixResult(
        paid, paid / (drained_s - before.at_s), drained_s - ended_s,
        {role: spent_s * 1e6 / paid for role, spent_s in cpu_s.items()}, left.in_review, dict(tally.others),
    )  # fmt: skip


def _meter(layout: Layout, caller: Caller) -> Meter:
    meter = Meter.of_cluster(layout, find_leader(caller, layout))
    for name, role in _ROLES.items():
        if (process := processes.find_process(layout.pid_file(name))) is None:
            raise RuntimeError(f"{name} has ended: {processes.log_tail(layout.log_file(name))}")
        for one in (process, *process.children()):
            meter.watch(role, one)
    return meter


async def _kill_leaders(layout: Layout, caller: Caller, plan: MixPlan, say: Say) -> None:
    for _ in range(plan.kills):
        await asyncio.sleep(plan.seconds / (plan.kills + 1))
        leader = await asyncio.to_thread(find_leader, caller, layout)
        await asyncio.to_thread(processes.kill, layout.pid_file(leader))
        say(f"killed the leader, {leader}; starting it again")
        await asyncio.to_thread(start_service, layout, leader)


async def _report(layout: Layout, seconds: float, say: Say) -> None:
    began_s = time.monotonic()
    while time.monotonic() + REPORT_EVERY_S < began_s + seconds:
        await asyncio.sleep(REPORT_EVERY_S)
        left = await asyncio.to_thread(read_backlogs, layout)
        say(f"backlogs after {time.monotonic() - began_s:.0f} s: {left.line()}")
