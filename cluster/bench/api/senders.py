"""Businesses' programs over plain HTTP, on connections that stay open. A client library would take more of the shared
cores than the edge that is measured."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Callable
from typing import cast

from cluster.bench.load import Tally
from cluster.bench.ussd import whole_answer
from kibubu_process.settings import host_and_port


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
    """Without `per_second` each connection asks again as soon as it is answered. With it, requests arrive at random
    moments, and the time of each counts from its moment, also if it must wait for a free connection or is answered
    after the end: an edge that stalls cannot hide it by holding the load back."""

    def __init__(self, address: str, request: Callable[[], bytes], connections: int, per_second: float = 0.0) -> None:
        self._address, self._request = host_and_port(address), request
        self._connections, self._per_second = connections, per_second
        self._open: list[_Connection] = []
        self._due_s = 0.0

    async def run(self, seconds: float) -> Tally:
        tally, loop = Tally(), asyncio.get_running_loop()
        self._open = [one for one in self._open if not one.transport.is_closing()]
        while len(self._open) < self._connections:
            self._open.append((await loop.create_connection(_Connection, *self._address))[1])
        self._due_s = time.perf_counter()
        await asyncio.gather(*(self._send(one, tally, self._due_s + seconds) for one in self._open))
        return tally

    async def close(self) -> None:
        for connection in self._open:
            connection.transport.close()

    def _next_due_s(self) -> float:
        if not self._per_second:
            return time.perf_counter()
        self._due_s += random.expovariate(self._per_second)
        return self._due_s

    async def _send(self, connection: _Connection, tally: Tally, end_s: float) -> None:
        while (due_s := self._next_due_s()) < end_s:
            if (early_s := due_s - time.perf_counter()) > 0:
                await asyncio.sleep(early_s)
                due_s = min(due_s, time.perf_counter())  # timers count whole milliseconds, and may be early
            answer = await connection.ask(self._request())
            now_s = time.perf_counter()
            if not answer.startswith(b"HTTP/1.1 202"):
                tally.others[answer.partition(b"\r\n")[0].decode()] += 1
            elif self._per_second or now_s <= end_s:
                tally.done += 1
                tally.latencies.record(now_s - due_s)
