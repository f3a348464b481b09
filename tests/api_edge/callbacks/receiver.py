"""A business's server on the loopback address, for tests of any dialect."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from aiohttp import web


class Received(NamedTuple):
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


class Receiver:
    def __init__(self) -> None:
        self.url = ""
        self.status, self.answer = 200, b"{}"
        self._received: asyncio.Queue[Received] = asyncio.Queue()

    async def handle(self, request: web.BaseRequest) -> web.Response:
        self._received.put_nowait(Received(request.method, request.path, dict(request.headers), await request.read()))
        return web.Response(status=self.status, body=self.answer)

    async def next(self) -> Received:
        return await asyncio.wait_for(self._received.get(), 60)


@asynccontextmanager
async def receiving() -> AsyncIterator[Receiver]:
    receiver = Receiver()
    runner = web.ServerRunner(web.Server(receiver.handle))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        receiver.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        yield receiver
    finally:
        await runner.cleanup()
