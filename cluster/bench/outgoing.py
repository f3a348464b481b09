"""Measures outgoing payments through one real connector process, against a provider that answers in 200 ms.

Customers buy prepaid electricity, and a payment counts once the ledger has charged it. Each load runs twice: the second
time, another provider of the same connector has payments too, and never answers.
"""

from __future__ import annotations

import asyncio
import json
import socket
import statistics
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import psutil
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2

from cluster.bench.accounts import make_customers, run_with_client
from cluster.bench.load import CallLoad, Payers, payment_call
from cluster.bench.measurement import ANSWER_S_MAX
from cluster.bench.meters import NOISE_CORES, Meter, cost
from cluster.bench.run import WrongBooksError, check_books
from cluster.bench.sms_gateway import BILLS, Gateway, mock_gateway
from cluster.bench.workloads import Timing
from cluster.harness.customers import PAID_MINOR, payment_request
from cluster.harness.probes import running_process
from cluster.setup import products
from cluster.setup.config_files import tls_table
from cluster.setup.edges import CONNECTOR_ROLE
from cluster.setup.initial_data import put_first
from kibubu_client import Client
from kibubu_shared.admin.access.certificates import ensure_certificates, write_secret
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import CONNECTORS, LOOPBACK, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service
from kibubu_shared.admin.progress import Say

TARGET_PER_SECOND = 500
ORDINARY_PER_SECOND = 500  # ordinary payments, beside outgoing ones at the target rate
HANGING_PER_SECOND = 50
CUSTOMERS = 5_000
CONCURRENCY = 400  # of each partner; at 200 ms, this allows 2,000 payments a second
BACKLOG_MAX = 1_000  # Customers wait while this many payments are reserved, so that the leader's queue stays bounded.
_CALLERS, _POLL_S = 128, 0.05
_QUICK, _HANGING = "quick", "hanging"
_RESERVED = "provider_has_not_answered"
_ROUTES = 'currency = "KES"\neffective = 2020-01-01T00:00:00Z\n' + "".join(
    f'[partners.{name}]\n[billers.{name}]\nname = "{name}"\npartner = "{name}"\ncode = "power/prepaid"\n'
    for name in (_QUICK, _HANGING)
)


@dataclass(frozen=True, slots=True)
class LoadMedians:
    """The medians of one load's repeats."""

    is_paced: bool
    has_hanging_provider: bool
    per_second: float
    cpu_us_by_role: dict[str, float]  # for each outgoing payment; in a paced row, it includes the ordinary payments
    ordinary_p50_ms: float
    ordinary_p99_ms: float
    foreign_cores: float
    others: dict[str, int]

    def line(self) -> str:
        pace = f"at {TARGET_PER_SECOND}/s" if self.is_paced else "as fast as possible"
        text = f"outgoing {pace}{', another provider hangs' * self.has_hanging_provider}: {self.per_second:,.0f}/s"
        if self.is_paced:
            text += f"; {ORDINARY_PER_SECOND} ordinary payments a second beside them"
            text += f" have p50 {self.ordinary_p50_ms:.1f} ms, p99 {self.ordinary_p99_ms:.1f} ms"
        else:
            parts = ", ".join(f"{role} {us:.0f}" for role, us in self.cpu_us_by_role.items() if us >= 1)
            text += f" (target {TARGET_PER_SECOND}), {sum(self.cpu_us_by_role.values()):,.0f} us CPU each ({parts})"
        noise = f"; disturbed: other programs took {self.foreign_cores:.2f} cores" * (self.foreign_cores > NOISE_CORES)
        return f"{text}{f' {self.others}' if self.others else ''}{noise}"


