"""Sends one HTTP request to a callback receiver, on a pooled HTTP/1.1 connection.

A connection carries one request at a time, and llhttp parses the answers.

The IP address is checked where the socket is made, so a name that resolves to a private address later gains nothing.
The sender follows no redirect, uses no proxy, keeps no cookie and decompresses nothing.

It does not use aiohttp's client, which takes several times as much CPU time for each callback.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections import deque
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache
from typing import Any, NamedTuple, cast
from urllib.parse import quote, urlsplit

import aiohappyeyeballs
import httptools

from api_edge.callback_addresses import NOT_PUBLIC, AddressRules, ip_literal
from api_edge.limits import URLS_REMEMBERED_MAX
from kibubu_client.operator import current_operator

ANSWER_BYTES_MAX = 4_096  # how much of the response body is kept
RECEIVED_BYTES_MAX = 64 * 1_024  # for one response, including its headers and any interim responses
TIMED_OUT, BROKEN = "no answer in time", "the connection broke, or the answer was not HTTP"
_TLS_FAILED = "TLS failed: the certificate must be valid for the host, and issued by a trusted certificate authority"
_FRAMING = (b"content-length", b"transfer-encoding")
_FINAL_STATUS_MIN = 200

LOOKUPS_AT_ONCE_MAX = 128
LOOKUP_REMEMBERED_S = 10.0
IDLE_CONNECTION_S = 4.0  # many servers close idle connections after five seconds
NEXT_ADDRESS_S = 0.25  # the delay before a host's next IP address is tried as well (RFC 8305)
_PORTS = {"http": 80, "https": 443}
_HEADERS = "Accept: */*\r\nAccept-Encoding: identity\r\n"

Lookup = Callable[[str], list[str]]


class Answer(NamedTuple):
    status: int = 0
    body: bytes = b""
    error: str = ""


class Connection(asyncio.Protocol):
    """An HTTP/1.1 connection to a callback receiver.

    The receiver is not trusted: its answer is limited in size and time, and a connection is reused only after exactly
    one complete answer.
    """

    def __init__(self) -> None:
        self.received_bytes = 0  # counted since the last request
        self._parser = httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)  # small servers end lines with LF
        self._answer: asyncio.Future[Answer] | None = None
        self._status, self._body, self._is_framed = 0, b"", False

    @property
    def is_open(self) -> bool:
        return not self._transport.is_closing()

    async def exchange(self, request: bytes, deadline_s: float) -> Answer:
        """Send a request and return the response, or as much of it as has arrived by `deadline_s` (event loop time)."""
        if not self.is_open:
            return Answer(error=BROKEN)
        loop = asyncio.get_running_loop()
        self.received_bytes, self._status, self._body, self._is_framed = 0, 0, b"", False
        answer: asyncio.Future[Answer] = loop.create_future()
        self._answer = answer
        self._transport.write(request)
        timer = loop.call_at(deadline_s, self.close, TIMED_OUT)
        try:
            return await answer
        except asyncio.CancelledError:
            self.close()
            raise
        finally:
            timer.cancel()

    def close(self, error: str = BROKEN) -> None:
        """Close the connection. A request that still awaits its response ends with `error`."""
        self._transport.abort()
        self._finish(error)

    def _finish(self, error: str) -> None:
        answer, self._answer = self._answer, None
        if answer is not None and not answer.done():
            answer.set_result(Answer(self._status, self._body, error))

    # --- called by the event loop -----------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self.received_bytes += len(data)
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            self.close()
        if self.received_bytes > RECEIVED_BYTES_MAX:
            self.close()

    def connection_lost(self, error: Exception | None) -> None:
        """End the current request. For a response without a stated length, this is the normal end of the body."""
        self._finish("" if self._status and not self._is_framed else BROKEN)

    # --- called by the parser ---------------------------------------------------------------------------------------

    def on_message_begin(self) -> None:
        if self._answer is None:  # an unsolicited response must not be attributed to the next request
            self.close()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._is_framed |= name.lower() in _FRAMING

    def on_headers_complete(self) -> None:
        if (status := self._parser.get_status_code()) >= _FINAL_STATUS_MIN:
            self._status = status

    def on_body(self, body: bytes) -> None:
        self._body += body[: ANSWER_BYTES_MAX - len(self._body)]
        if len(self._body) >= ANSWER_BYTES_MAX:
            self.close("")

    def on_message_complete(self) -> None:
        if not self._status:
            return
        if self._parser.should_keep_alive() and not self._transport.get_write_buffer_size():
            self._finish("")
        else:
            self.close("")


class _Origin(NamedTuple):
    host: str
    port: int
    is_tls: bool


class _NotSentError(Exception):
    """A callback could not be sent. The business sees the message, so it must not name an internal address."""


def system_lookup(host: str) -> list[str]:
    return [str(found[4][0]) for found in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]


class _Resolver:
    """Resolves host names on its own thread pool, because dead name servers would soon block the loop's four
    threads.
    """

    def __init__(self, lookup: Lookup) -> None:
        self._lookup = lookup
        self._threads = ThreadPoolExecutor(LOOKUPS_AT_ONCE_MAX, "kibubu-lookup")
        self._lookups: dict[str, asyncio.Future[list[str]]] = {}

    async def resolve(self, host: str) -> list[str]:
        """Returns the host's IP addresses, or none. Callers that ask for the same host share one lookup."""
        if host not in self._lookups:
            self._lookups[host] = asyncio.get_running_loop().run_in_executor(self._threads, self._ips_of, host)
            self._lookups[host].add_done_callback(lambda lookup: self._forget_later(host, lookup))
        return await asyncio.shield(self._lookups[host])

    def _ips_of(self, host: str) -> list[str]:
        try:
            return self._lookup(host)
        except (OSError, ValueError):
            return []

    def _forget_later(self, host: str, lookup: asyncio.Future[list[str]]) -> None:
        is_found = not lookup.cancelled() and lookup.exception() is None and lookup.result()
        lookup.get_loop().call_later(LOOKUP_REMEMBERED_S if is_found else 0, self._lookups.pop, host)

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)


