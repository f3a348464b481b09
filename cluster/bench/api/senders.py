"""Generates API load over plain keep-alive HTTP connections.

A client library would use more of the shared cores than the edge that is being measured.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import cast

from cluster.bench.arrival_schedule import ArrivalSchedule
from cluster.bench.load import Tally
from cluster.bench.ussd import whole_answer
from kibubu_shared.process.settings import host_and_port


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
