"""Assembles an API edge from its dialects and background workers."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from prometheus_client import CollectorRegistry

from api_edge.app import ApiApp, Worker
from api_edge.callbacks.attempts import Attempts
from api_edge.dialects import discover
from api_edge.own import own_dialect
from api_edge.settings import EdgeSettings
from kibubu_client import Client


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
