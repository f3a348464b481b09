"""A customer who uses standing orders, on a leader in this process."""

from __future__ import annotations

import os
from datetime import date
from typing import Any

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from kibubu.standing_orders.v1.standing_orders_pb2_grpc import add_StandingOrdersServiceServicer_to_server

from kibubu_client.country_clock import HOME, date_of_day
from node.outputs.feed.events import FeedReader
from node.products.standing_orders.jobs import OrderRun
from node.service.product import NodeParts
from tests.service.one_node import PIN
from tests.service.operations.shop import Context, Shop
from tests.ussd_edge.sms.events import STYLE, WORDS_OF
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of

SETTINGS = b'currency = "KES"\neffective = 2020-01-01T00:00:00Z\n'
KEY = "KES/2020-01-01T00:00:00Z"
ACTIVE, PAUSED, CANCELLED = pb.ORDER_STATE_ACTIVE, pb.ORDER_STATE_PAUSED, pb.ORDER_STATE_CANCELLED
AMOUNT_MINOR = 15_000


class Customer:
    def __init__(self, shop: Shop) -> None:
        self.shop, self.account, self.phone = shop, shop.customer.account, shop.customer.phone
        self._read_position = 0

    @property
    def today(self) -> int:
        return HOME.day_number(self.shop.town.now_ns)

    async def call(self, method: str, role: str = "edge", **fields: Any) -> Any:
        servicer = self.shop.business.servicers[add_StandingOrdersServiceServicer_to_server]
        return await getattr(servicer, method)(getattr(pb, f"{method}Request")(**fields), Context(role))

    def terms(self, **changes: Any) -> pb.Terms:
        """Return a daily send to the friend from tomorrow, with these changes."""
        usual = {
            "kind": 1, "payee": self.shop.friend.phone, "amount_minor": AMOUNT_MINOR, "currency": "KES",
            "every_days": 1, "first_day": self.today + 1,
        }  # fmt: skip
        return pb.Terms(**(usual | changes))

    async def create(self, pin: str = PIN, request_id: bytes = b"", **changes: Any) -> Any:
        fields = {"msisdn": self.phone, "terms": self.terms(**changes)}
        digest = (await self.call("QuoteStandingOrder", **fields)).order.quote_digest
        request_id = request_id or os.urandom(16)
        return await self.call("CreateStandingOrder", request_id=request_id, pin=pin, quote_digest=digest, **fields)

    async def orders(self) -> list[pb.StandingOrder]:
        return list((await self.call("GetAccountOrders", "operator", account_number=self.account)).orders)

    async def change(self, state: int, number: int = 101, pin: str = PIN, request_id: bytes = b"") -> str:
        digest = next((one.quote_digest for one in await self.orders() if one.number == number), 0)
        response = await self.call(
            "ChangeStandingOrder", msisdn=self.phone, currency="KES", number=number, state=state, pin=pin,
            request_id=request_id or os.urandom(16), quote_digest=digest,
        )  # fmt: skip
        return str(response.status_name)

    def move_to(self, day: int, hour: int = 9) -> None:
        self.shop.town.pass_time(
            self.shop.leader, (HOME.day_start_ns(day) - self.shop.town.now_ns) / 1e9 + hour * 3_600
        )

    async def run(self) -> None:
        leader, unused = self.shop.leader, [Any] * 4
        await OrderRun(NodeParts(leader.view, leader.pipeline, leader.admission, *unused, {})).poll()  # type: ignore[arg-type, call-arg]

    async def next_day(self, days: int = 1) -> None:
        self.move_to(self.today + days)
        await self.run()

    async def results(self, index: int = 0) -> list[str]:
        """Return the statuses of an order's instalments, oldest first."""
        return [one.status_name for one in reversed((await self.orders())[index].instalments)]

    async def paid_dates(self, index: int = 0) -> list[date]:
        paid = (one for one in (await self.orders())[index].instalments if one.status_name == "ok")
        return sorted(date_of_day(one.due_day) for one in paid)

    def new_texts(self) -> list[str]:
        """Return the SMS messages to this customer since the last call."""
        store, first = self.shop.store, self._read_position + 1
        self._read_position = last = store.applied_position
        read = FeedReader(store, self.shop.leader.view).read(
            first, 0, last, payments=True, transfers=False, notices=True
        )
        writers = SmsFormatters(WORDS_OF, STYLE)
        return [sms.text for one in read.events for sms in messages_of(one, writers) if sms.msisdn == self.phone]
