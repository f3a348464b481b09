"""Holds what the simulated providers share: their address, the orders that they have taken, and how each one ends.

Each provider takes a step at intervals. `CODES` lists their answers to a request that they do not carry out.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict, dataclass, field
from decimal import ROUND_DOWN, Decimal
from enum import StrEnum, auto
from itertools import starmap
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

NOTICE = "This is a simulator of outside providers. It delivers nothing, and moves no real money."
LISTED_MAX = 100
CALLBACKS_AT_ONCE_MAX = 100


class Provider:
    def routes(self) -> Sequence[web.RouteDef]:
        """Return the provider's handlers, under paths that begin with its name. Malformed input may simply raise."""
        return ()

    def overview(self) -> dict[str, Any]:
        """Return the provider's part of the JSON page at `/`."""
        return {}

    async def advance(self) -> None:
        """Move unfinished work one step on."""

    async def close(self) -> None:
        """Close the provider's connections."""


def host_app(providers: Sequence[Provider]) -> web.Application:
    def refusing_malformed(handler: Any) -> Handler:  # A middleware would cost each request several more calls.
        async def answer(request: web.Request) -> Any:
            try:
                return await handler(request)
            except (ValueError, LookupError, TypeError, ArithmeticError, AttributeError) as error:
                return web.Response(status=400, text=f"The simulator cannot read this request: {error!r}\n")

        return answer

    async def overview(request: web.Request) -> web.Response:
        parts = {name: part for provider in providers for name, part in provider.overview().items()}
        return web.json_response({"notice": NOTICE, **parts})

    routes = [web.get("/", overview), *(route for provider in providers for route in provider.routes())]
    app = web.Application()
    app.add_routes(web.route(one.method, one.path, refusing_malformed(one.handler), **one.kwargs) for one in routes)
    return app


ORDERS_MAX = 100_000  # Older ones are forgotten.
PREPAID = 50000  # each provider's opening balance, as the demo books it
UNKNOWN_ENDING = "000"  # of the account numbers that do not exist


class Scenario(StrEnum):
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
    (Scenario.DELIVER, DeliveryStatus.PENDING): DeliveryStatus.DELIVERED,
    (Scenario.FAIL, DeliveryStatus.PENDING): DeliveryStatus.FAILED,
    (Scenario.REVERSE, DeliveryStatus.PENDING): DeliveryStatus.DELIVERED,
    (Scenario.REVERSE, DeliveryStatus.DELIVERED): DeliveryStatus.REVERSED,
}
_DEMO_SCENARIOS = {"996": Scenario.REVERSE, "997": Scenario.REFUSE, "998": Scenario.FAIL, "999": Scenario.STALL}
Script = Callable[[str], tuple[Scenario, Reply]]  # decides by the recipient's number
PostCallback = Callable[[str, bytes], Awaitable[None]]  # takes a provider's name and a body


def demo_script(recipient: str) -> tuple[Scenario, Reply]:
    return _DEMO_SCENARIOS.get(recipient[-3:], Scenario.DELIVER), Reply.NORMAL


@dataclass(slots=True)
class Order:
    number: int
    provider: str
    key: str  # the caller's idempotency key
    recipient: str
    amount: str  # a currency and a number, such as "KES 50.0000"
    fate: Scenario  # The JSON of the overview has this name.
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

    def overview(self) -> dict[str, Any]:
        orders = [asdict(one) for one in [*self.orders.values()][-LISTED_MAX:]]
        return {"order_requests": self._requests, "orders": orders}

    async def advance(self) -> None:
        """Move every unfinished order one step on, and send a callback for each change."""
        self._unfinished = [one for one in self._unfinished if (one.fate, one.status) in _STEPS]
        for order in self._unfinished:
            order.status = _STEPS[order.fate, order.status]
        callbacks = [(one.provider, self.callback_bodies[one.provider](one)) for one in self._unfinished]
        for first in range(0, len(callbacks), CALLBACKS_AT_ONCE_MAX):
            await asyncio.gather(*starmap(self._post_callback, callbacks[first : first + CALLBACKS_AT_ONCE_MAX]))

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
        scenario, reply = self.script(recipient)
        if scenario is Scenario.REVERSE and not can_reverse:
            scenario = Scenario.DELIVER
        order = None if reply is Reply.LOSE_REQUEST else self._add(provider, key, recipient, amount, scenario)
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

    def _add(self, provider: str, key: str, recipient: str, amount: str, scenario: Scenario) -> Order:
        self._number += 1
        status = DeliveryStatus.FAILED if scenario is Scenario.REFUSE else DeliveryStatus.PENDING
        order = Order(self._number, provider, key, recipient, amount, scenario, status)
        self.orders[order.number] = self.by_key[key] = order
        self._unfinished.append(order)
        if len(self.orders) > ORDERS_MAX:
            self.by_key.pop(self.orders.pop(next(iter(self.orders))).key, None)
        return order


# The codes with which the providers answer a request that they do not carry out.
#
# The lists come from the providers' material and not from the adapters, so that they show what an adapter lacks. A
# recipient's number that ends in 999001 gets its provider's first code, 999002 the second, and so on.

