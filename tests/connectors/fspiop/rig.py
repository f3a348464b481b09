"""Connectors between an in-process leader and the simulated switch, over a network that the test can disturb."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from yarl import URL

from connectors.adapter import Listener, PartnerConfig
from connectors.adapters.fspiop import Fspiop, FspiopTable
from connectors.connector import Connector
from connectors.fspiop import link, payee, payer
from connectors.fspiop.link import Inbound, LinkSettings
from connectors.fspiop.messages import Message
from connectors.listeners import inbound_app, serving
from connectors.metrics import Metrics
from connectors.partner import Partner
from connectors.provider_http import Answer, NoAnswerError, ProviderHttp, Request
from connectors.simulator.network import Reply, host_app
from connectors.simulator.wallets import ABROAD, HOME, KIBUBU, SWITCH, Wallets
from tests.connectors.fspiop.keys import key_of
from tests.connectors.rig import LOOPBACK, Rig
from tests.service.one_node import OneNode
from tests.service.products.rails import hub

FIRST, SECOND = "first.localhost", "second.localhost"  # names of connectors, which the rig replaces by their addresses
CUSTOMER = "254712000002"
PLAN = hub.PLAN.replace("2021", "2022").replace("ugfsp", ABROAD)


class Scheme(Rig):
    """The rig's partner `hub` is the simulated switch."""

    def __init__(self, node: OneNode, **settings: Any) -> None:
        self.process, self.url = AsyncExitStack(), ""
        self.lose, self.not_found_is_final, self.settings = "", True, {"reserve": "never"}
        self.sent: list[Request] = []
        self.held: list[Request] = []
        self.disturb: Callable[[Request], Reply | None] = lambda request: Reply.NORMAL  # None holds the request back
        self.busy = 0  # calls in flight
        self.ports: dict[str, int] = {}
        self._tasks: list[set[asyncio.Task[None]]] = []
        self.adapters: dict[str, Fspiop] = {}
        self.exchange = hub.Hub(node, **settings)
        self.exchange.load(PLAN)
        self.wallets = Wallets(
            LinkSettings(
                URL(f"http://{FIRST}"), SWITCH, key_of("switch"), KIBUBU, {KIBUBU: key_of("kibubu").public_key()},
                path_prefix="/wallets",
            ),
            self.clock_ns,
        )  # fmt: skip

    def clock_ns(self) -> int:
        return self.exchange.leader.now_ns

    async def kill(self) -> None:
        """Stop the connectors wherever they are."""
        self.ports = {}
        while True:  # asyncio leaks a connection that arrives while its server closes, so wait for those in flight.
            for task in [task for tasks in self._tasks for task in tasks]:
                task.cancel()
            if not self.busy:
                break
            await asyncio.sleep(0.001)
        await asyncio.gather(*(task for tasks in self._tasks for task in tasks), return_exceptions=True)
        self._tasks = []
        await self.process.aclose()

    async def restart(self) -> None:
        await self.kill()
        self.connector = await self.start(FIRST)

    async def start(self, name: str, others: tuple[str, ...] = ()) -> Connector:
        unread: Any = {"signing_key_file": None, "public_key_files": {}}
        table = FspiopTable(
            url=self.url, fsp_id=KIBUBU, partner_fsp_id=SWITCH, not_found_is_final=self.not_found_is_final,
            timeout_s=45, **self.settings, **unread,
        )  # fmt: skip
        settings = LinkSettings(
            URL(self.url), KIBUBU, key_of("kibubu"), SWITCH,
            dict.fromkeys((SWITCH, HOME, ABROAD), key_of("switch").public_key()),
            tuple(URL(f"http://{other}") for other in others),
        )  # fmt: skip
        config = PartnerConfig(table, lambda http, leader: Fspiop(http, leader, table, settings, self.clock_ns))
        metrics = Metrics(CollectorRegistry())
        partner = Partner("hub", config, self._call_leader, metrics, self.clock)
        connector, self.adapters[name] = Connector(self._call_leader, [partner], self.clock), partner.adapter
        self.process.push_async_callback(partner.close)
        app = inbound_app(partner, Listener(LOOPBACK, None, frozenset()), metrics)
        self.ports[name] = await self.process.enter_async_context(serving(app, LOOPBACK))
        self._tasks += [connector.calls, partner.adapter.link.tasks]
        return connector

    async def _call_leader(self, method: str, request: Any) -> Any:
        self.busy += 1
        try:
            return await super()._call_leader(method, request)
        finally:
            self.busy -= 1

    async def carry(self, http: ProviderHttp, request: Request) -> Answer:
        """Stand in for ProviderHttp.call."""
        self.sent.append(request)
        if (reply := self.disturb(request)) is None:
            self.held.append(request)
        if reply in (None, Reply.LOSE_REQUEST):
            raise NoAnswerError("planted")
        answer = await self.post(request, http)
        if reply is Reply.DUPLICATE:
            return await self.post(request, http)
        if reply is Reply.LOSE_ANSWER:
            raise NoAnswerError("planted")
        return {Reply.SERVER_ERROR: Answer(502, b""), Reply.UNREADABLE: Answer(400, b"<html>")}.get(reply, answer)

    async def post(self, request: Request, http: ProviderHttp | None = None) -> Answer:
        """Deliver a request undisturbed."""
        if (host := request.url.host) in (FIRST, SECOND):
            if host not in self.ports:
                raise NoAnswerError("the connector is down")
            request = replace(request, url=request.url.with_host("127.0.0.1").with_port(self.ports[host]))
        self.busy += 1
        try:
            return await _CALL(http or self.wallets.http, request)
        finally:
            self.busy -= 1

    async def settle_down(self) -> None:
        """Wait until nothing is in flight. A request whose callback was lost goes on waiting."""
        links = [*self.wallets.links.values(), *(adapter.link for adapter in self.adapters.values())]
        quiet_turns = 0
        while quiet_turns < 30:
            is_busy = self.busy or any(one.tasks for one in links)
            quiet_turns = 0 if is_busy else quiet_turns + 1
            await asyncio.sleep(0.001 if is_busy else 0)

    async def work(self) -> None:
        await self.connector.claim()
        await self.settle_down()
        await self.connector.report()

    async def send(self, number: int, payee: str = "0733000007", **changes: Any) -> None:
        outcome = await self.exchange.leader.pay(number, **hub.WALLET | {"payee": payee} | changes)
        assert outcome.status_name == "provider_has_not_answered"

    async def quote(self, payment: dict[str, Any]) -> Any:
        quoting = self.exchange.call("QuoteOutgoingPayment", "operator/amina", payment=hub.SENT | payment)
        return (await asyncio.gather(quoting, self.connector.claim_lookups()))[0].quote

    async def ask(self, method: str, path: str, message: Message | None = None, *, at: str = "") -> Inbound | None:
        """Send a request from the provider at home, and return its callback at the path `at`, if there is one."""
        home = self.wallets.links[HOME]
        waiter = home.expect(at or path, [KIBUBU])
        assert await self.post(home.request(method, path, KIBUBU, message)) == Answer(202, b"")
        await self.settle_down()
        home.forget(waiter)
        return waiter.callback.result() if waiter.callback.done() else None

    def transfers_sent(self) -> list[Request]:
        return [one for one in self.sent if is_transfer(one)]

    def delivered(self) -> list[str]:
        records = self.wallets.books.transfers.values()
        return [incoming.payee for incoming, received in records if received.result == pb.INCOMING_RESULT_CREDITED]


def is_transfer(request: Request) -> bool:
    """Return whether this is a connector's POST /transfers."""
    return (request.method, request.url.path) == ("POST", "/wallets/transfers")


def is_result(request: Request) -> bool:
    """Return whether this is the switch's callback about a transfer."""
    return request.method == "PUT" and request.url.path.startswith("/transfers/")


_CALL = ProviderHttp.call


@asynccontextmanager
async def running(node: OneNode, monkeypatch: pytest.MonkeyPatch, **settings: Any) -> AsyncIterator[Scheme]:
    scheme = Scheme(node, **settings)
    monkeypatch.setattr(ProviderHttp, "call", lambda http, request: scheme.carry(http, request))
    monkeypatch.setattr(link, "CALLBACK_PAUSES_S", ())
    for module in (payee, payer):
        monkeypatch.setattr(module, "LEDGER_PAUSES_S", (0,))
    async with serving(host_app([scheme.wallets]), LOOPBACK) as port, scheme.process:
        scheme.url = f"http://127.0.0.1:{port}/wallets"
        await scheme.restart()
        try:
            yield scheme
        finally:
            await scheme.kill()
            await scheme.wallets.close()
