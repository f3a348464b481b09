"""Hosts the simulated providers on one address, and lets each of them take a step at intervals."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any

from aiohttp import web
from aiohttp.typedefs import Handler

NOTICE = "This is a simulator of outside providers. It delivers nothing, and moves no real money."
LISTED_MAX = 100


class Provider(ABC):
    @abstractmethod
    def routes(self) -> Sequence[web.RouteDef]:
        """Return the provider's handlers, under paths that begin with its name. Malformed input may simply raise."""

    def overview(self) -> dict[str, Any]:
        """Return the provider's part of the JSON page at `/`."""
        return {}

    async def advance(self) -> None:  # noqa: B027 (optional)
        """Move unfinished work one step on."""

    async def close(self) -> None:  # noqa: B027 (optional)
        """Close the provider's connections."""


def host_app(providers: Sequence[Provider]) -> web.Application:
    @web.middleware
    async def refuse_malformed(request: web.Request, handler: Handler) -> web.StreamResponse:
        try:
            return await handler(request)
        except (ValueError, LookupError, TypeError, ArithmeticError, AttributeError) as error:
            return web.Response(status=400, text=f"The simulator cannot read this request: {error!r}\n")

    async def overview(request: web.Request) -> web.Response:
        parts = {name: part for provider in providers for name, part in provider.overview().items()}
        return web.json_response({"notice": NOTICE, **parts})

    app = web.Application(middlewares=[refuse_malformed])
    app.add_routes([web.get("/", overview), *(route for provider in providers for route in provider.routes())])
    return app
