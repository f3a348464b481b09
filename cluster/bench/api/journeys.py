"""Measures a request to pay end to end: the HTTP request, the customer's PIN approval, the payment and the callback.

It reaches the cluster only through HTTP and the Python client. To compare two releases, run this file as a script with
the interpreter of each checkout.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import time
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from functools import partial
from itertools import count
from typing import cast

import click
import msgspec
import uvloop
from kibubu.ledger.v1.ledger_pb2 import LookupAccountsRequest
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_REQUEST, MakePaymentRequest

from cluster.bench.accounts import make_customers
from cluster.bench.api.businesses import Shop, _Connection, _headers, open_shop, url_of
from cluster.bench.api.servers import another_edge
from cluster.bench.load import Payers, Tally
from cluster.bench.measurement import CLIENT_DEADLINE_S, Run, run_once, warm_up
from cluster.bench.meters import Meter
from cluster.bench.ussd import whole_answer
from cluster.clients import operator_client
from cluster.environment import layout_from_environment
from cluster.harness.temporary_cluster import temporary_cluster
from cluster.setup.demo import DEMO_PIN
from kibubu_client import Client
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import LOOPBACK
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.process.settings import host_and_port

_REQUEST = (
    b"POST /v1.2/mm/transactions/type/merchantpay HTTP/1.1\r\nHost: edge\r\nContent-Type: application/json\r\n"
    b"%bX-CorrelationID: %08x-0000-4000-8000-%012x\r\nContent-Length: %d\r\n\r\n%b"
)
_BODY = (
    b'{"amount":"%d.00","currency":"KES","debitParty":[{"key":"msisdn","value":"+%b"}],'
    b'"creditParty":[{"key":"accountid","value":"%b"}]}'
)
_OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
_SHILLINGS_MIN, _AMOUNTS = 150, 293  # a prime number of amounts, so that no customer repeats a payment soon
_BACKLOG = 1_024


class _Accepted(msgspec.Struct, rename="camel"):
    server_correlation_id: str


class _Fee(msgspec.Struct, rename="camel"):
    fee_type: str
    fee_amount: str


class _Callback(msgspec.Struct, rename="camel"):
    server_correlation_id: str = ""
    transaction_status: str = "failed"
    amount: str = "0.00"
    fees: list[_Fee] = []

    @property
    def credited_minor(self) -> int:
        """Return the amount that the shop keeps after its own fee."""
        if self.transaction_status != "completed":
            return 0
        return _minor(self.amount) - sum(_minor(fee.fee_amount) for fee in self.fees if fee.fee_type == "creditParty")


def _minor(amount: str) -> int:
    whole, _, cents = amount.partition(".")
    return int(whole + cents.ljust(2, "0"))


_read_accepted, _read_callback = msgspec.json.Decoder(_Accepted).decode, msgspec.json.Decoder(_Callback).decode


class _CheckoutReceiver(asyncio.Protocol):
    def __init__(self, journeys: Journeys, shop: Shop, stack: AsyncExitStack) -> None:
        self._journeys, self._shop, self._stack = journeys, shop, stack
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._stack.callback(transport.close)

    def data_received(self, data: bytes) -> None:
        self._data += data
        if request := whole_answer(self._data):
            self._data = b""
            self._transport.write(_OK)
            self._journeys.note_callback(self._shop, _read_callback(request.partition(b"\r\n\r\n")[2]))


class Journeys:
    """Simulates concurrent checkouts. Each starts its next request when the callback of the previous one arrives."""

    def __init__(self, address: str, phone: Client, shops: Sequence[Shop], payers: Payers, checkouts: int) -> None:
        self._address, self._phone, self._payers, self._checkouts = host_and_port(address), phone, payers, checkouts
        self._shops = [(shop.till.encode(), _headers(shop)) for shop in shops]
        self._open: list[_Connection] = []
        self._numbers, self._run_id = count(), int.from_bytes(os.urandom(4))
        self._awaited: dict[str, asyncio.Future[_Callback]] = {}
        self.credited_minor: Counter[int] = Counter()  # by account number, according to the callbacks

    def note_callback(self, shop: Shop, callback: _Callback) -> None:
        """Count a callback, unless it is a duplicate or belongs to another run."""
        if (awaited := self._awaited.pop(callback.server_correlation_id, None)) is not None:
            self.credited_minor[shop.account_number] += callback.credited_minor
            awaited.set_result(callback)

    async def run(self, seconds: float) -> Tally:
        loop = asyncio.get_running_loop()
        self._open = [one for one in self._open if not one.transport.is_closing()]
        while len(self._open) < self._checkouts:
            self._open.append((await loop.create_connection(_Connection, *self._address))[1])
        tally, end_s = Tally(), time.perf_counter() + seconds

        async def checkout(connection: _Connection) -> None:
            while (start_s := time.perf_counter()) < end_s:
                if problem := await self._journey(connection):
                    tally.note_failure(problem, start_s)
                elif tally.note_answer(start_s) <= end_s:
                    tally.done += 1

        await asyncio.gather(*map(checkout, self._open))
        return tally

    async def one(self) -> str:
        """Run a single checkout, for a load that mixes them with other calls. Return what went wrong, or ""."""
        # The oldest comes first. Otherwise the edge could close an idle connection just as it is used again.
        while self._open and self._open[0].transport.is_closing():
            self._open.pop(0)
        loop = asyncio.get_running_loop()
        connection = self._open.pop(0) if self._open else (await loop.create_connection(_Connection, *self._address))[1]
        try:
            return await self._journey(connection)
        finally:
            self._open.append(connection)

    async def close(self) -> None:
        for connection in self._open:
            connection.transport.close()

    async def _journey(self, connection: _Connection) -> str:
        """Run one checkout. Return what went wrong, or "" if the callback reported the payment."""
        number, payer = next(self._numbers), self._payers.take()[0]
        till, headers = self._shops[number % len(self._shops)]
        body = _BODY % (_SHILLINGS_MIN + number % _AMOUNTS, payer.encode(), till)
        answer = await connection.ask(_REQUEST % (headers, self._run_id, number, len(body), body))
        if not answer.startswith(b"HTTP/1.1 202"):
            return answer.partition(b"\r\n")[0].decode()
        reference = _read_accepted(answer.partition(b"\r\n\r\n")[2]).server_correlation_id
        callback = self._awaited[reference] = asyncio.get_running_loop().create_future()
        request = MakePaymentRequest(pin=DEMO_PIN)
        payment = request.payment
        payment.payment_id, payment.original_payment_id = os.urandom(16), uuid.UUID(reference).bytes
        payment.kind, payment.payer_msisdn, payment.currency = PAYMENT_KIND_PAY_REQUEST, payer, "KES"
        if (status := (await self._phone.pay(request)).status_name) != "ok":
            return status
        return "" if (await callback).credited_minor else "the callback reported a failure"


@asynccontextmanager
async def checked_journeys(
    address: str, client: Client, shops: Sequence[Shop], listeners: Sequence[socket.socket], payers: Payers,
    checkouts: int, phone: Client | None = None,
) -> AsyncIterator[Journeys]:  # fmt: skip
    """Yield the load, and receive each shop's callbacks on its listener meanwhile.

    Raises RuntimeError at the end if a shop's balance has not grown by exactly what its callbacks reported.
    """
    journeys = Journeys(address, phone or client, shops, payers, checkouts)
    before = await _balances_minor(client, shops)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(journeys.close)
        for shop, listener in zip(shops, listeners, strict=True):
            server = await asyncio.get_running_loop().create_server(
                partial(_CheckoutReceiver, journeys, shop, stack), sock=listener.dup(), backlog=_BACKLOG
            )
            stack.callback(server.close)
        yield journeys
    for account, balance_minor in (await _balances_minor(client, shops)).items():
        if (grown_minor := balance_minor - before[account]) != (reported_minor := journeys.credited_minor[account]):
            raise RuntimeError(f"account {account} grew by {grown_minor}, but its callbacks reported {reported_minor}")


async def _balances_minor(client: Client, shops: Sequence[Shop]) -> dict[int, int]:
    found = await client.lookup_accounts(LookupAccountsRequest(account_numbers=[shop.account_number for shop in shops]))
    return {one.account_number: one.credits_posted_minor - one.debits_posted_minor for one in found.accounts}


@click.command()
@click.option("--seconds", type=click.FloatRange(1, 600), default=15.0, show_default=True)
@click.option("--checkouts", type=click.IntRange(1, 4_000), default=512, show_default=True)
@click.option("--customers", type=click.IntRange(4_000, 100_000), default=20_000, show_default=True)
def main(seconds: float, checkouts: int, customers: int) -> None:
    """Start a temporary cluster and print completed requests per second, and the CPU time of each, as JSON."""
    with ExitStack() as stack:
        layout = stack.enter_context(temporary_cluster(layout_from_environment(), "bench", click.echo))
        caller = stack.enter_context(operator_caller(layout, deadline_s=60))
        payers = Payers(make_customers(caller, customers))
        listeners = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(4)]
        shops = [open_shop(caller, str(910_001 + at), url_of(one)) for at, one in enumerate(listeners)]
        edge = stack.enter_context(another_edge(layout))
        meter = Meter.of_cluster(layout, find_leader(caller, layout), edge.process)

        async def measure() -> Run:
            async with (
                operator_client(layout, deadline_s=CLIENT_DEADLINE_S) as client,
                checked_journeys(edge.address, client, shops, listeners, payers, checkouts) as journeys,
            ):
                await warm_up(journeys, 3)
                return await run_once(journeys, meter, seconds)

        run = uvloop.run(measure())
    answered = max(run.tally.latencies.total, 1)
    cpu_us = {role: round(cpu_s * 1e6 / answered) for role, cpu_s in run.cost.cpu_s.items()}
    figures = {
        "per_second": round(run.tally.done / seconds), "not_paid": run.tally.others,
        "p50_ms": round(run.tally.latencies.quantile_ms(0.5)), "cpu_us": cpu_us | {"total": sum(cpu_us.values())},
        "other_programs_cores": round(run.cost.foreign_cores, 2),
    }  # fmt: skip
    click.echo(json.dumps(figures))


if __name__ == "__main__":
    main()
