"""Sends HTTP/1.1 requests on pooled connections, for the calls that are made once or more for each payment.

A connection carries one request at a time, and llhttp parses the answers. The client follows no redirect, uses no
proxy, keeps no cookie and decompresses nothing. aiohttp's client takes several times as much CPU time for a request.
"""

from __future__ import annotations

import asyncio
import math
import socket
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple, cast

import aiohappyeyeballs
import httptools

# Headers, interim responses and chunk sizes may take this much, plus one byte for each byte of the body.
OVERHEAD_BYTES_MAX = 64 * 1_024
TIMED_OUT, BROKEN = "no answer in time", "the connection broke, or the answer was not HTTP"
_TLS_FAILED = "TLS failed: the certificate must be valid for the host, and issued by a trusted certificate authority"
_FINAL_STATUS_MIN = 200

LOOKUPS_AT_ONCE_MAX = 128
LOOKUP_REMEMBERED_S = 10.0
IDLE_CONNECTION_S = 4.0  # many servers close idle connections after five seconds
NEXT_ADDRESS_S = 0.25  # the delay before a host's next IP address is tried as well (RFC 8305)

Lookup = Callable[[str], list[str]]


class Answer(NamedTuple):
    status: int = 0
    body: bytes = b""
    error: str = ""


class Connection(asyncio.Protocol):
    """An HTTP/1.1 connection to another organisation's server.

    The server is not trusted: its answer is limited in size and time, and a connection is reused only after exactly
    one complete answer.
    """

    def __init__(self) -> None:
        self.received_bytes = 0  # counted since the last request
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(  # These faults are common, and aiohttp accepts them too.
            lenient_headers=True, lenient_optional_cr_before_lf=True, lenient_spaces_after_chunk_size=True
        )
        self._answer: asyncio.Future[Answer] | None = None
        self._status, self._body, self._is_framed, self._body_bytes_max = 0, bytearray(), False, 0
        self._timer: asyncio.TimerHandle | None = None
        self._deadline_s = self._timer_s = math.inf

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def exchange(self, request: bytes, deadline_s: float, body_bytes_max: int) -> Answer:
        """Send a request and return the response, or as much of it as has arrived by `deadline_s` (event loop time).

        A longer body is cut to `body_bytes_max`, without an error.
        """
        if not self.is_open:
            return Answer(error=BROKEN)
        loop = asyncio.get_running_loop()
        self.received_bytes, self._status, self._body_bytes_max = 0, 0, body_bytes_max
        self._body.clear()
        answer: asyncio.Future[Answer] = loop.create_future()
        self._answer = answer
        self._transport.write(request)
        self._deadline_s = deadline_s
        if deadline_s < self._timer_s:
            self._set_timer(loop)
        try:
            return await answer
        except asyncio.CancelledError:
            self.close()
            raise

    def _set_timer(self, loop: asyncio.AbstractEventLoop) -> None:
        """Later requests share the timer, because setting and cancelling one costs as much as parsing a response."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._timer_s = loop.call_at(self._deadline_s, self._check_deadline, loop), self._deadline_s

    def _check_deadline(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._answer is None:
            self._timer_s = math.inf
        elif self._deadline_s > self._timer_s:
            self._set_timer(loop)
        else:
            self.close(TIMED_OUT)

    def close(self, error: str = BROKEN) -> None:
        """Close the connection. A request that still awaits its response ends with `error`."""
        self._transport.abort()
        self._finish(error)

    def _finish(self, error: str) -> None:
        answer, self._answer = self._answer, None
        if answer is not None and not answer.done():
            answer.set_result(Answer(self._status, bytes(self._body), error))

    # --- called by the event loop -----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.received_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError, httptools.HttpParserUpgrade:
            self.close()
        if self.received_bytes > OVERHEAD_BYTES_MAX + 2 * len(self._body):
            self.close()

    def connection_lost(self, error: Exception | None) -> None:
        """End the current request. For a response without a stated length, this is the normal end of the body."""
        self._finish("" if self._status and not self._is_framed else BROKEN)
        if self._timer is not None:
            self._timer.cancel()
        del self._parser  # This reference cycle would keep the TLS buffers until the next garbage collection.

    # --- called by the parser ---------------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        self._is_framed = False
        if self._answer is None:  # an unsolicited response must not be attributed to the next request
            self.close()

    def on_header(self, name: bytes, value: bytes) -> None:
        name = name.rstrip().lower()
        self._is_framed |= name == b"content-length" or (name == b"transfer-encoding" and b"chunked" in value.lower())

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) >= _FINAL_STATUS_MIN:
            self._status = status

    def on_body(self, body: bytes) -> None:
        self._body += body[: self._body_bytes_max - len(self._body)]
        if len(self._body) >= self._body_bytes_max:
            self.close("")

    def on_message_complete(self) -> None:
        if not self._status:
            return
        if self._parser.should_keep_alive() and not self._transport.get_write_buffer_size():
            self._finish("")
        else:
            self.close("")


class Origin(NamedTuple):
    host: str
    port: int
    is_tls: bool


class NotConnectedError(Exception):
    """No connection was made. A business may see the message, so it must not name an internal address."""


def system_lookup(host: str) -> list[str]:
    return [str(found[4][0]) for found in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]


class Resolver:
    """Resolves host names on its own thread pool, because dead name servers would soon block the loop's four
    threads.
    """

    def __init__(self, lookup: Lookup = system_lookup) -> None:
        self._lookup = lookup
        self._threads = ThreadPoolExecutor(LOOKUPS_AT_ONCE_MAX, "kibubu-lookup")
        self._lookups: dict[str, asyncio.Future[list[str]]] = {}

    async def resolve(self, host: str) -> list[str]:
        """Return the host's IP addresses, or raise NotConnectedError. Calls for the same host share one lookup."""
        if host not in self._lookups:
            self._lookups[host] = asyncio.get_running_loop().run_in_executor(self._threads, self._ips_of, host)
            self._lookups[host].add_done_callback(lambda lookup: self._forget_later(host, lookup))
        if not (ips := await asyncio.shield(self._lookups[host])):
            raise NotConnectedError("the host's name was not found")
        return ips

    def _ips_of(self, host: str) -> list[str]:
        try:
            return self._lookup(host)
        except OSError, ValueError:
            return []

    def _forget_later(self, host: str, lookup: asyncio.Future[list[str]]) -> None:
        is_found = not lookup.cancelled() and lookup.exception() is None and lookup.result()
        lookup.get_loop().call_later(LOOKUP_REMEMBERED_S if is_found else 0, self._lookups.pop, host)

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)


