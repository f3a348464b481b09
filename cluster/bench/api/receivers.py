"""Simulates businesses' servers, which answer every callback with 200 after a delay."""

from __future__ import annotations

import asyncio
import re
import socket
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from typing import cast

from cluster.bench.ussd import whole_answer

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
