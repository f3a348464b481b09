"""A connector between an in-process leader and the simulator. Tests take each of its steps by hand."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from prometheus_client import CollectorRegistry
from yarl import URL

from connectors.adapter import PartnerConfig
from connectors.adapters.africastalking import AfricasTalking, AfricasTalkingTable
from connectors.adapters.reloadly import Reloadly, ReloadlyTable
from connectors.callbacks import callback_app
from connectors.connector import Connector
from connectors.metrics import Metrics
from connectors.partner import Partner
from connectors.provider_http import ProviderHttp, Request
from connectors.serving import serving
from connectors.simulator.host import host_app
from connectors.simulator.providers import AFRICAS_TALKING, RELOADLY, Simulator
from kibubu_client.errors import NotAppliedError, UnknownOutcomeError
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import Exchange

SECRET, LOOPBACK = "s3cr3t-of-the-test", ("127.0.0.1", 0)
PARTNER_OF = {AFRICAS_TALKING: "alpha", RELOADLY: "beta"}
PREFIX_OF = {AFRICAS_TALKING: "254712", RELOADLY: "254733"}


def number_of(provider: str, number: int) -> str:
    return f"{PREFIX_OF[provider]}{number:06d}"


class Rig:
    def __init__(self, node: OneNode) -> None:
        self.exchange = Exchange(node)
        self.simulator = Simulator(SECRET, self._hold_callback)
        self.held_callbacks: list[tuple[str, bytes]] | None = None  # None delivers each callback at once
        self.urls: dict[str, str] = {}
        self.secret, self.concurrency = SECRET, 50
        self.lose = ""  # "request" or "response" of the next call to the leader
        self.process = AsyncExitStack()

    def clock(self) -> float:
        return self.exchange.leader.now_ns / 1e9

    async def restart(self) -> None:
        """Kill the connector wherever it is, and start a new one."""
        await self.process.aclose()
        self.registry = CollectorRegistry()
        metrics, secret = Metrics(self.registry), self.secret
        common: Any = {"concurrency": self.concurrency, "timeout_s": 45}
        first = AfricasTalkingTable(url=self.urls[AFRICAS_TALKING], username="u", api_key_file=None, **common)
        second = ReloadlyTable(
            url=self.urls[RELOADLY], auth_url=self.urls["reloadly-auth"], client_id="c", client_secret_file=None,
            **common,
        )  # fmt: skip
        configs = {
            "alpha": PartnerConfig(first, lambda http, _: AfricasTalking(http, first.url, "u", secret)),
            "beta": PartnerConfig(second, lambda http, _: Reloadly(http, second, secret)),
        }
        partners = [Partner(name, one, self._call_leader, metrics, self.clock) for name, one in configs.items()]
        self.connector = Connector(self._call_leader, partners, self.clock)
        port = await self.process.enter_async_context(serving(callback_app(self.connector, metrics), LOOPBACK))
        self._callbacks_url = URL(f"http://127.0.0.1:{port}/callbacks")
        self._http = ProviderHttp(self._callbacks_url, timeout_s=45)
        for closable in (*partners, self._http):
            self.process.push_async_callback(closable.close)
        self.process.push_async_callback(self._cancel_calls)

    async def _cancel_calls(self) -> None:
        for task in self.connector.calls:
            task.cancel()
        await asyncio.gather(*self.connector.calls, return_exceptions=True)

    async def _call_leader(self, method: str, request: Any) -> Any:
        lose, self.lose = self.lose, ""
        if lose == "request":
            raise NotAppliedError("planted")
        response = await self.exchange.call(method, "connector/a", **{f.name: v for f, v in request.ListFields()})
        if lose == "response":
            raise UnknownOutcomeError("planted")
        return response

    async def _hold_callback(self, provider: str, body: bytes) -> None:
        if self.held_callbacks is None:
            await self.post_callback(PARTNER_OF[provider], body)
        else:
            self.held_callbacks.append((PARTNER_OF[provider], body))

    async def post_callback(self, partner: str, body: bytes) -> int:
        return (await self._http.call(Request("POST", self._callbacks_url / partner, {}, body))).status

    async def buy(self, provider: str, number: int) -> None:
        outcome = await self.exchange.buy(number, number_of(provider, number))
        assert outcome.status_name == "provider_has_not_answered"

    async def work(self) -> None:
        """Let the connector do everything that is due."""
        await self.connector.request_queries()
        await self.connector.claim()
        await asyncio.gather(*self.connector.calls)
        await self.connector.report()

    async def state(self, number: int) -> int:
        return (await self.exchange.shown(number)).state


@asynccontextmanager
async def running(node: OneNode) -> AsyncIterator[Rig]:
    rig = Rig(node)
    async with serving(host_app([rig.simulator]), LOOPBACK) as port, rig.process:
        rig.urls = {name: f"http://127.0.0.1:{port}/{name}" for name in (*PARTNER_OF, "reloadly-auth")}
        await rig.restart()
        yield rig
