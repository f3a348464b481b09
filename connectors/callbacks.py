"""Serves the providers' callbacks. Anybody could forge one, so a callback only causes a status query."""

from __future__ import annotations

import asyncio

from aiohttp import web

from connectors.adapter import TEXT_LENGTH_MAX
from connectors.connector import Connector
from connectors.metrics import Metrics

CALLBACK_BYTES_MAX = 16 * 1_024
READ_S_MAX = 10.0


def callback_app(connector: Connector, metrics: Metrics) -> web.Application:
    async def receive(request: web.Request) -> web.Response:
        partner = connector.partners.get(request.match_info["partner"])
        if partner is None:
            return web.Response(status=404, text="There is no such partner.\n")
        try:
            query = partner.adapter.read_callback(await asyncio.wait_for(request.read(), READ_S_MAX))
        except (TimeoutError, ConnectionError, web.RequestPayloadError):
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
