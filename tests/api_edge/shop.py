"""A business in a sandbox: its key, an edge with phones that answer by themselves, and its server for callbacks."""

from __future__ import annotations

import json
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from decimal import Decimal
from functools import partial
from typing import Any, get_args

import httpx

from api_edge.sandbox import BUSINESS, Behaviour, Sandbox
from kibubu_client import Client
from node.ledger.columns import AccountKind
from tests.api_edge.callbacks.receiver import Receiver, receiving
from tests.api_edge.running import SETTINGS, Api, auth_of
from tests.service.one_node import PIN

OPENING_MINOR = 100_000_000


class Shop:
    def __init__(self, api: Api, receiver: Receiver) -> None:
        self.api, self.town, self.receiver = api, api.town, receiver
        parties, behaviours = partial(api.town.parties, shillings=OPENING_MINOR // 100), get_args(Behaviour)
        self.paybill, self.till, self.agent = parties([AccountKind.PAYBILL, AccountKind.TILL, AccountKind.AGENT])
        self.customers = dict(zip(behaviours, parties([AccountKind.CUSTOMER] * len(behaviours)), strict=True))
        self.phone = self.customers["pays"].phone
        self.credential = api.key([self.paybill, self.till, self.agent], BUSINESS)
        self.auth = auth_of(self.credential)
        self._seen: set[str] = set()

    async def start(self) -> None:
        make_client = partial(Client, [self.api.node_address], self.api.tls("operator"), deadline_s=60)
        self.sandbox = Sandbox(make_client, PIN, {one.phone: behaviour for behaviour, one in self.customers.items()})
        self.app, self.http = await self.api.new_edge(replace(SETTINGS, sandbox=self.sandbox))
        self.http.auth = self.auth

    @property
    def gained_minor(self) -> int:
        """By the phone that pays."""
        return self.town.balance(self.customers["pays"].account) - OPENING_MINOR

    async def callback(self, path: str = "/", method: str = "POST") -> Any:
        """The next new one. One comes twice where the clock jumps before its delivery is noted."""
        while (received := await self.receiver.next()).headers["webhook-id"] in self._seen:
            pass
        self._seen.add(received.headers["webhook-id"])
        assert (received.method, received.path) == (method, path)
        return json.loads(received.body, parse_float=Decimal)

    async def push(self, **changes: object) -> httpx.Response:
        body = {
            "BusinessShortCode": self.paybill.number, "Timestamp": "20270131093000", "Amount": 50,
            "PhoneNumber": self.phone, "AccountReference": "order-1", "CallBackURL": self.receiver.url,
        }  # fmt: skip
        return await self.http.post("/mpesa/stkpush/v1/processrequest", json=body | changes)

    async def push_result(self) -> Any:
        return (await self.callback())["Body"]["stkCallback"]

    async def converse(self, path: str = "b2c/v1/paymentrequest", **changes: object) -> httpx.Response:
        body = {
            "CommandID": "SalaryPayment", "Amount": 50, "PartyA": self.paybill.number, "PartyB": self.phone,
            "ReceiverParty": self.paybill.number, "SecurityCredential": uuid.uuid4().hex,
            "ResultURL": self.receiver.url, "QueueTimeOutURL": f"{self.receiver.url}/late",
        }  # fmt: skip
        return await self.http.post(f"/mpesa/{path}", json=body | changes)

    async def result(self, path: str = "/") -> dict[str, Any]:
        """With its parameters as members."""
        result = (await self.callback(path))["Result"]
        return result | {
            one["Key"]: one["Value"] for one in result.get("ResultParameters", {}).get("ResultParameter", ())
        }


@asynccontextmanager
async def open_shop(api: Api) -> AsyncIterator[Shop]:
    async with receiving() as receiver:
        shop = Shop(api, receiver)
        await shop.start()
        yield shop
