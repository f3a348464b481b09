"""Serves the connector's HTTP listeners, and guards an adapter's own routes.

No handler of an adapter runs before the caller is authenticated.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from functools import partial
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

from connectors.adapter import Listener
from connectors.metrics import Metrics
from connectors.partner import Partner
from kibubu_client.errors import KibubuError

READ_S_MAX = 10.0

_log = logging.getLogger("kibubu.connectors")

_STOP_S_MAX = 1.0


def inbound_app(partner: Partner, listener: Listener, metrics: Metrics) -> web.Application:
    async def answer(request: web.Request, handler: Handler) -> web.StreamResponse:
        if listener.tls is not None and listener.client_names.isdisjoint(_names_in(request.get_extra_info("peercert"))):
            return web.Response(status=403, text="The client certificate is not this partner's.\n")
        try:
            await asyncio.wait_for(request.read(), READ_S_MAX)  # aiohttp keeps the body for the handler.
        except TimeoutError, ConnectionError, web.RequestPayloadError:
            return web.Response(status=400, text="The body is incomplete.\n")
        try:
            return await handler(request)
        except KibubuError as error:
            _log.warning("%s: a request got no result from the leader: %s", partner.name, error)
            return web.Response(status=503, text="The outcome is unknown. Repeat the request.\n")

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        status = 500
        try:
            response = await answer(request, handler)
            status = response.status
        except web.HTTPException as refusal:
            status = refusal.status
            raise
        finally:
            outcome = "handled" if status < 400 else "refused" if status < 500 else "failed"
            metrics.callbacks.labels(partner.name, outcome).inc()
        return response

    app = web.Application(middlewares=[guard], client_max_size=partner.adapter.request_bytes_max)
    app.add_routes(partner.adapter.routes())
    return app


def _names_in(certificate: dict[str, Any] | None) -> set[str]:
    subject = [field for part in (certificate or {}).get("subject", ()) for field in part]
    fields = [*subject, *(certificate or {}).get("subjectAltName", ())]
    return {value for kind, value in fields if kind in ("commonName", "DNS")}


@asynccontextmanager
async def serving(
    app: web.Application, address: tuple[str, int], tls: ssl.SSLContext | None = None,
    protocol: Callable[..., web.RequestHandler] = web.RequestHandler,
) -> AsyncIterator[int]:  # fmt: skip
    """Listen on the address, and yield the port. Raises OSError if the address is in use."""
    loop, runner = asyncio.get_running_loop(), web.AppRunner(app, shutdown_timeout=_STOP_S_MAX)
    await runner.setup()
    try:
        connect = partial(protocol, runner.server, loop=loop, access_log=None, auto_decompress=False)
        server = await loop.create_server(connect, address[0].strip("[]"), address[1], backlog=1_024, ssl=tls)
        with closing(server):
            yield server.sockets[0].getsockname()[1]
    finally:
        await runner.cleanup()
