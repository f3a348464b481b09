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
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import cast

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.operations_pb2 import STATE_FAILED, ListOperationsRequest
from kibubu.payments.v1 import payments_pb2

from cluster.bench.load import ArrivalSchedule, Load, Payers, Tally
from cluster.bench.ussd import whole_answer
from cluster.harness.customers import PAID_MINOR, payment_request
from cluster.operations import credentials
from cluster.setup.demo import DemoAccount, create_accounts
from kibubu_client import Client
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import LOOPBACK
from kibubu_shared.admin.vocabulary import AccountKind
from kibubu_shared.process.settings import host_and_port

REQUESTS_PER_S = 1_000_000  # High enough that the key's rate limit never applies.
PAYMENTS_AT_ONCE = 256
FIRST_TILL = 910_001
_BACKLOG = 1_024
_ID = re.compile(rb"\r\nwebhook-id: *([^\r]+)", re.IGNORECASE)
_OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
_REQUEST = (
    b"POST /v1.2/mm/transactions/type/merchantpay HTTP/1.1\r\nHost: edge\r\nContent-Type: application/json\r\n"
    b"%bX-CorrelationID: %08x-0000-4000-8000-%012x\r\nContent-Length: %d\r\n\r\n%b"
)
_BODY = (
    b'{"amount":"%d.00","currency":"KES","debitParty":[{"key":"msisdn","value":"+%b"}],'
    b'"creditParty":[{"key":"accountid","value":"%b"}]}'
)


@dataclass(frozen=True)
class Shop:
    till: str
    account_number: int
    credential: Credential
    callback_url: str

    @cached_property
    def _headers(self) -> bytes:
        basic = base64.b64encode(f"{self.credential.key_id}:{self.credential.secret}".encode())
        return b"Authorization: Basic %b\r\nX-Callback-URL: %b\r\n" % (basic, self.callback_url.encode())

    def request_to_pay(self, payer: str, shillings: int) -> bytes:
        """Return a GSMA request to pay with a new correlation ID."""
        body = _BODY % (shillings, payer.encode(), self.till.encode())
        return _REQUEST % (self._headers, random.getrandbits(32), random.getrandbits(48), len(body), body)


