"""Builds the ASGI application: the API dialects, their documentation pages, health checks and background workers."""

from __future__ import annotations

import asyncio
import logging
import traceback
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any

import falcon.asgi
from kibubu.business.v1.common_pb2 import Credential
from prometheus_client import CollectorRegistry

from api_edge.callbacks.courier import Attempts
from api_edge.callers import Callers
from api_edge.dialect_interface import Dialect, Response
from api_edge.dialects import discover
from api_edge.own import own_dialect
from api_edge.pages import add_pages
from api_edge.pipeline import RequestPipeline, add_routes, write_response
from api_edge.request import Edge, EdgeSettings
from kibubu_client import Client
from kibubu_client.errors import InvalidRequestError, KibubuError, OlderReleaseError
from kibubu_shared.process.readiness import NO_LEADER, Readiness
from kibubu_shared.process.tasks import cancel_all

Worker = Callable[[Edge], Coroutine[Any, Any, None]]  # a background task that runs until it is cancelled
_log = logging.getLogger("kibubu.api")


class ApiApp:
    """The API edge's application.

    An HTTP server runs its `asgi` attribute. `make_client` is called once, after the event loop has started. Raises
    ValueError if two routes have the same path.
    """

    def __init__(
        self, make_client: Callable[[], Client], dialects: Sequence[Dialect], settings: EdgeSettings,
        registry: CollectorRegistry, workers: Sequence[Worker] = (),
    ) -> None:  # fmt: skip
        self._make_client, self._settings, self._workers = make_client, settings, workers
        self._tasks: list[asyncio.Task[None]] = []
        self._fault = ""
        self.pipeline = RequestPipeline(registry)
        self.asgi = falcon.asgi.App(middleware=[self], sink_before_static_route=False)
        self.asgi.req_options.strip_url_path_trailing_slash = True
        self.asgi.add_route("/livez", self, suffix="live")
        self.asgi.add_route("/healthz", self, suffix="ready")
        add_pages(self.asgi, dialects, settings.prefixes)
        add_routes(self.asgi, self.pipeline, dialects, settings.prefixes)

    async def process_startup(self, scope: object = None, event: object = None) -> None:
        client = self._make_client()
        client.skip_older_nodes()
        self.pipeline.edge = Edge(client, Callers(client), self._settings, Readiness(partial(_probe, client)))
        self._tasks = [asyncio.create_task(self._work(worker)) for worker in self._workers]

    async def process_shutdown(self, scope: object = None, event: object = None) -> None:
        await cancel_all(self._tasks)
        await self.pipeline.edge.callers.close()
        await self.pipeline.edge.client.close()

    async def on_get_live(self, request: falcon.asgi.Request, response: falcon.asgi.Response) -> None:
        write_response(_health(self._fault), response)

    async def on_get_ready(self, request: falcon.asgi.Request, response: falcon.asgi.Response) -> None:
        write_response(_health(self._fault or await self.pipeline.edge.readiness.reason()), response)

    async def _work(self, worker: Worker) -> None:
        """Run a background worker. If it fails, the health checks fail too, so that a broken edge is restarted."""
        try:
            await worker(self.pipeline.edge)
        except Exception as error:
            self._fault = f"a background task has failed with {type(error).__name__}: restart this edge"
            _log.error("%s\n%s", self._fault, "".join(traceback.format_tb(error.__traceback__)))


def _health(reason: str) -> Response:
    return Response(503 if reason else 200, (reason or "ok").encode(), content_type="text/plain; charset=utf-8")


async def _probe(client: Client) -> str:
    try:
        await client.check_credential(Credential())
    except OlderReleaseError as error:
        return str(error)
    except InvalidRequestError as error:
        return f"the nodes refuse this edge: {error}"
    except KibubuError:
        return NO_LEADER
    return ""


def build_app(
    make_client: Callable[[], Client],
    settings: EdgeSettings,
    registry: CollectorRegistry,
    more_workers: Sequence[Worker] = (),
) -> ApiApp:
    """Build the application with all dialects and workers. Raises ValueError if two routes have the same path."""
    dialects = [own_dialect(), *discover().values()]
    workers: list[Worker] = [Attempts(dialects, registry).run, *more_workers]
    if settings.sandbox is not None:
        workers.append(settings.sandbox.run)
    return ApiApp(make_client, dialects, settings, registry, workers)
