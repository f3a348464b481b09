"""The world behind the simulated providers: the orders that they have taken, and how each one ends."""

from __future__ import annotations

import secrets
import time
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass, field
from decimal import ROUND_DOWN, Decimal
from enum import StrEnum, auto
from typing import Any

from aiohttp import web

from connectors.simulator.host import LISTED_MAX, Provider

ORDERS_MAX = 100_000  # Older ones are forgotten.
PREPAID = 50000  # each provider's opening balance, as the demo books it
UNKNOWN_ENDING = "000"  # of the account numbers that do not exist


class Fate(StrEnum):
    DELIVER = auto()
    REFUSE = auto()  # in the answer to the request
    FAIL = auto()  # after the request was accepted
    REVERSE = auto()  # after it was delivered; Africa's Talking never does this
    STALL = auto()  # accepted, and never finished


class Reply(StrEnum):
    """What happens to the answer. The request is carried out in every case but LOSE_REQUEST."""

    NORMAL = auto()
    LOSE_REQUEST = auto()
    LOSE_ANSWER = auto()
    SERVER_ERROR = auto()
    UNREADABLE = auto()
    DUPLICATE = auto()  # as if a proxy had repeated the request and returned the second answer
    AFTER_CALLBACK = auto()


class DeliveryStatus(StrEnum):
    PENDING = auto()
    DELIVERED = auto()
    FAILED = auto()
    REVERSED = auto()


_STEPS = {
    (Fate.DELIVER, DeliveryStatus.PENDING): DeliveryStatus.DELIVERED,
    (Fate.FAIL, DeliveryStatus.PENDING): DeliveryStatus.FAILED,
    (Fate.REVERSE, DeliveryStatus.PENDING): DeliveryStatus.DELIVERED,
    (Fate.REVERSE, DeliveryStatus.DELIVERED): DeliveryStatus.REVERSED,
}
_DEMO_FATES = {"996": Fate.REVERSE, "997": Fate.REFUSE, "998": Fate.FAIL, "999": Fate.STALL}
Script = Callable[[str], tuple[Fate, Reply]]  # decides by the recipient's number
PostCallback = Callable[[str, bytes], Awaitable[None]]  # takes a provider's name and a body


def demo_script(recipient: str) -> tuple[Fate, Reply]:
    return _DEMO_FATES.get(recipient[-3:], Fate.DELIVER), Reply.NORMAL


@dataclass(slots=True)
class Order:
    number: int
    provider: str
    key: str  # the caller's idempotency key
    recipient: str
    amount: str  # a currency and a number, such as "KES 50.0000"
    fate: Fate
    status: DeliveryStatus
    time_s: float = field(default_factory=time.time)


class Network(Provider):
    def __init__(self, post_callback: PostCallback, discount_percent: int = 0) -> None:
        self.script: Script = demo_script
        self.remembers_keys, self.discount_percent = True, discount_percent
        self.callback_bodies: dict[str, Callable[[Order], bytes]] = {}  # Each provider adds its own.
        self.orders: dict[int, Order] = {}  # by number, oldest first
        self.by_key: dict[str, Order] = {}
        self._requests = 0  # for orders, including duplicates
        self._post_callback = post_callback
        self._unfinished: list[Order] = []
        self._number = secrets.randbelow(10**12)  # A restarted simulator must not reuse the numbers of pending orders.

    def routes(self) -> list[web.RouteDef]:
        return []

    def overview(self) -> dict[str, Any]:
        return {
            "order_requests": self._requests,
            "orders": [asdict(one) for one in [*self.orders.values()][-LISTED_MAX:]],
        }

    async def advance(self) -> None:
        """Move every unfinished order one step on, and send a callback for each change."""
        self._unfinished = [one for one in self._unfinished if (one.fate, one.status) in _STEPS]
        for order in self._unfinished:
            order.status = _STEPS[order.fate, order.status]
        for provider, body in [(one.provider, self.callback_bodies[one.provider](one)) for one in self._unfinished]:
            await self._post_callback(provider, body)

    def discount_of(self, order: Order) -> Decimal:
        return (Decimal(order.amount.split()[1]) * self.discount_percent / 100).quantize(Decimal("0.01"), ROUND_DOWN)

    def balance_of(self, provider: str) -> Decimal:
        charged = (DeliveryStatus.PENDING, DeliveryStatus.DELIVERED)
        own = (one for one in self.orders.values() if one.provider == provider and one.status in charged)
        return Decimal(PREPAID) - sum(Decimal(one.amount.split()[1]) - self.discount_of(one) for one in own)

    async def take(
        self, request: web.Request, provider: str, key: str, recipient: str, amount: str,
        answer: Callable[[Order | None], web.Response], *, can_reverse: bool = True,
    ) -> web.Response:  # fmt: skip
        """Carry out a request as the script says. `answer` gets None for a duplicate."""
        self._requests += 1
        if self.remembers_keys and key in self.by_key:
            return answer(None)
        fate, reply = self.script(recipient)
        if fate is Fate.REVERSE and not can_reverse:
            fate = Fate.DELIVER
        order = None if reply is Reply.LOSE_REQUEST else self._add(provider, key, recipient, amount, fate)
        response = answer(None if reply is Reply.DUPLICATE else order)
        if reply is Reply.AFTER_CALLBACK:
            await self.advance()
        elif reply is Reply.SERVER_ERROR:
            response = web.Response(status=502, text="Bad Gateway")
        elif reply is Reply.UNREADABLE:
            response = web.Response(text="<html>Please wait</html>")
        elif reply in (Reply.LOSE_REQUEST, Reply.LOSE_ANSWER) and request.transport is not None:
            request.transport.abort()
        return response

    def _add(self, provider: str, key: str, recipient: str, amount: str, fate: Fate) -> Order:
        self._number += 1
        status = DeliveryStatus.FAILED if fate is Fate.REFUSE else DeliveryStatus.PENDING
        order = Order(self._number, provider, key, recipient, amount, fate, status)
        self.orders[order.number] = self.by_key[key] = order
        self._unfinished.append(order)
        if len(self.orders) > ORDERS_MAX:
            self.by_key.pop(self.orders.pop(next(iter(self.orders))).key, None)
        return order
