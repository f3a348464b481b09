"""Serves a no-op endpoint with the API edge's framework and server, as a baseline.

Run it with `python -m cluster.bench.api.bare PORT`.
"""

from __future__ import annotations

import sys

import falcon.asgi

from api_edge.limits import CONNECTIONS_MAX
from kibubu_shared.admin.layout import LOOPBACK
from kibubu_shared.process import http
from kibubu_shared.process.tuning import freeze_startup_objects, wake_without_preempting


class _Endpoint:
    async def on_get(self, request: falcon.asgi.Request, response: falcon.asgi.Response, path: str) -> None:
        response.data = b"{}"

    async def on_post(self, request: falcon.asgi.Request, response: falcon.asgi.Response, path: str) -> None:
        response.status, response.data = 202, await request.stream.read()


if __name__ == "__main__":
    wake_without_preempting()
    app = falcon.asgi.App()
    app.add_route("/{path:path}", _Endpoint())
    freeze_startup_objects()
    http.serve(app, (LOOPBACK, int(sys.argv[1])), connections_max=CONNECTIONS_MAX)
