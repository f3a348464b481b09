"""Measures a request to pay end to end: the HTTP request, the customer's PIN approval, the payment and the callback.

It reaches the cluster only through HTTP and the Python client. To compare two releases, run each checkout's own copy of
this file as a script, because it imports that checkout's helpers.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from itertools import count

import click
import msgspec
import uvloop
from kibubu.ledger.v1.ledger_pb2 import LookupAccountsRequest
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_REQUEST, MakePaymentRequest

from cluster.bench.accounts import make_customers
from cluster.bench.api.businesses import EdgeConnection, EdgeLoad, Shop, answer_callbacks, open_shops
from cluster.bench.api.servers import another_edge
from cluster.bench.load import Payers
from cluster.bench.measurement import CLIENT_DEADLINE_S, Run, run_once, warm_up
from cluster.bench.meters import Meter
from cluster.clients import operator_client
from cluster.environment import layout_from_environment
from cluster.harness.temporary_cluster import temporary_cluster
from cluster.setup.demo import DEMO_PIN
from kibubu_client import Client
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.nodes.health import find_leader

_SHILLINGS_MIN, _AMOUNTS = 150, 293  # a prime number of amounts, so that no customer repeats a payment soon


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


class Journeys(EdgeLoad):
    """Simulates concurrent checkouts. Each starts its next request when the callback of the previous one arrives."""

    def __init__(self, address: str, phone: Client, shops: Sequence[Shop], payers: Payers, checkouts: int) -> None:
        super().__init__(address, checkouts)
        self._phone, self._shops, self._payers = phone, shops, payers
        self._numbers = count()
        self._awaited: dict[str, asyncio.Future[_Callback]] = {}
        self.credited_minor: Counter[int] = Counter()  # by account number, according to the callbacks

    def note_callback(self, shop: Shop, request: bytes) -> None:
        """Count a callback, unless it is a duplicate or belongs to another run."""
        callback = _read_callback(request.partition(b"\r\n\r\n")[2])
        if (awaited := self._awaited.pop(callback.server_correlation_id, None)) is not None:
            self.credited_minor[shop.account_number] += callback.credited_minor
            if not awaited.cancelled():  # A timeout cancels the checkouts that still wait.
                awaited.set_result(callback)

    async def one(self) -> str:
        """Run a single checkout, for a load that mixes them with other calls. Return what went wrong, or ""."""
        # The oldest comes first. Otherwise the edge could close an idle connection just as it is used again.
        while self._open and self._open[0].transport.is_closing():
            self._open.pop(0)
        connection = self._open.pop(0) if self._open else await self._connect()
        try:
            return await self._exchange(connection)
        finally:
            self._open.append(connection)

    async def _exchange(self, connection: EdgeConnection) -> str:
        """Run one checkout. Return what went wrong, or "" if the callback reported the payment."""
        number, payer = next(self._numbers), self._payers.take()[0]
        shop = self._shops[number % len(self._shops)]
        problem, answer = await connection.ask(shop.request_to_pay(payer, _SHILLINGS_MIN + number % _AMOUNTS))
        if problem:
            return problem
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
    async with journeys:
        with ExitStack() as stack:
            for shop, listener in zip(shops, listeners, strict=True):
                await answer_callbacks(stack, listener, partial(journeys.note_callback, shop))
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
        shops, listeners = open_shops(caller, stack, 4)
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
