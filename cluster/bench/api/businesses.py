"""Simulates the businesses of the API benchmarks: their accounts, their HTTP requests and their callback servers.

Requests go over plain keep-alive connections. The servers answer every callback with 200 after a delay.
"""

from __future__ import annotations

import asyncio
import base64
import random
import re
import socket
import time
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import cast

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.operations_pb2 import STATE_FAILED, ListOperationsRequest
from kibubu.payments.v1 import payments_pb2

from cluster.bench.load import PAID_MINOR, ArrivalSchedule, Payers, Tally
from cluster.bench.ussd import whole_answer
from cluster.operations import credentials
from cluster.setup.demo import DEMO_PIN, DemoAccount, create_accounts
from kibubu_client import Client, id_bytes, new_id
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind
from kibubu_shared.process.settings import host_and_port

REQUESTS_PER_S = 1_000_000  # High enough that the key's rate limit never applies.
PAYMENTS_AT_ONCE = 256
_HEAD = (
    b"POST /v1.2/mm/transactions/type/merchantpay HTTP/1.1\r\nHost: edge\r\nContent-Type: application/json\r\n"
    b"%bX-CorrelationID: %08x-0000-4000-8000-%012x\r\nContent-Length: %d\r\n\r\n"
)
_BODY = (
    b'{"amount":"150.00","currency":"KES","debitParty":[{"key":"msisdn","value":"+%b"}],'
    b'"creditParty":[{"key":"accountid","value":"%b"}]}'
)


@dataclass(frozen=True, slots=True)
class Shop:
    till: str
    account_number: int
    credential: Credential
    callback_url: str


def open_shop(caller: Caller, till: str, callback_url: str, opening_minor: int = 0) -> Shop:
    """Create a business with a till and an API key that has every right."""
    create_accounts(caller, [DemoAccount(f"Shop {till}", "till", till, AccountKind.TILL, opening_minor=opening_minor)])
    credential = Credential(key_id=str(uuid.uuid4()), secret=credentials.new_secret())
    key = Key(
        key_id=credential.key_id, business=f"shop-{till}", holder="bench", rights=credentials.KEY_RIGHTS.values(),
        accounts=[KeyAccount(kind="till", number=till, currency="KES")], requests_per_s_max=REQUESTS_PER_S,
    )  # fmt: skip
    (account,) = credentials.put_key(caller, key, credential.secret).key.accounts
    return Shop(till, account.account_number, credential, callback_url)


def requests_to_pay(shops: Sequence[Shop], payers: Payers) -> Callable[[], bytes]:
    """Return a function that builds a GSMA request to pay, from a random shop to the next customer."""
    prepared = [(shop.till.encode(), _headers(shop)) for shop in shops]

    def request() -> bytes:
        till, headers = random.choice(prepared)
        body = _BODY % (payers.take()[0].encode(), till)
        return _HEAD % (headers, random.getrandbits(32), random.getrandbits(48), len(body)) + body

    return request


def _headers(shop: Shop) -> bytes:
    basic = base64.b64encode(f"{shop.credential.key_id}:{shop.credential.secret}".encode())
    return b"Authorization: Basic %b\r\nX-Callback-URL: %b\r\n" % (basic, shop.callback_url.encode())


async def check_requests(client: Client, shops: Sequence[Shop]) -> int:
    """Return the number of requests to pay in the ledger. Raises RuntimeError if a recent one failed immediately.

    The GSMA API also answers 202 to such requests, which are cheaper and would inflate the result.
    """
    total = 0
    for shop in shops:
        page = await client.list_operations(ListOperationsRequest(credential=shop.credential))
        for operation in page.operations:
            if operation.state == STATE_FAILED and operation.ended_at_once:
                raise RuntimeError(
                    f"requests to pay have failed, so the measurement is invalid: {operation.refusal.sentence}"
                )
        total += page.total
    return total


async def pay_shops(client: Client, shops: Sequence[Shop], payers: Payers, count: int) -> int:
    """Make `count` till payments as customers, and return how many were paid. The fraud check may hold some."""
    turns = iter(range(count))

    async def pay(turn: int) -> bool:
        payment = payments_pb2.Payment(
            payment_id=id_bytes(new_id()), kind=payments_pb2.PAYMENT_KIND_PAY_TILL, payer_msisdn=payers.take()[0],
            payee=shops[turn % len(shops)].till, amount_minor=PAID_MINOR, currency="KES",
        )  # fmt: skip
        return (await client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=DEMO_PIN))).status_name == "ok"

    async def phone() -> int:
        return sum([await pay(turn) for turn in turns])

    return sum(await asyncio.gather(*(phone() for _ in range(PAYMENTS_AT_ONCE))))


