"""Receives the providers' callbacks. Anybody could forge a callback, so it only causes a status query.

Most payments cause a callback, and aiohttp's request, routing and response cost more than the callback's own work.
A fast path therefore answers an ordinary callback as it arrives, with the same bytes as aiohttp. It never refuses a
request. At the first doubtful one, it leaves the connection to aiohttp for good.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import AbstractAsyncContextManager
from functools import cache, lru_cache, partial
from typing import Any

from aiohttp import web
from aiohttp.helpers import rfc822_formatted_time
from aiohttp.http import SERVER_SOFTWARE
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapter import TEXT_LENGTH_MAX
from connectors.connector import Connector
from connectors.listeners import READ_S_MAX, serving
from connectors.metrics import Metrics
from connectors.partner import Partner

CALLBACK_BYTES_MAX = 16 * 1_024
FAST_HEAD_BYTES_MAX, FAST_HEADERS_MAX = 2_048, 64  # both are below aiohttp's limits
_ORDINARY_HEAD = re.compile(rb"POST /callbacks/([a-z0-9-]+) HTTP/1\.1((?:\r\n[A-Za-z0-9-]+: [ -~]*)+)")
# These headers can change how a request is read or answered.
_SPECIAL_HEADERS = frozenset({
    b"content-encoding", b"expect", b"proxy-connection", b"sec-websocket-key1", b"transfer-encoding", b"upgrade",
})  # fmt: skip


def serving_callbacks(
    connector: Connector, metrics: Metrics, address: tuple[str, int]
) -> AbstractAsyncContextManager[int]:
    """Listen on the address, and yield the port. Raises OSError if the address is in use."""
    receiver, app = _Receiver(connector, metrics), web.Application(client_max_size=CALLBACK_BYTES_MAX)
    app.router.add_post("/callbacks/{partner}", receiver.answer)
    return serving(app, address, protocol=partial(_Connection, receiver))


class _Receiver:
    def __init__(self, connector: Connector, metrics: Metrics) -> None:
        self._connector, self._counter = connector, cache(metrics.callbacks.labels)

    async def answer(self, request: web.Request) -> web.Response:
        partner = self._connector.partners.get(request.match_info["partner"])
        if partner is None:
            return web.Response(status=404, text="There is no such partner.\n")
        try:
            async with asyncio.timeout(READ_S_MAX):
                query = _query_in(await request.read(), partner)
        except TimeoutError, ConnectionError, web.RequestPayloadError:
            query = None
        if query is None:
            self._counter(partner.name, "unreadable").inc()
            return web.Response(status=400, text="The body must name a transaction.\n")
        is_queued = self._connector.note_callback(query)
        self._counter(partner.name, "queued" if is_queued else "overloaded").inc()
        if not is_queued:
            return web.Response(status=503)
        return web.Response(body=partner.adapter.callback_reply, content_type="application/json")

    def answer_at_once(self, data: bytes) -> bytes | None:
        """Return the response if the data is exactly one callback and was queued. None means that nothing changed."""
        head, _, body = data.partition(b"\r\n\r\n")
        if len(head) > FAST_HEAD_BYTES_MAX or not 0 < len(body) < CALLBACK_BYTES_MAX:
            return None
        name, length = _partner_and_length(head)
        if length != b"%d" % len(body) or (partner := self._connector.partners.get(name)) is None:
            return None
        try:
            query = _query_in(body, partner)
        except Exception:  # aiohttp meets the same error, logs it and answers with 500.
            return None
        if query is None or not self._connector.note_callback(query):
            return None
        self._counter(name, "queued").inc()
        return _acknowledgement(partner.adapter.callback_reply, rfc822_formatted_time())


class _Connection(web.RequestHandler):
    """A connection on the fast path. To aiohttp, it looks idle until the fast path declines some data."""

    __slots__ = ("_receiver",)

    def __init__(self, receiver: _Receiver, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._receiver: _Receiver | None = receiver

    def data_received(self, data: bytes) -> None:
        may_answer = not (self._close or self.writing_paused)
        if may_answer and self._receiver and self.transport and (response := self._receiver.answer_at_once(data)):
            self.transport.write(response)
            self._next_keepalive_close_time = self._loop.time() + self.keepalive_timeout
        else:
            self._receiver = None
            super().data_received(data)


def _query_in(body: bytes, partner: Partner) -> pb.QueryRequest | None:
    query = partner.adapter.read_callback(body)
    if query is None or len(query.provider_reference) > TEXT_LENGTH_MAX:
        return None
    query.partner = partner.name
    return query


@lru_cache(maxsize=256)  # The heads of a provider's callbacks usually differ only in their Content-Length.
def _partner_and_length(head: bytes) -> tuple[str, bytes | None]:
    """Return the partner and the Content-Length of an ordinary request. Any other request gets no length."""
    if (found := _ORDINARY_HEAD.fullmatch(head)) is None:
        return "", None
    lines = found[2].lower().split(b"\r\n")[1:]
    headers = dict(line.split(b": ", 1) for line in lines)
    is_ordinary = (
        len(headers) == len(lines) <= FAST_HEADERS_MAX
        and b"host" in headers
        and headers.get(b"connection", b"keep-alive") == b"keep-alive"
        and _SPECIAL_HEADERS.isdisjoint(headers)
    )
    return found[1].decode(), headers.get(b"content-length") if is_ordinary else None


@lru_cache(maxsize=8)
def _acknowledgement(reply: bytes, date: str) -> bytes:
    content = f"Content-Type: application/json\r\nContent-Length: {len(reply)}"
    return f"HTTP/1.1 200 OK\r\n{content}\r\nDate: {date}\r\nServer: {SERVER_SOFTWARE}\r\n\r\n".encode() + reply