# ruff: noqa: SIM905
MARK = "999"
CODES = {
    # The provider publishes no list of messages. These are typical ones, first for a recipient and then for a request.
    "africastalking": [
        "Value Outside The Allowed Limits", "Invalid phone number", "Insufficient Credit", "Invalid Requests",
        "Airtime is not enabled for this account", "A duplicate request was received within the last 5 minutes",
    ],
    # From the page "Error Codes" of the Airtime API. The last five are known from the sandbox.
    "reloadly": """
        COUNTRY_NOT_SUPPORTED OPERATOR_UNAVAILABLE_OR_CURRENTLY_INACTIVE COULD_NOT_AUTO_DETECT_OPERATOR
        INVALID_AMOUNT_FOR_OPERATOR TOKEN_EXPIRED INSUFFICIENT_BALANCE MAX_DAILY_TRANSACTION_AMOUNT_REACHED
        MAX_DAILY_TRANSACTION_COUNT_REACHED ACCOUNT_NOT_FOUND INVALID_AMOUNT INVALID_RECIPIENT_PHONE
        INVALID_SENDER_PHONE INVALID_PHONE_NUMBER PHONE_RECENTLY_RECHARGED INACTIVE_ACCOUNT TOPUP_TRANSACTION_FAILED
        TRANSACTION_CANNOT_BE_PROCESSED_AT_THE_MOMENT OPERATOR_NOT_IN_SERVICE INVALID_INPUT_PROVIDED
        INVALID_LOCAL_AMOUNT_FOR_OPERATOR LOCAL_AMOUNTS_NOT_SUPPORTED_BY_OPERATOR OPERATOR_AND_RECIPIENT_PHONE_MISMATCH
        CUSTOM_IDENTIFIER_ALREADY_USED
    """.split(),
    # From vtpass.com/documentation/response-codes, without 000.
    "vtpass": """
        001 010 011 012 013 014 015 016 017 018 019 020 021 022 023 024 025 026 027 028 030 031 032 034 035 040 044 083
        085 087 089 091 099
    """.split(),
    # ISO 20022's ExternalStatusReason1Code of 2023, as the reason of RJCT.
    "bank": """
        AB01 AB02 AB03 AB04 AB05 AB06 AB07 AB08 AB09 AB10 AB11 AC01 AC02 AC03 AC04 AC05 AC06 AC07 AC08 AC09 AC10 AC11
        AC12 AC13 AC14 AC15 AC16 AG01 AG02 AG03 AG04 AG05 AG06 AG07 AG08 AG09 AG10 AG11 AG12 AG13 AGNT AM01 AM02 AM03
        AM04 AM05 AM06 AM07 AM09 AM10 AM11 AM12 AM13 AM14 AM15 AM16 AM17 AM18 AM19 AM20 AM21 AM22 AM23 BE01 BE04 BE05
        BE06 BE07 BE08 BE09 BE10 BE11 BE12 BE13 BE14 BE15 BE16 BE17 BE18 BE19 BE20 BE21 BE22 BE23 CERI CH03 CH04 CH07
        CH09 CH10 CH11 CH12 CH13 CH14 CH15 CH16 CH17 CH19 CH20 CH21 CH22 CHQC CNOR CURR CUST DNOR DS01 DS02 DS03 DS04
        DS05 DS06 DS07 DS08 DS09 DS0A DS0B DS0C DS0D DS0E DS0F DS0G DS0H DS0K DS10 DS11 DS12 DS13 DS14 DS15 DS16 DS17
        DS18 DS19 DS20 DS21 DS22 DS23 DS24 DS25 DS26 DS27 DT01 DT02 DT03 DT04 DT05 DT06 DU01 DU02 DU03 DU04 DU05 DUPL
        ED01 ED03 ED05 ED06 ERIN FF01 FF02 FF03 FF04 FF05 FF06 FF07 FF08 FF09 FF10 FF11 G000 G001 G002 G003 G004 G005
        G006 ID01 MD01 MD02 MD05 MD06 MD07 MS02 MS03 NARR NERI RC01 RC02 RC03 RC04 RC05 RC06 RC07 RC08 RC09 RC10 RC11
        RC12 RCON RECI RF01 RR01 RR02 RR03 RR04 RR05 RR06 RR07 RR08 RR09 RR10 RR11 RR12 S000 S001 S002 S003 S004 SL01
        SL02 SL03 SL11 SL12 SL13 SL14 TA01 TD01 TD02 TD03 TK01 TK02 TK03 TK09 TKCM TKSG TKSP TKVE TKXP TM01 TS01 TS04
        CN01 FOCR FR01 NOCM NOAS RUTA UPAY ALAC AEXR ARFR ARJR ATNS EDTR EDTL FRAD IEDT IRNR NOAR NOPG NRCH RTNS REPR
        SPII PINS UCRD FF12 FF13 DC02 APAR
    """.split(),
    # The error codes of FSPIOP 1.1, as the answer to a quote.
    "wallets": """
        1000 1001 2000 2001 2002 2003 2004 2005 3000 3001 3002 3003 3100 3101 3102 3103 3104 3105 3106 3107 3200 3201
        3202 3203 3204 3205 3206 3207 3208 3209 3210 3300 3301 3302 3303 4000 4001 4100 4101 4102 4103 4200 4300 4400
        5000 5001 5100 5101 5102 5103 5104 5105 5106 5200 5300 5400
    """.split(),
}  # fmt: skip


def code_for(provider: str, recipient: str) -> str:
    """Return the code that this number selects, or ""."""
    if recipient[-6:-3] != MARK:
        return ""
    return {f"{at:03d}": code for at, code in enumerate(CODES[provider], 1)}.get(recipient[-3:], "")