# Generates API load over plain keep-alive HTTP connections.
#
# A client library would use more of the shared cores than the edge that is being measured.


class _Connection(asyncio.Protocol):
    def __init__(self) -> None:
        self._received = b""
        self._answer: asyncio.Future[bytes] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def ask(self, request: bytes) -> asyncio.Future[bytes]:
        self._answer = asyncio.get_running_loop().create_future()
        self.transport.write(request)
        return self._answer

    def data_received(self, data: bytes) -> None:
        self._received += data
        if self._answer is not None and not self._answer.done() and (answer := whole_answer(self._received)):
            self._received = b""
            self._answer.set_result(answer)

    def connection_lost(self, error: Exception | None) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(RuntimeError("the API edge closed a connection without an answer"))


class HttpLoad:
    """Sends requests on a fixed number of connections: open-loop if `per_second` is set, and otherwise back to back."""

    def __init__(self, address: str, request: Callable[[], bytes], connections: int, per_second: float = 0.0) -> None:
        self._address, self._request = host_and_port(address), request
        self._connections, self._per_second = connections, per_second
        self._open: list[_Connection] = []

    async def run(self, seconds: float) -> Tally:
        loop = asyncio.get_running_loop()
        self._open = [one for one in self._open if not one.transport.is_closing()]
        while len(self._open) < self._connections:
            self._open.append((await loop.create_connection(_Connection, *self._address))[1])
        tally, schedule = Tally(), ArrivalSchedule(seconds, self._per_second)
        await asyncio.gather(*(self._send(one, tally, schedule) for one in self._open))
        return tally

    async def close(self) -> None:
        for connection in self._open:
            connection.transport.close()

    async def _send(self, connection: _Connection, tally: Tally, schedule: ArrivalSchedule) -> None:
        while (due_s := await schedule.turn()) is not None:
            answer = await connection.ask(self._request())
            if not answer.startswith(b"HTTP/1.1 202"):
                tally.note_failure(answer.partition(b"\r\n")[0].decode(), due_s)
            elif schedule.counts(tally.note_answer(due_s)):
                tally.done += 1


_ID = re.compile(rb"\r\nwebhook-id: *([^\r]+)", re.IGNORECASE)
_OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
_BACKLOG = 1_024


@dataclass(slots=True)
class Received:
    """The distinct callbacks that have been answered, and a count of duplicates."""

    bodies: dict[bytes, bytes] = field(default_factory=dict)  # by webhook-id
    times_s: list[float] = field(default_factory=list)
    repeats: int = 0


class _Receiver(asyncio.Protocol):
    def __init__(self, received: Received, delay_s: float, stack: AsyncExitStack) -> None:
        self._received, self._delay_s, self._stack = received, delay_s, stack
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._stack.callback(transport.close)

    def data_received(self, data: bytes) -> None:
        self._data += data
        if request := whole_answer(self._data):
            self._data = b""
            asyncio.get_running_loop().call_later(self._delay_s, self._answer, request)

    def _answer(self, request: bytes) -> None:
        if self._transport.is_closing():
            return
        self._transport.write(_OK)
        head, _, body = request.partition(b"\r\n\r\n")
        (webhook_id,) = _ID.findall(head)
        if webhook_id in self._received.bodies:
            self._received.repeats += 1
        else:
            self._received.bodies[webhook_id] = body
            self._received.times_s.append(time.perf_counter())


def url_of(listener: socket.socket) -> str:
    host, port = listener.getsockname()
    return f"http://{host}:{port}/paid"


@asynccontextmanager
async def receiving(listeners: Sequence[socket.socket], delay_s: float) -> AsyncIterator[Received]:
    """Answer callbacks on the listeners during the block.

    The listeners stay open afterwards, so that no other program gets an address that is still registered in the ledger.
    """
    received, loop = Received(), asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        for listener in listeners:
            server = await loop.create_server(
                lambda: _Receiver(received, delay_s, stack), sock=listener.dup(), backlog=_BACKLOG
            )
            stack.callback(server.close)
        yield received
