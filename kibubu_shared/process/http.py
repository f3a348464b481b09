"""Serves an ASGI application with uvicorn (uvloop and httptools), without logging anything from a request."""

from __future__ import annotations

import asyncio
import functools
import select
import ssl
from collections.abc import Callable
from typing import Any, cast

import uvicorn
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

REQUEST_S = 10.0  # the time to receive a complete request, from the start of the connection or request
HEAD_BYTES_MAX = 64 * 1_024  # for the request line and headers; uvicorn has the same limit
KEEP_ALIVE_S = 30.0  # the time allowed between a response and the next request, and for reading a response
STOP_S = 3.0  # the grace period for requests in progress at SIGTERM
CLIENT_CERTIFICATE = "client_certificate"  # key in a request's `state`: the verified certificate as DER
_LOOP = "kibubu_shared.process.serving_loop:ServingLoop"


def serve(
    app: Any,
    address: tuple[str, int],
    *,
    connections_max: int,
    request_s: float = REQUEST_S,
    keep_alive_s: float = KEEP_ALIVE_S,
    stop_s: float = STOP_S,
    tls: ssl.SSLContext | None = None,
) -> None:
    """Serve `app` until SIGTERM.

    There is no access log, because requests contain PINs and tokens. The client address is that of the connection;
    `kibubu_shared.process.addresses` interprets forwarding headers.
    """
    protocol: Any = functools.partial(TimedHttpProtocol, request_s=request_s, silent={})
    uvicorn.run(
        app, host=address[0], port=address[1], loop=_LOOP, http=protocol, ws="none", lifespan="on",
        access_log=False, log_config=None, server_header=False, proxy_headers=False, limit_concurrency=connections_max,
        timeout_keep_alive=keep_alive_s, timeout_graceful_shutdown=stop_s,  # type: ignore[arg-type]
        ssl_context_factory=None if tls is None else lambda config, default: tls,
    )  # fmt: skip


class TimedHttpProtocol(HttpToolsProtocol):
    """uvicorn's HTTP protocol, with combined writes and time-outs for slow clients.

    uvicorn sends a response's headers and body as two packets. This class sends them together.

    uvicorn also waits indefinitely for an incomplete request, and for a client that does not read its response. This
    class gives such a client a fixed time, which further bytes do not extend. At the connection limit, it closes the
    connection that has been idle for longest to admit a new one, unless its first request waits to be read.
    """

    def __init__(self, *args: Any, request_s: float, silent: dict[TimedHttpProtocol, None], **more: Any) -> None:
        super().__init__(*args, **more)
        self._request_s = request_s
        self._silent = silent  # the connections that are waiting for their clients, longest idle first
        self._timeout: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._combining = _CombiningTransport(transport, self.loop, self._closing)
        super().connection_made(cast(asyncio.Transport, self._combining))
        if (tls := transport.get_extra_info("ssl_object")) is not None:
            self.app_state = {**self.app_state, CLIENT_CERTIFICATE: tls.getpeercert(binary_form=True) or b""}
        self._silent[self] = None
        self._start_timeout(self._request_s)
        self._make_room()

    def _make_room(self) -> None:
        while self.limit_concurrency is not None and len(self.connections) >= self.limit_concurrency:
            longest = next(iter(self._silent))
            if longest is self:
                break
            del self._silent[longest]
            if not longest._has_unread_request():
                self.connections.discard(longest)
                longest.transport.abort()

    def _has_unread_request(self) -> bool:
        """Return whether the first request has arrived, but is still unread, as happens in a burst of connections."""
        if self.cycle is not None or self.incomplete_size or self.transport.is_closing():
            return False
        readable = select.poll()
        readable.register(self.transport.get_extra_info("socket").fileno(), select.POLLIN)
        return bool(readable.poll(0))

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._silent.pop(self, None)
        self._cancel_timeout()
        # The timer and these reference cycles would keep the TLS buffers until a later garbage collection.
        self._unset_keepalive_if_required()
        self._combining.on_close = lambda: None
        for queued, _ in self.pipeline:
            queued.on_response = lambda: None

    def data_received(self, data: bytes | memoryview) -> None:
        if self.cycle is None:  # `_make_room` may have spared this connection, and its request may be incomplete.
            self._silent.setdefault(self)
        super().data_received(data)
        if self._is_incomplete() or self.cycle.response_complete:
            self._start_timeout(self._request_s)
        else:
            self._silent.pop(self, None)
            if not self.flow.write_paused:
                self._cancel_timeout()

    def on_response_complete(self) -> None:
        super().on_response_complete()
        if self.cycle.response_complete and not self.transport.is_closing():
            self._silent[self] = None

    def pause_writing(self) -> None:
        super().pause_writing()
        self._start_timeout(self.timeout_keep_alive)

    def resume_writing(self) -> None:
        super().resume_writing()
        self._cancel_timeout()
        if self._is_incomplete():
            self._start_timeout(self._request_s)

    def _is_incomplete(self) -> bool:
        """Return whether the current request is incomplete, or no request has begun yet."""
        return self.cycle is None or self.cycle.scope is not self.scope or self.cycle.more_body

    def _closing(self) -> None:
        if self.transport.get_write_buffer_size():
            self._start_timeout(self.timeout_keep_alive)

    def _start_timeout(self, seconds: float) -> None:
        """Start the time-out unless one is running, so that bytes which arrive meanwhile do not extend it."""
        if self._timeout is None:
            self._timeout = self.loop.call_later(seconds, self._time_out)

    def _cancel_timeout(self) -> None:
        if self._timeout is not None:
            self._timeout.cancel()
            self._timeout = None

    def _time_out(self) -> None:
        self._timeout = None
        if self.flow.read_paused and not (self.flow.write_paused or self.transport.is_closing()):
            self._start_timeout(self._request_s)  # reading is paused while the previous request is being answered
        else:
            self.transport.abort()


class _CombiningTransport:
    """A transport wrapper that delays a write until the next write or event-loop iteration, to combine the two.

    It holds at most one piece, so the transport's flow control still applies to a long body.
    """

    def __init__(
        self, transport: asyncio.Transport, loop: asyncio.AbstractEventLoop, on_close: Callable[[], None]
    ) -> None:
        self._transport, self._loop, self.on_close = transport, loop, on_close
        self._waiting = b""
        self.is_closing = transport.is_closing  # used for every response, and __getattr__ is slow

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def write(self, data: bytes) -> None:
        if self._waiting:
            self._waiting += data
            self._send()
        else:
            self._waiting = data
            self._loop.call_soon(self._send)

    def close(self) -> None:
        self._send()
        self._transport.close()
        self.on_close()

    def _send(self) -> None:
        if self._waiting:
            self._transport.write(self._waiting)
            self._waiting = b""