def open_shops(caller: Caller, stack: ExitStack, count: int) -> tuple[list[Shop], list[socket.socket]]:
    """Create shops, each with a listener for its callbacks that stays open as long as the stack."""
    listeners = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
    return [open_shop(caller, str(FIRST_TILL + at), url_of(one)) for at, one in enumerate(listeners)], listeners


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
    return lambda: random.choice(shops).request_to_pay(payers.take()[0], PAID_MINOR // 100)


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
        request = payment_request(
            payers.take()[0], shops[turn % len(shops)].till, kind=payments_pb2.PAYMENT_KIND_PAY_TILL
        )
        return (await client.pay(request)).status_name == "ok"

    async def phone() -> int:
        return sum([await pay(turn) for turn in turns])

    return sum(await asyncio.gather(*(phone() for _ in range(PAYMENTS_AT_ONCE))))


class _HttpEnd(asyncio.Protocol, ABC):
    """One end of a keep-alive HTTP connection without pipelining."""

    _unread = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._unread += data
        if message := whole_answer(self._unread):
            self._unread = b""
            self._on_message(message)

    @abstractmethod
    def _on_message(self, message: bytes) -> None: ...


class EdgeConnection(_HttpEnd):
    _answer: asyncio.Future[bytes] | None = None

    async def ask(self, request: bytes) -> tuple[str, bytes]:
        """Send a request. Return the status line, or "" if the request was accepted, and the whole answer."""
        self._answer = asyncio.get_running_loop().create_future()
        self.transport.write(request)
        answer = await self._answer
        return "" if answer.startswith(b"HTTP/1.1 202") else answer.partition(b"\r\n")[0].decode(), answer

    def _on_message(self, message: bytes) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_result(message)

    def connection_lost(self, error: Exception | None) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(RuntimeError("the API edge closed a connection without an answer"))


@dataclass
class EdgeLoad(Load):
    """Sends requests on a fixed number of connections: open-loop if `per_second` is set, and otherwise back to back.

    A client library would use more of the shared cores than the edge that is being measured.
    """

    address: str
    connections: int
    per_second: float = 0.0
    _open: list[EdgeConnection] = field(default_factory=list)

    async def run(self, seconds: float) -> Tally:
        self._open = [one for one in self._open if not one.transport.is_closing()]
        while len(self._open) < self.connections:
            self._open.append(await self._connect())
        tally, schedule = Tally(), ArrivalSchedule(seconds, self.per_second)
        await asyncio.gather(*(self._send(one, tally, schedule) for one in self._open))
        return tally

    async def close(self) -> None:
        for connection in self._open:
            connection.transport.close()

    async def _connect(self) -> EdgeConnection:
        return (await asyncio.get_running_loop().create_connection(EdgeConnection, *host_and_port(self.address)))[1]

    async def _send(self, connection: EdgeConnection, tally: Tally, schedule: ArrivalSchedule) -> None:
        while (due_s := await schedule.turn()) is not None:
            if problem := await self._exchange(connection):
                tally.note_failure(problem, due_s)
            elif schedule.counts(tally.note_answer(due_s)):
                tally.done += 1

    @abstractmethod
    async def _exchange(self, connection: EdgeConnection) -> str:
        """Make one request, and return what went wrong, or ""."""


class HttpLoad(EdgeLoad):
    """Counts each request that the edge accepts."""

    def __init__(self, address: str, request: Callable[[], bytes], connections: int, per_second: float = 0.0) -> None:
        super().__init__(address, connections, per_second)
        self._request = request

    async def _exchange(self, connection: EdgeConnection) -> str:
        return (await connection.ask(self._request()))[0]


@dataclass(slots=True)
class Received:
    """The distinct callbacks that have been answered, and a count of duplicates."""

    bodies: dict[bytes, bytes] = field(default_factory=dict)  # by webhook-id
    times_s: list[float] = field(default_factory=list)
    repeats: int = 0

    def note(self, request: bytes) -> None:
        head, _, body = request.partition(b"\r\n\r\n")
        (webhook_id,) = _ID.findall(head)
        if webhook_id in self.bodies:
            self.repeats += 1
        else:
            self.bodies[webhook_id] = body
            self.times_s.append(time.perf_counter())


class _Receiver(_HttpEnd):
    def __init__(self, note: Callable[[bytes], None], delay_s: float, stack: ExitStack) -> None:
        self._note, self._delay_s, self._stack = note, delay_s, stack

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._stack.callback(transport.close)

    def _on_message(self, message: bytes) -> None:
        if self._delay_s:
            asyncio.get_running_loop().call_later(self._delay_s, self._answer, message)
        else:
            self._answer(message)

    def _answer(self, request: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(_OK)
            self._note(request)


async def answer_callbacks(
    stack: ExitStack, listener: socket.socket, note: Callable[[bytes], None], delay_s: float = 0.0
) -> None:
    """Answer the callbacks on a listener until the stack closes, and pass each answered one to `note`."""
    receiver = partial(_Receiver, note, delay_s, stack)
    server = await asyncio.get_running_loop().create_server(receiver, sock=listener.dup(), backlog=_BACKLOG)
    stack.callback(server.close)


def url_of(listener: socket.socket) -> str:
    host, port = listener.getsockname()
    return f"http://{host}:{port}/paid"


@asynccontextmanager
async def receiving(listeners: Sequence[socket.socket], delay_s: float) -> AsyncIterator[Received]:
    """Answer callbacks on the listeners during the block.

    The listeners stay open afterwards, so that no other program gets an address that is still registered in the ledger.
    """
    received = Received()
    with ExitStack() as stack:
        for listener in listeners:
            await answer_callbacks(stack, listener, received.note, delay_s)
        yield received