class _Pool:
    """Idle connections by origin, oldest first, each with the time at which it is closed."""

    def __init__(self) -> None:
        self._idle: dict[_Origin, deque[tuple[float, Connection]]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def take(self, origin: _Origin, now_s: float) -> Connection | None:
        idle = self._idle.get(origin)
        while idle and idle[-1][0] > now_s:
            if (connection := idle.pop()[1]).is_open:
                return connection
        return None

    def put(self, origin: _Origin, connection: Connection, loop: asyncio.AbstractEventLoop) -> None:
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


def _new_socket(address_info: Any) -> socket.socket:
    return socket.socket(*address_info[:3])


class Sender:
    def __init__(
        self, rules: AddressRules, *, lookup: Lookup = system_lookup,
        new_socket: Callable[[Any], socket.socket] = _new_socket, trust: ssl.SSLContext | None = None,
    ) -> None:  # fmt: skip
        """Create a sender. `trust`, if given, replaces the system's certificate authorities."""
        self._rules, self._new_socket, self._trust = rules, new_socket, trust or _system_trust()
        self._resolver, self._pool = _Resolver(lookup), _Pool()
        self._checked_url = lru_cache(URLS_REMEMBERED_MAX)(self._check_url)

    async def aclose(self) -> None:
        self._pool.close()
        self._resolver.close()
        await asyncio.sleep(0)  # transports close their sockets in the next iteration of the loop

    async def send(self, method: str, url: str, headers: Mapping[str, str], body: bytes, timeout_s: float) -> Answer:
        """Send one request and return the response or the error.

        The HTTP status is returned even if the body never ends. Raises ValueError if a header contains a line break.
        """
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        try:
            origin, target = self._checked_url(url)
            request = _request(method, target, headers, body)
            if (connection := self._pool.take(origin, now_s)) is not None:
                answer = await connection.exchange(request, now_s + timeout_s)
            # A receiver may close an idle connection just as it is reused. A repeat has the same webhook-id.
            if connection is None or (answer.error == BROKEN and not connection.received_bytes):
                connection = await self._connect(origin, now_s + timeout_s)
                answer = await connection.exchange(request, now_s + timeout_s)
        except _NotSentError as error:
            return Answer(error=str(error))
        if connection.is_open:
            self._pool.put(origin, connection, loop)
        return answer

    def _check_url(self, url: str) -> tuple[_Origin, str]:
        """Returns the origin, and the part of a request's head that depends on the URL alone."""
        if problem := self._rules.problem(url):
            raise _NotSentError(f"the address {problem}")
        parts = urlsplit(url)  # nothing is decoded: a token in the URL must arrive as it was given
        origin = _Origin(parts.hostname or "", parts.port or _PORTS[parts.scheme], parts.scheme == "https")
        if not self._rules.may_resolve(origin.host):
            raise _NotSentError("the address is not among the hosts that the operator allows for callbacks")
        name = f"[{origin.host}]" if ":" in origin.host else origin.host.removesuffix(".")
        port = "" if origin.port == _PORTS[parts.scheme] else f":{origin.port}"
        query = f"?{parts.query}" if parts.query else ""
        agent = quote(current_operator().brand, safe=" &'+")
        return origin, f"{parts.path or '/'}{query} HTTP/1.1\r\nHost: {name}{port}\r\nUser-Agent: {agent}\r\n{_HEADERS}"

    async def _connect(self, origin: _Origin, deadline_s: float) -> Connection:
        trust, name = (self._trust, origin.host.removesuffix(".")) if origin.is_tls else (None, None)
        try:
            async with asyncio.timeout_at(deadline_s):
                connected = await aiohappyeyeballs.start_connection(
                    await self._allowed_addresses(origin), happy_eyeballs_delay=NEXT_ADDRESS_S,
                    socket_factory=self._new_socket,
                )  # fmt: skip
                _, connection = await asyncio.get_running_loop().create_connection(
                    Connection, sock=connected, ssl=trust, server_hostname=name
                )
        except TimeoutError:
            raise _NotSentError(TIMED_OUT) from None
        except ssl.SSLError:
            raise _NotSentError(_TLS_FAILED) from None
        except OSError:
            raise _NotSentError("no connection could be made") from None
        return connection

    async def _allowed_addresses(self, origin: _Origin) -> list[Any]:
        """Return the host's permitted IP addresses in the format of `socket.getaddrinfo`.

        They are numeric, so the name is not resolved again between the check and the connection.
        """
        ips = [origin.host] if ip_literal(origin.host) else await self._resolver.resolve(origin.host)
        if not ips:
            raise _NotSentError("the host's name was not found")
        if not (allowed := [ip for ip in ips if self._rules.may_connect(ip)]):
            raise _NotSentError(f"the address {NOT_PUBLIC}")
        tcp = socket.SOCK_STREAM, socket.IPPROTO_TCP
        return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, *tcp, "", (ip, origin.port)) for ip in allowed]


@lru_cache(1)
def _system_trust() -> ssl.SSLContext:
    return ssl.create_default_context()


def _request(method: str, target: str, headers: Mapping[str, str], body: bytes) -> bytes:
    lines = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    if not lines.count("\r") == lines.count("\n") == len(headers):
        raise ValueError("a header must not contain a line break")
    return f"{method} {target}{lines}Content-Length: {len(body)}\r\n\r\n".encode() + body
