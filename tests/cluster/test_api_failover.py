"""Pay-outs through two real edges, by clients that time out and ask again, while an edge and the leader are killed."""

from __future__ import annotations

import asyncio
import itertools
import json
import socket
import uuid
from collections.abc import Callable, Sequence

import httpx
import pytest

from cluster.bench.api.businesses import Shop, open_shop, receiving, url_of
from cluster.bench.api.servers import another_edge
from cluster.operations import lifecycle
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import LOOPBACK, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from tests.cluster.phone import Customer, balance_minor

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(240)]
CLIENTS, STRETCH = 12, 50  # pay-outs before the kills, and as many after them
PATIENCE_S = (0.001, 0.05, 0.3, 2.0, 10.0)  # of one attempt after the other; the first ends before any answer


class Payroll:
    def __init__(self, http: httpx.AsyncClient, edges: Sequence[str], shop: Shop) -> None:
        self._http, self._edges, self._shop = http, itertools.cycle(edges), shop
        self.orders: dict[str, tuple[str, int]] = {}  # payee and shillings, by correlation id
        self.answers: dict[str, bytes] = {}
        self.timeouts, self.goes_on = 0, True

    def new_order(self, payee: str) -> str:
        key = str(uuid.uuid4())
        self.orders[key] = payee, 10 + len(self.orders)
        return key

    async def send(self, edge: str, key: str, patience_s: float = 30, more: int = 0) -> httpx.Response:
        payee, shillings = self.orders[key]
        body = {
            "amount": str(shillings + more),
            "currency": "KES",
            "debitParty": [{"key": "accountid", "value": self._shop.till}],
            "creditParty": [{"key": "msisdn", "value": f"+{payee}"}],
        }
        headers = {"X-CorrelationID": key, "X-Callback-URL": self._shop.callback_url}
        url = f"http://{edge}/v1.2/mm/transactions/type/disbursement"
        return await self._http.post(url, json=body, headers=headers, timeout=httpx.Timeout(30, read=patience_s))

    async def client(self, payee: str) -> None:
        while self.goes_on:
            key, patience_s = self.new_order(payee), itertools.cycle(PATIENCE_S)
            while key not in self.answers:
                try:
                    response = await self.send(next(self._edges), key, next(patience_s))
                except httpx.TransportError as error:
                    self.timeouts += isinstance(error, httpx.ReadTimeout)
                    continue
                assert response.status_code in (202, 503), response.text
                if response.status_code == 202:
                    self.answers[key] = response.content


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(90):
        while not condition():
            await asyncio.sleep(0.02)


async def test_nobody_is_paid_twice_and_every_callback_arrives(
    cluster: Layout, operator: Caller, customer: Customer
) -> None:
    payees, leader, survivor = (
        [customer(0) for _ in range(CLIENTS)],
        find_leader(operator, cluster),
        cluster.api_edge_address,
    )
    with socket.create_server((LOOPBACK, 0)) as listener, another_edge(cluster) as doomed:
        shop = open_shop(operator, "920001", url_of(listener), opening_minor=1_000_000_000)
        auth = (shop.credential.key_id, shop.credential.secret)
        async with httpx.AsyncClient(auth=auth, trust_env=False) as http, receiving([listener], 0.2) as received:
            payroll = Payroll(http, [survivor, doomed.address], shop)
            async with asyncio.TaskGroup() as clients:
                for payee in payees:
                    clients.create_task(payroll.client(payee))
                await until(lambda: len(payroll.answers) >= STRETCH)
                last = payroll.new_order(payees[0])
                payroll.answers[last] = (await payroll.send(doomed.address, last)).raise_for_status().content
                doomed.process.kill()
                processes.kill(cluster.pid_file(leader))
                answered = len(payroll.answers)
                await until(lambda: len(payroll.answers) >= answered + STRETCH)
                payroll.goes_on = False
            await until(lambda: len(received.bodies) >= len(payroll.orders))
            assert {key: (await payroll.send(survivor, key)).content for key in payroll.orders} == payroll.answers
            assert (await payroll.send(survivor, last, more=1)).json()["errorCode"] == "duplicateRequest"
    lifecycle.start_node(cluster, operator, leader)
    print(f"{len(payroll.orders)} pay-outs, {payroll.timeouts} timeouts, {received.repeats} callbacks came twice")
    assert payroll.timeouts
    callbacks = [json.loads(body) for body in received.bodies.values()]
    assert [one for one in callbacks if one.get("transactionStatus") != "completed"] == []
    assert sorted(one["clientCorrelationId"] for one in callbacks) == sorted(payroll.orders)
    assert len({one["transactionReceipt"] for one in callbacks}) == len(payroll.orders)
    for payee in payees:
        due_minor = sum(100 * shillings for to, shillings in payroll.orders.values() if to == payee)
        assert balance_minor(operator, payee) == due_minor
