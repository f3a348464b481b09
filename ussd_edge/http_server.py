"""This module is the USSD edge's HTTP/1.1 server, built from httptools and an asyncio protocol.

A session is five small requests, so the server's own cost matters: ASGI under uvicorn took three times as much CPU for
each. This server reads whole requests, answers those of one connection in order, and logs nothing about them, because
they contain PINs.

The heads of many gateways' requests differ only in their Content-Length. The server briefly caches what the parser
found in a head, and does not parse the same bytes again. Heads with a signature or a request ID gain nothing from that.

A client that keeps the server waiting is disconnected after a fixed time, however many bytes it sends meanwhile. At the
connection limit, the connection that has been idle for longest is closed.
"""

from __future__ import annotations

import asyncio
import logging
import math
import ssl
from collections import deque
from collections.abc import Callable, Coroutine, Mapping
from email.utils import formatdate
from functools import lru_cache, partial
from http import HTTPStatus
from typing import Any
from urllib.parse import unquote

import httptools
from msgspec import Struct

from kibubu_shared.process.http import HEAD_BYTES_MAX, KEEP_ALIVE_S, REQUEST_S, STOP_S
from ussd_edge.http_response import Headers, Response
from ussd_edge.limits import BODY_BYTES_MAX, CONNECTIONS_MAX
from ussd_edge.lockstep import Lockstep, LockstepTask

_REQUEST_BYTES_MAX = HEAD_BYTES_MAX + 2 * BODY_BYTES_MAX  # with the framing and trailers of a chunked body
_CHECKS_PER_TIMEOUT = 10
CACHED_HEADS_MAX, _CACHED_HEAD_BYTES_MAX = 256, 2_048
_STATUS_LINES = {one.value: f"HTTP/1.1 {one.value} {one.phrase}\r\n".encode() for one in HTTPStatus}
_log = logging.getLogger("kibubu.ussd")


class Request(Struct, frozen=True, gc=False):
    method: str
    path: str
    query: bytes
    headers: Mapping[bytes, bytes]  # by lower-case name; the first value, but all values of X-Forwarded-For
    body: bytes | None  # None if it is larger than BODY_BYTES_MAX
    address: str
    certificate: bytes = b""  # the client's, in DER, as the TLS handshake verified it


type _Head = tuple[int, str, str, Mapping[bytes, bytes]]  # the body's length, the method, the path and the headers
Handler = Callable[[Request], Coroutine[Any, Any, Response]]
_MALFORMED = Response(400, b"this is not a valid HTTP/1.1 request")
_FAILED = Response(500, b"internal error")
_UNKNOWN_HEAD: _Head = -1, "", "", {}


class HttpServer:
    def __init__(
        self, handler: Handler, *, connections_max: int = CONNECTIONS_MAX, request_s: float = REQUEST_S,
        keep_alive_s: float = KEEP_ALIVE_S,
    ) -> None:  # fmt: skip
        self.handler, self.request_s, self.keep_alive_s = handler, request_s, keep_alive_s
        self.connections: set[_Connection] = set()
        self.loop, self.lockstep = asyncio.get_running_loop(), Lockstep()
        self.is_stopping = False
        self._connections_max = connections_max
        self._unsent: list[tuple[_Connection, Response | BaseException]] = []
        self._tick()

    async def listen(self, host: str, port: int, tls: ssl.SSLContext | None = None, *, shared: bool = False) -> int:
        """Start to accept connections, and return the port. `shared` lets other processes listen on it as well."""
        self._listener = await self.loop.create_server(
            lambda: _Connection(self), host, port, ssl=tls, reuse_port=shared, backlog=self._connections_max,
            ssl_handshake_timeout=self.request_s if tls else None,
        )  # fmt: skip
        return int(self._listener.sockets[0].getsockname()[1])

    async def stop(self) -> None:
        """Close the port and idle connections, and give the requests in progress a few seconds to finish."""
        self.is_stopping = True
        self._listener.close()
        for connection in tuple(self.connections):
            connection.close_if_idle()
        if self.connections:
            await asyncio.wait([one.finished for one in self.connections], timeout=STOP_S)
        for connection in tuple(self.connections):
            connection.abort()
        self._timer.cancel()

    def admit(self, connection: _Connection) -> None:
        self.connections.add(connection)
        if len(self.connections) > self._connections_max:
            waiting = [one for one in self.connections if one.deadline_s < math.inf and one is not connection]
            min(waiting, key=lambda one: one.waits_since_s, default=connection).abort()

    def send_soon(self, connection: _Connection, response: Response | BaseException) -> None:
        """Send the response with the others of this turn of the event loop.

        A write between two requests wakes the peer each time, and evicts the handler from the processor's caches.
        """
        if not self._unsent:
            self.loop.call_soon(self.send_all)
        self._unsent.append((connection, response))

    def send_all(self) -> None:
        unsent, self._unsent = self._unsent, []
        for connection, response in unsent:
            try:
                connection.send(response)
            except Exception as error:
                _log.error("a response was not sent: %s", type(error).__name__)
                connection.abort()

    def _tick(self) -> None:
        """One timer checks all deadlines, because a timer for each request would cost as much as parsing it."""
        self.now_s = self.loop.time()
        self.heads: dict[bytes, _Head] = {}
        self.date = b"date: %b\r\n" % formatdate(usegmt=True).encode()
        for connection in [one for one in self.connections if one.deadline_s < self.now_s]:
            connection.abort()
        self._timer = self.loop.call_later(self.request_s / _CHECKS_PER_TIMEOUT, self._tick)


