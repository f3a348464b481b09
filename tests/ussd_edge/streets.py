"""A town on the real ledger, one clock, and edges with phones: what a person hears beside what the books say."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import httpx
from prometheus_client import CollectorRegistry

from node.ledger.columns import Column
from tests.service.one_node import PIN
from tests.ussd_edge.edge import KEY, OPEN, serving
from tests.ussd_edge.town import Town
from tests.ussd_edge.wires import CODE, Wire
from ussd_edge.app import EdgeSettings, GatewaySettings, UssdApp
from ussd_edge.store import EmbeddedStore

FARE = ("2", "123456", "50")
FARE_MINOR = 5_000


class Streets:
    """A town with one shop, one clock, and edges that share it."""

    def __init__(self, folder: Path) -> None:
        self.town = Town(folder)

    def pass_s(self, seconds: float) -> None:
        self.town.leader.now_ns += int(seconds * 1_000_000_000)

    async def wait_s(self, seconds: float) -> None:
        """Time passes, and the sends that nobody stopped are posted."""
        self.pass_s(seconds)
        await self.town.stops.poll()

    @asynccontextmanager
    async def edge(
        self,
        store: EmbeddedStore | None = None,
        currency: str = "KES",
        gateways: Mapping[str, GatewaySettings] = OPEN,
        skew_s: int = 0,
        **more: Any,
    ) -> AsyncIterator[httpx.AsyncClient]:
        kept, settings = (
            store or EmbeddedStore(),
            EdgeSettings(currency, CODE, gateways, KEY, 10_000, customer_care="234", **more),
        )
        self.app = app = UssdApp(
            lambda: self.town.client, lambda: kept, settings, CollectorRegistry(),
            clock_ms=lambda: self.town.leader.now_ns // 1_000_000 + skew_s * 1_000,
        )  # fmt: skip
        async with serving(app) as http:
            yield http

    async def buy(self, phone: Wire, edge: httpx.AsyncClient) -> str:
        await phone.dial(edge)
        for text in FARE:
            self.pass_s(3)
            shown = await phone.type(edge, text)
        if "Pay again?" in shown.text:
            await phone.type(edge, "1")
        self.pass_s(3)
        return (await phone.type(edge, PIN)).text

    def balance(self, who: str) -> int:
        row = self.town.node.store.columns[self.town.people[who]]
        return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED] - row[Column.DEBITS_PENDING])

    @property
    def fares(self) -> float:
        """How many the shop has got."""
        return self.balance("till") / FARE_MINOR