class _Pool:
    """Idle connections by origin, oldest first, each with the time at which it is closed."""

    def __init__(self) -> None:
        self._idle: dict[Origin, deque[tuple[float, Connection]]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def take(self, origin: Origin, now_s: float) -> Connection | None:
        idle = self._idle.get(origin)
        while idle and idle[-1][0] > now_s:
            if (connection := idle.pop()[1]).is_open:
                return connection
        return None

    def put(self, origin: Origin, connection: Connection, loop: asyncio.AbstractEventLoop) -> None:
        self._idle.setdefault(origin, deque()).append((loop.time() + IDLE_CONNECTION_S, connection))
        if self._timer is None:
            self._timer = loop.call_later(IDLE_CONNECTION_S, self._close_expired, loop)

    def _close_expired(self, loop: asyncio.AbstractEventLoop) -> None:
        for idle in self._idle.values():
            while idle and idle[0][0] <= loop.time():
                idle.popleft()[1].close()
        self._idle = {origin: idle for origin, idle in self._idle.items() if idle}
        self._timer = loop.call_later(IDLE_CONNECTION_S / 4, self._close_expired, loop) if self._idle else None

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        for idle in self._idle.values():
            for _, connection in idle:
                connection.close()


class Connections:
    """Opens and reuses the connections to any number of servers."""

    def __init__(
        self, ips_of: Callable[[str], Awaitable[list[str]]], trust: ssl.SSLContext,
        new_socket: Callable[[Any], socket.socket] | None = None, connect_s_max: float = math.inf,
    ) -> None:  # fmt: skip
        """`ips_of` returns a host's numeric addresses. Nothing else resolves the name, so it can also check them."""
        self._ips_of, self._trust, self._new_socket, self._pool = ips_of, trust, new_socket, _Pool()
        self._connect_s_max, self._is_closed = connect_s_max, False

    async def close(self) -> None:
        """Close the idle connections. The others close when their requests end."""
        self._is_closed = True
        self._pool.close()
        await asyncio.sleep(0)  # transports close their sockets in the next iteration of the loop

    async def send(
        self, origin: Origin, request: bytes, timeout_s: float, body_bytes_max: int, *, may_repeat: bool
    ) -> Answer:
        """Return the response or the error. Raises NotConnectedError only if nothing was sent.

        A server may close an idle connection just as it is reused. `may_repeat` allows one more attempt in that case.
        """
        loop = asyncio.get_running_loop()
        deadline_s = (now_s := loop.time()) + timeout_s
        reused = self._pool.take(origin, now_s)
        connection = reused or await self._connect(origin, timeout_s)
        answer = await connection.exchange(request, deadline_s, body_bytes_max)
        if may_repeat and reused and answer.error == BROKEN and not reused.received_bytes:
            try:
                connection = await self._connect(origin, deadline_s - loop.time())
            except NotConnectedError as error:  # The first attempt may have arrived.
                return Answer(error=str(error))
            answer = await connection.exchange(request, deadline_s, body_bytes_max)
        if self._is_closed:
            connection.close()
        elif connection.is_open:
            self._pool.put(origin, connection, loop)
        return answer

    async def _connect(self, origin: Origin, timeout_s: float) -> Connection:
        trust, name = (self._trust, origin.host.removesuffix(".")) if origin.is_tls else (None, None)
        try:
            async with asyncio.timeout(min(timeout_s, self._connect_s_max)):
                tcp, ips = (socket.SOCK_STREAM, socket.IPPROTO_TCP), await self._ips_of(origin.host)
                connected = await aiohappyeyeballs.start_connection(
                    [(socket.AF_INET6 if ":" in ip else socket.AF_INET, *tcp, "", (ip, origin.port)) for ip in ips],
                    happy_eyeballs_delay=NEXT_ADDRESS_S, socket_factory=self._new_socket,
                )  # fmt: skip
                _, connection = await asyncio.get_running_loop().create_connection(
                    Connection, sock=connected, ssl=trust, server_hostname=name
                )
        except TimeoutError:
            raise NotConnectedError(TIMED_OUT) from None
        except ssl.SSLError as error:
            raise NotConnectedError(_TLS_FAILED) from error
        except OSError:
            raise NotConnectedError("no connection could be made") from None
        return connection


def header_lines(headers: Mapping[str, str]) -> str:
    """Return the headers as a request contains them. Raises ValueError for a line break or a NUL."""
    lines = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    if not lines.count("\r") == lines.count("\n") == len(headers) or "\0" in lines:
        raise ValueError("a header must not contain a line break or a NUL")
    return lines
