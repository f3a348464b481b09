"""An HTTP/1.1 connection to a callback receiver. It carries one request at a time, and llhttp parses the answers.

The receiver is not trusted: its answer is limited in size and time, and a connection is reused only after exactly one
complete answer."""

from __future__ import annotations

import asyncio
from typing import NamedTuple, cast

import httptools

ANSWER_BYTES_MAX = 4_096  # how much of the response body is kept
RECEIVED_BYTES_MAX = 64 * 1_024  # for one response, including its headers and any interim responses
TIMED_OUT, BROKEN = "no answer in time", "the connection broke, or the answer was not HTTP"
_FRAMING = (b"content-length", b"transfer-encoding")
_FINAL_STATUS_MIN = 200


class Answer(NamedTuple):
    status: int = 0
    body: bytes = b""
    error: str = ""


class Connection(asyncio.Protocol):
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
