"""Measures an operator's mix of payments, with every process that follows a payment.

The mix runs until the processes' metrics show that all backlogs are empty. Then the books are checked.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import count, cycle
from typing import NamedTuple

from kibubu.ledger.v1 import ledger_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.savings.v1 import savings_pb2

from cluster.bench.accounts import run_with_client
from cluster.bench.api.businesses import open_shops
from cluster.bench.api.journeys import Journeys, checked_journeys
from cluster.bench.load import ArrivalSchedule, Call, CallLoad, Payers
from cluster.bench.measurement import CLIENT_DEADLINE_S, warm_up
from cluster.bench.meters import FOLLOWERS, LEADER, Meter, cost, largest_memory, node_memory
from cluster.bench.run import WrongBooksError, check_books
from cluster.bench.workloads import WARM_UP_S
from cluster.harness.customers import chunks, create_alike, customer, payment_request
from cluster.harness.probes import metric_values, metrics_page, running_process
from cluster.setup.demo import DEMO_PIN, LENDER
from cluster.setup.initial_data import ISSUANCE, FirstAccount, look_up
from kibubu_client import Client, TlsFiles, UnknownOutcomeError, id_bytes, new_id, pack_transfer
from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.calls import Caller, operator_caller
from kibubu_shared.admin.layout import API, CONNECTORS, REVIEW, SIMULATOR, SMS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader, node_status
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import CODE_ISSUE, LEDGER_KES, AccountKind

# In percent. The shares are an assumption, because no operator publishes its mix.
SHARES = {
    "send": 28, "till": 18, "bill": 8, "airtime": 15, "cash-in": 6, "cash-out": 6, "request": 10, "overdraft": 6,
    "save": 3,
}  # fmt: skip
_AT_ONCE = 250
_FUNDS_MINOR, _FLOAT_MINOR = 40_000_000, 10**10  # the funds are a little below the sample tier's maximum balance
_LIMIT_MINOR = 7_000_000  # the most that the sample terms allow, because no borrower repays during a run
_PAID = frozenset({"ok", "provider_has_not_answered"})

DRAIN_S_MAX, _POLL_S, _TIMEOUT_S = 300.0, 0.5, 10.0
# A run that keeps up still needs a moment for its last callbacks, and about five seconds to empty its backlogs.
_LATE_S_MAX, _SUSTAINED_DRAIN_S_MAX, _UNPAID_SHARE_MAX = 3.0, 30.0, 0.01

CALLERS, SHOPS, REPORT_EVERY_S = 256, 8, 30.0
_ROLES = {SMS: "sms", REVIEW: "console", API: "api", CONNECTORS: "connector", SIMULATOR: "provider"}


class Customers:
    """A tenth of the customers approve requests to pay, a fifth borrow, and the others make all other payments."""

    def __init__(self, caller: Caller, total: int) -> None:
        # The simulated provider fails on purpose for some endings of a number, but not for a final 1.
        phones = [f"25471{3_000_001 + 10 * number}" for number in range(total)]
        self.shoppers, self._borrowers = phones[: total // 10], phones[total // 10 : total * 3 // 10]
        self._payers, self._businesses = phones[total * 3 // 10 :], [str(300_000 + one) for one in range(total // 20)]

        def create(form: FirstAccount, values: Sequence[str]) -> list[int]:
            return [*create_alike(caller, form, values).values()]

        funded, business = customer("Holder", _FUNDS_MINOR, tier=1), customer("Holder")
        create(funded, self.shoppers)
        create(replace(business, key="till", kind=AccountKind.TILL), self._businesses)
        create(replace(business, key="paybill", kind=AccountKind.PAYBILL), self._businesses)
        self._debited = [
            *create(funded, self._payers),
            *create(customer("Holder", tier=1), self._borrowers),
            *create(
                replace(business, key="agent", kind=AccountKind.AGENT, opening_minor=_FLOAT_MINOR), self._businesses
            ),
        ]
        handles = [("system", ISSUANCE), (LENDER.key, LENDER.value), ("system", "KES/partner-africastalking")]
        self._issuance, self._lender, self._partner = (one.account_number for one in look_up(caller, handles))
        self._kinds = cycle(
            kind
            for turn in range(100)
            for kind, share in SHARES.items()
            if (turn + 1) * share // 100 > turn * share // 100
        )
        self._turns, self._next_borrowers = count(), cycle(self._borrowers)
        self.airtime_purchases = 0
        self.confirmed_minor = 0  # amounts and fees according to the outcomes, without the requests to pay

    async def open_products(self, operator: Client, edge: Client) -> None:
        """Fund the lender and the airtime partner, and open the savings and overdrafts."""
        for sides in ((self._issuance, self._lender), (self._partner, self._issuance)):
            await operator.create_transfers(
                pack_transfer(new_id(), *sides, _FLOAT_MINOR, ledger=LEDGER_KES, code=CODE_ISSUE)
            )
        for chunk in chunks(self._borrowers, _AT_ONCE):
            limits = [overdraft_pb2.Limit(msisdn=one, limit_minor=_LIMIT_MINOR) for one in chunk]
            await operator.set_overdraft_limits(overdraft_pb2.SetOverdraftLimitsRequest(currency="KES", limits=limits))
            await asyncio.gather(*(edge.manage_overdraft(_opt_in(one)) for one in chunk))
        for chunk in chunks(self._payers, _AT_ONCE):
            await asyncio.gather(*(edge.manage_savings(_open_savings(one)) for one in chunk))

    async def pay(self, edge: Client, journeys: Journeys, others: Counter[str]) -> int:
        """Make the next payment of the mix. Return 1, or count why it was not paid."""
        if (kind := next(self._kinds)) == "request":
            status = await journeys.one() or "ok"
        else:
            outcome = await _pay_until_known(edge, self._request(kind))
            status = outcome.status_name
            self.airtime_purchases += kind == "airtime" and status in _PAID
            self.confirmed_minor += outcome.amount_minor + outcome.fee_minor if outcome.receipt else 0
        if status not in _PAID:
            others[f"{kind}: {status}"] += 1
        return int(status in _PAID)

    def _request(self, kind: str) -> pb.MakePaymentRequest:
        lap, at = divmod(next(self._turns), len(self._payers))
        phone, business = self._payers[at], self._businesses[at % len(self._businesses)]
        request = payment_request(phone, business, (120 + lap) * 100, pb.PAYMENT_KIND_PAY_TILL)
        payment = request.payment
        match kind:
            case "send":
                payment.kind, payment.payee = pb.PAYMENT_KIND_SEND_MONEY, self._payers[at - 1]
            case "bill":
                payment.kind, payment.reference = pb.PAYMENT_KIND_PAY_BILL, f"A{at}"
            case "airtime":
                payment.kind, payment.payee = pb.PAYMENT_KIND_BUY_AIRTIME, phone
            case "cash-out":
                payment.kind = pb.PAYMENT_KIND_CASH_OUT
            case "cash-in":
                payment.kind, payment.payer, payment.payee = pb.PAYMENT_KIND_CASH_IN, business, phone
                payment.ClearField("payer_msisdn")
            case "save":
                payment.kind, payment.payee = pb.PAYMENT_KIND_SAVE, ""
            case "overdraft":
                payment.payer_msisdn = next(self._next_borrowers)
                payment.borrow_max_minor = payment.borrow_fee_max_minor = _LIMIT_MINOR
        return request

    async def debited_minor(self, operator: Client) -> int:
        """Return what the ledger has charged or reserved for the payments that `confirmed_minor` counts."""
        total = 0
        for chunk in chunks(self._debited, _AT_ONCE):
            found = await operator.lookup_accounts(ledger_pb2.LookupAccountsRequest(account_numbers=chunk))
            total += sum(one.debits_posted_minor + one.debits_pending_minor for one in found.accounts)
        return total


async def _pay_until_known(edge: Client, request: pb.MakePaymentRequest) -> pb.Outcome:
    while True:
        with suppress(UnknownOutcomeError):
            return await edge.pay(request)


def _opt_in(phone: str) -> overdraft_pb2.ManageOverdraftRequest:
    return overdraft_pb2.ManageOverdraftRequest(
        request_id=id_bytes(new_id()), msisdn=phone, currency="KES", pin=DEMO_PIN, action=overdraft_pb2.ACTION_OPT_IN
    )


def _open_savings(phone: str) -> savings_pb2.ManageSavingsRequest:
    action = savings_pb2.SAVINGS_ACTION_OPEN
    return savings_pb2.ManageSavingsRequest(
        request_id=id_bytes(new_id()), msisdn=phone, currency="KES", pin=DEMO_PIN, action=action
    )


class Backlogs(NamedTuple):
    outgoing: int  # payments that a partner has not yet settled, including those in review
    in_review: int
    sms: int  # unsent messages and unread log entries
    console_as_of_s: float  # the time up to which the index and the compliance worker have every event
    node_bytes: int  # the anonymous memory of the largest node
    is_complete: bool  # false if a process has not reported its backlog, as during an election

    def line(self) -> str:
        lag_s = time.time() - self.console_as_of_s
        return (
            f"{self.outgoing:,} outgoing payments, {self.sms:,} messages and log entries for SMS, "
            f"the console {lag_s:.0f} s behind; the largest node uses {self.node_bytes >> 20:,} MiB"
        )


def read_backlogs(layout: Layout) -> Backlogs:
    nodes, sms, console = "", metrics_page(layout, SMS), metrics_page(layout, REVIEW)
    for node_id in layout.node_ids:
        with suppress(OSError):  # It may have been killed.
            nodes += metrics_page(layout, node_id)
    outgoing = metric_values(nodes, "kibubu_outgoing_payments")
    unsent = metric_values(sms, "kibubu_sms_(?:feed_lag_entries|queue_length)")
    return Backlogs(
        int(sum(outgoing)),
        int(sum(metric_values(nodes, 'kibubu_outgoing_payments{.*"needs_review"}'))),
        int(sum(unsent)),
        min(metric_values(console, "kibubu_review_(?:index|compliance)_timestamp_seconds"), default=0.0),
        largest_memory(node_memory(layout)).anonymous_bytes,
        bool(outgoing and unsent),
    )


async def drain(layout: Layout) -> Backlogs:
    """Wait for the partners, and then for every reader of the change feed. Raises TimeoutError."""
    settled_s = time.time()
    async with asyncio.timeout(DRAIN_S_MAX):
        while True:
            await asyncio.sleep(_POLL_S)
            left = await asyncio.to_thread(read_backlogs, layout)
            if not left.is_complete or left.outgoing > left.in_review:
                settled_s = time.time() + _POLL_S
            elif not left.sms and left.console_as_of_s >= settled_s:
                return left


def provider_requests(layout: Layout) -> int:
    """Return how many orders the simulated providers have received, including duplicates."""
    with open_cluster_url(f"http://{layout.simulator_address}/", timeout_s=_TIMEOUT_S) as answer:
        return int(json.load(answer)["order_requests"])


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
    late_s: float  # how long after its planned end a run at a given rate made its last payment

    def shortfall(self) -> str:
        """Return why a run at a given rate did not sustain it, or "" if it did."""
        if self.late_s > _LATE_S_MAX:
            return f"the last payment was {self.late_s:.0f} s late"
        if (unpaid := sum(self.others.values())) > self.paid * _UNPAID_SHARE_MAX:
            return f"{unpaid:,} payments were not made"
        return f"the backlogs took {self.drain_s:.0f} s to empty" if self.drain_s > _SUSTAINED_DRAIN_S_MAX else ""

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
        shops, listeners = open_shops(caller, stack, SHOPS)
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
            raise WrongBooksError(f"{comparison}, and {result.in_review:,} are in review; each must be sent once")
        check_books(layout, caller, say)
    return result


async def _measure(layout: Layout, caller: Caller, plan: MixPlan, pay: Call, say: Say) -> MixResult:
    load, term, meter = CallLoad(pay, CALLERS, plan.per_second), _term(layout, caller), _meter(layout, caller)
    await warm_up(load, WARM_UP_S)
    await drain(layout)
    before, schedule = meter.read(), ArrivalSchedule(plan.seconds, plan.per_second)
    async with asyncio.timeout(2 * plan.seconds + 60):
        tally, *_ = await asyncio.gather(
            load.follow(schedule), _kill_leaders(layout, caller, plan, say), _report(layout, plan, schedule, say)
        )
    late_s = max(tally.answered_s - schedule.end_s, 0.0) if plan.per_second else 0.0
    ended_s, left = time.monotonic(), await drain(layout)
    paid, drained_s = tally.latencies.total - tally.others.total() - left.in_review, time.monotonic()
    cpu_s = {} if plan.kills or not paid else cost(before, meter.read()).cpu_s
    if cpu_s and _term(layout, caller) != term:
        say("there was an election during the run, so the nodes' CPU time is not divided by role")
        cpu_s["nodes"] = cpu_s.pop(LEADER) + cpu_s.pop(FOLLOWERS)
    return MixResult(
        paid, paid / (drained_s - before.at_s), drained_s - ended_s,
        {role: spent_s * 1e6 / paid for role, spent_s in cpu_s.items()}, left.in_review, dict(tally.others), late_s,
    )  # fmt: skip


def _term(layout: Layout, caller: Caller) -> int:
    return max((status.term for one in layout.api_addresses if (status := node_status(caller, one))), default=0)


def _meter(layout: Layout, caller: Caller) -> Meter:
    meter = Meter.of_cluster(layout, find_leader(caller, layout))
    for name, role in _ROLES.items():
        process = running_process(layout, name)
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


async def _report(layout: Layout, plan: MixPlan, schedule: ArrivalSchedule, say: Say) -> None:
    began_s = time.monotonic()
    while time.monotonic() + REPORT_EVERY_S < began_s + plan.seconds:
        await asyncio.sleep(REPORT_EVERY_S)
        left = await asyncio.to_thread(read_backlogs, layout)
        callers = f"the callers {schedule.behind_s:.0f} s behind, " if plan.per_second else ""
        say(f"backlogs after {time.monotonic() - began_s:.0f} s: {callers}{left.line()}")