class _Customers:
    def __init__(self, client: Client, payers: Payers, account: int) -> None:
        self._client, self._payers, self._account = client, payers, account
        self.reserved, self.charged = Counter[str](), 0

    async def read_charged(self) -> int:
        found = await self._client.lookup_accounts(ledger_pb2.LookupAccountsRequest(account_numbers=[self._account]))
        self.charged = found.accounts[0].credits_posted_minor // PAID_MINOR
        return self.charged

    async def follow_charged(self) -> None:
        while True:
            await self.read_charged()
            await asyncio.sleep(_POLL_S)

    async def wait_until_charged(self) -> None:
        """Raises TimeoutError."""
        async with asyncio.timeout(ANSWER_S_MAX):
            while await self.read_charged() < self.reserved[_QUICK]:
                await asyncio.sleep(_POLL_S)

    def load(self, biller: str, per_second: float) -> CallLoad:
        async def buy(others: Counter[str]) -> int:
            if biller == _QUICK and self.reserved[biller] - self.charged >= BACKLOG_MAX:
                await asyncio.sleep(_POLL_S)
                return 0
            payer = self._payers.take()[0]
            request = payment_request(payer, payer, kind=payments_pb2.PAYMENT_KIND_PAY_UTILITY)
            request.payment.institution = biller
            status = (await self._client.pay(request)).status_name
            if status == _RESERVED:
                self.reserved[biller] += 1
            else:
                others[status] += 1
            return int(status == _RESERVED)

        return CallLoad(buy, _CALLERS, per_second)

    async def measure(self, meter: Meter, pace: Timing, *, is_paced: bool, hangs: bool) -> LoadMedians:
        loads = [self.load(_QUICK, TARGET_PER_SECOND * is_paced), *[self.load(_HANGING, HANGING_PER_SECOND)] * hangs]
        if is_paced:
            ordinary = payment_call(self._client, self._payers.take, scored=False)
            loads.append(CallLoad(ordinary, _CALLERS, ORDINARY_PER_SECOND))
        rates, costs, latencies, others = [], [], [], Counter[str]()
        for number, seconds in enumerate([pace.warm_up_s, *[pace.seconds] * pace.repeats]):
            charged, before, start_s = await self.read_charged(), meter.read(), time.monotonic()
            tallies = await asyncio.gather(*(load.run(seconds) for load in loads))
            if await self.read_charged() == charged:  # A stall has outlasted the repeat.
                await self.wait_until_charged()
            count = await self.read_charged() - charged
            if number:
                rates.append(count / (time.monotonic() - start_s))
                costs.append((cost(before, meter.read()), max(count, 1)))
                latencies.append(tallies[-1].latencies)
                others += sum((tally.others for tally in tallies), Counter[str]())
        await self.wait_until_charged()
        return LoadMedians(
            is_paced, hangs, statistics.median(rates),
            {role: statistics.median(one.cpu_s[role] * 1e6 / n for one, n in costs) for role in costs[0][0].cpu_s},
            ordinary_p50_ms=statistics.median(one.quantile_ms(0.5) for one in latencies) * is_paced,
            ordinary_p99_ms=statistics.median(one.quantile_ms(0.99) for one in latencies) * is_paced,
            foreign_cores=statistics.median(one.foreign_cores for one, _ in costs), others=dict(others),
        )  # fmt: skip


def measure_outgoing(layout: Layout, pace: Timing, say: Say, customers: int = CUSTOMERS) -> list[LoadMedians]:
    """Raises WrongBooksError unless every payment reached the provider once and was charged."""
    with (
        operator_caller(layout, deadline_s=60) as caller,
        mock_gateway(BILLS, is_slow=False) as provider,
        socket.create_server((LOOPBACK, 0), backlog=4 * CONCURRENCY) as silent,
    ):
        payers = Payers(make_customers(caller, customers))
        accounts = [products.settlement_account(name) for name in (_QUICK, _HANGING)]
        account = products.open_accounts(caller, accounts)[accounts[0].value]
        put_first(caller, "rails", _ROUTES.encode())
        with _connector(layout, {_QUICK: provider.port, _HANGING: silent.getsockname()[1]}) as connector:
            meter = Meter.of_cluster(layout, find_leader(caller, layout))
            meter.watch("connector", connector)
            meter.watch("provider", provider.process)
            rows = run_with_client(
                layout, lambda client: _measure_all(_Customers(client, payers, account), provider, meter, pace, say)
            )
        check_books(layout, caller, say)
    return rows


async def _measure_all(
    customers: _Customers, provider: Gateway, meter: Meter, pace: Timing, say: Say
) -> list[LoadMedians]:
    rows, following = [], asyncio.create_task(customers.follow_charged())
    try:
        await customers.load(_QUICK, HANGING_PER_SECOND).run(pace.warm_up_s)
        await customers.wait_until_charged()  # The connector has started.
        for hangs in (False, True):
            for is_paced in (False, True):
                rows.append(await customers.measure(meter, pace, is_paced=is_paced, hangs=hangs))
                say(rows[-1].line())
    except TimeoutError as error:
        raise WrongBooksError(f"only {customers.charged} of {customers.reserved[_QUICK]} payments ended") from error
    finally:
        following.cancel()
    if not (requests := len(provider.arrivals())) == provider.distinct() == customers.charged:
        raise WrongBooksError(f"the provider got {requests} requests for {customers.charged} charged payments")
    return rows


@contextmanager
def _connector(layout: Layout, ports: dict[str, int]) -> Iterator[psutil.Process]:
    ensure_certificates(layout.certificates, [(CONNECTOR_ROLE, CONNECTORS)])
    file = layout.config_file(CONNECTORS)
    write_secret(file.with_name("provider.secret"), b"secret")
    tables = "".join(
        f'[partners.{name}]\nkind = "vtpass"\nurl = "http://{LOOPBACK}:{port}"\nconcurrency = {CONCURRENCY}\n'
        'api_key_file = "provider.secret"\nsecret_key_file = "provider.secret"\nphone = "1"\ncurrency = "KES"\n'
        for name, port in ports.items()
    )
    start = f'nodes = {json.dumps(layout.api_addresses)}\nlisten.metrics = "{layout.metrics_address(CONNECTORS)}"\n'
    file.write_text(start + tls_table(layout, CONNECTOR_ROLE, CONNECTORS) + tables, encoding="utf-8")
    start_service(layout, CONNECTORS)
    try:
        yield running_process(layout, CONNECTORS)
    finally:
        processes.kill(layout.pid_file(CONNECTORS))  # After SIGTERM, it would wait for the hanging provider.
