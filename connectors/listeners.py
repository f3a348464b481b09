"""Serves the connector's HTTP listeners: the providers' callbacks, and an adapter's own routes.

Anybody could forge a callback, so it only causes a status query. No handler of an adapter runs before the caller is
authenticated.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

from connectors.adapter import TEXT_LENGTH_MAX, Listener
from connectors.connector import Connector
from connectors.metrics import Metrics
from connectors.partner import Partner
from kibubu_client.errors import KibubuError

CALLBACK_BYTES_MAX = 16 * 1_024
READ_S_MAX = 10.0

_log = logging.getLogger("kibubu.connectors")

_STOP_S_MAX = 1.0


def callback_app(connector: Connector, metrics: Metrics) -> web.Application:
    async def receive(request: web.Request) -> web.Response:
        partner = connector.partners.get(request.match_info["partner"])
        if partner is None:
            return web.Response(status=404, text="There is no such partner.\n")
        try:
            async with asyncio.timeout(READ_S_MAX):
                query = partner.adapter.read_callback(await request.read())
        except TimeoutError, ConnectionError, web.RequestPayloadError:
            query = None
        if query is None or len(query.provider_reference) > TEXT_LENGTH_MAX:
            metrics.callbacks.labels(partner.name, "unreadable").inc()
            return web.Response(status=400, text="The body must name a transaction.\n")
        query.partner = partner.name
        is_queued = connector.note_callback(query)
        metrics.callbacks.labels(partner.name, "queued" if is_queued else "overloaded").inc()
        if not is_queued:
            return web.Response(status=503)
        return web.Response(body=partner.adapter.callback_reply, content_type="application/json")

    app = web.Application(client_max_size=CALLBACK_BYTES_MAX)
    app.router.add_post("/callbacks/{partner}", receive)
    return app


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