@lru_cache(maxsize=64)
def _path_of(target: bytes) -> str:
    if not target.startswith(b"/"):  # a proxy may send the whole URL
        target = httptools.parse_url(target).path or b"/"
    return unquote(target.decode("ascii"))


@lru_cache(maxsize=512)  # screens have fewer than 200 lengths
def _response_head(
    status: int, date: bytes, content_type: bytes, body_bytes: int, headers: Headers, stays_open: bool
) -> bytes:
    return b"%b%bcontent-type: %b\r\ncontent-length: %d\r\n%b%b\r\n" % (
        _STATUS_LINES[status], date, content_type, body_bytes, b"".join([b"%b: %b\r\n" % one for one in headers]),
        b"" if stays_open else b"connection: close\r\n",
    )  # fmt: skip


class _Connection(asyncio.Protocol):
    """The parser calls the `on_` methods. Each request waits until the response before it has been sent."""

    def __init__(self, server: HttpServer) -> None:
        self._server = server
        self._parser = httptools.HttpRequestParser(self)
        self._requests: deque[tuple[Request | None, bool]] = deque()  # each with its keep-alive flag; None is malformed
        self._task = LockstepTask(server.lockstep, partial(server.send_soon, self))
        self.finished: asyncio.Future[None] = server.loop.create_future()  # closed, with no request in progress
        self._has_body = self._stays_open = self._is_connected = True
        self._is_reading = self._is_answering = self._is_blocked = self._is_over = self._is_paused = False
        self._is_head_open, self._request_bytes = True, 0
        self._url = self._body = b""
        self._headers: dict[bytes, bytes] = {}
        self.deadline_s = self.waits_since_s = math.inf

    def connection_made(self, transport: Any) -> None:
        self._transport: asyncio.Transport = transport
        self._address = str((transport.get_extra_info("peername") or ("",))[0])
        tls = transport.get_extra_info("ssl_object")
        self._certificate = (tls and tls.getpeercert(binary_form=True)) or b""
        self.deadline_s, self.waits_since_s = self._server.now_s + self._server.request_s, self._server.loop.time()
        self._server.admit(self)

    def connection_lost(self, error: Exception | None) -> None:
        self._server.connections.discard(self)
        self._is_over, self._is_connected = True, False
        self._requests.clear()
        if not self._is_answering:
            self._finish()

    def _finish(self) -> None:
        self.finished.set_result(None)
        del self._parser, self._task  # These reference cycles would keep the TLS buffers until a garbage collection.

    def abort(self) -> None:
        self._server.connections.discard(self)
        self._transport.abort()

    def close_if_idle(self) -> None:
        if not self._is_answering and not self._requests:
            self._transport.close()

    # --- reading ----------------------------------------------------------------------------------------------------

    def eof_received(self) -> None:
        self._server.send_all()  # The transport closes next, but a client that has only stopped writing still reads.

    def data_received(self, data: bytes) -> None:
        if self._is_over:
            return
        if self._is_reading or self._request_bytes or self._is_answering or self._is_blocked or self._is_paused:
            self._parse(data)
            return
        head, _, body = data.partition(b"\r\n\r\n")
        body_bytes, method, path, headers = self._server.heads.get(head, _UNKNOWN_HEAD)
        if body_bytes == len(body):
            self._answer(Request(method, path, b"", headers, body, self._address, self._certificate), True)
        else:
            self._parse(data)
            self._cache_head(head, body)

    def _cache_head(self, head: bytes, body: bytes) -> None:
        """Cache the head if the parser has just read these bytes as exactly one request, which keeps its connection.

        Equal bytes on an idle connection then have the same meaning. A query may hold a PIN, and is never cached.
        """
        heads, headers = self._server.heads, self._headers
        if not body or b"?" in self._url or len(head) > _CACHED_HEAD_BYTES_MAX or len(heads) >= CACHED_HEADS_MAX:
            return
        is_alone = self._is_answering and not (self._is_reading or self._requests or self._is_over)
        is_whole = body == self._body and headers.get(b"content-length") == b"%d" % len(body)
        if is_alone and is_whole and b"expect" not in head.lower():
            request = self._request(body)
            heads[head] = len(body), request.method, request.path, headers

    def _parse(self, data: bytes) -> None:
        self._request_bytes += len(data)
        try:
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                self._decline_upgrade(data[upgrade.args[0] :])
        except httptools.HttpParserError, httptools.HttpParserUpgrade:
            self._queue(None, stays_open=False)
        if not self._is_answering and (self._is_reading or self._requests):
            self.deadline_s = min(self.deadline_s, self._server.now_s + self._server.request_s)
        if self._request_bytes > (HEAD_BYTES_MAX if self._is_head_open else _REQUEST_BYTES_MAX) and not self._is_over:
            self.abort()

    def _decline_upgrade(self, rest: bytes) -> None:
        """Some clients offer HTTP/2 with every request. The parser then stops before the body, so the request is read
        again without the offer."""
        lines = [b"%b: %b\r\n" % one for one in self._headers.items() if one[0] not in (b"upgrade", b"expect")]
        head = b"%b %b HTTP/1.1\r\n%b\r\n" % (self._parser.get_method(), self._url, b"".join(lines))
        self._parser, self._is_head_open = httptools.HttpRequestParser(self), True
        self._parser.feed_data(head + rest)

    def on_message_begin(self) -> None:
        self._url, self._headers, self._body, self._is_reading = b"", {}, b"", True

    def on_url(self, part: bytes) -> None:
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self._is_head_open:  # ignore the trailers of a chunked body
            return
        name = name.lower()
        if self._headers.setdefault(name, value) is not value and name == b"x-forwarded-for":
            self._headers[name] += b"," + value

    def on_headers_complete(self) -> None:
        self._is_head_open = False
        if b"expect" in self._headers and not self._is_answering and not self._requests:
            self._transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def on_body(self, part: bytes) -> None:
        if not self._is_over:
            self._body += part
            if len(self._body) > BODY_BYTES_MAX:
                self._queue(self._request(None), stays_open=False)

    def on_message_complete(self) -> None:
        if not self._parser.should_upgrade():
            self._is_head_open, self._is_reading, self._request_bytes = True, False, 0
            self._queue(self._request(self._body), stays_open=self._parser.should_keep_alive())

    def _request(self, body: bytes | None) -> Request:
        target, _, query = self._url.partition(b"?")
        path, method = _path_of(target), self._parser.get_method().decode()
        return Request(method, path, query, self._headers, body, self._address, self._certificate)

    def _queue(self, request: Request | None, *, stays_open: bool) -> None:
        if self._is_over:
            return
        self._is_over = not stays_open
        if not (self._is_answering or self._is_blocked or self._requests):
            self._answer(request, stays_open)
            return
        self._requests.append((request, stays_open))
        if not self._is_paused:
            self._is_paused = True
            self._transport.pause_reading()

    # --- answering --------------------------------------------------------------------------------------------------

    def pause_writing(self) -> None:
        self._is_blocked = True

    def resume_writing(self) -> None:
        self._is_blocked = False
        if self._requests and not self._is_answering:
            self._answer(*self._requests.popleft())

    def _answer(self, request: Request | None, stays_open: bool) -> None:
        self._is_answering, self._stays_open, self.deadline_s = True, stays_open, math.inf
        self._has_body = request is None or request.method != "HEAD"
        if request is None:
            self._server.send_soon(self, _MALFORMED)
        else:
            self._task.start(self._server.handler(request))

    def send(self, response: Response | BaseException) -> None:
        server, transport, self._is_answering = self._server, self._transport, False
        if not isinstance(response, Response):
            _log.error("a request failed: %s", type(response).__name__)  # its message may contain a customer's input
            response = _FAILED
        if not self._is_connected:
            self._finish()
            return
        self.waits_since_s = server.now_s
        self.deadline_s = server.now_s + (server.request_s if self._is_reading else server.keep_alive_s)
        if transport.is_closing():  # it stays open until earlier answers are read, so it needs that deadline too
            return
        stays_open = self._stays_open and not server.is_stopping
        body = response.body
        head = _response_head(
            response.status, server.date, response.content_type, len(body), response.headers, stays_open
        )
        transport.write(head + body if self._has_body else head)
        if not stays_open:
            self._requests.clear()
            transport.close()
        elif self._is_paused and self._requests:
            if not self._is_blocked:
                self._answer(*self._requests.popleft())
        elif self._is_paused:
            self._is_paused = False
            transport.resume_reading()
