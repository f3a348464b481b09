"""Runs an aiohttp application for the duration of a block."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

_STOP_S_MAX = 1.0


@asynccontextmanager
async def serving(
    app: web.Application, address: tuple[str, int], tls: ssl.SSLContext | None = None
) -> AsyncIterator[int]:
    """Listen on the address, and yield the port. Raises OSError if the address is in use."""
    runner = web.AppRunner(app, access_log=None, auto_decompress=False, shutdown_timeout=_STOP_S_MAX)
    await runner.setup()
    try:
        await web.TCPSite(runner, address[0].strip("[]"), address[1], backlog=1_024, ssl_context=tls).start()
        yield runner.addresses[0][1]
    finally:
        await runner.cleanup()
