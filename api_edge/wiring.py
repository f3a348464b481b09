"""The one place that puts an edge together."""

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
    """Raises ValueError where two routes have one path."""
    dialects = [own_dialect(), *discover().values()]
    workers: list[Worker] = [Attempts(dialects, registry).run, *more_workers]
    if settings.sandbox is not None:
        workers.append(settings.sandbox.run)
    return ApiApp(make_client, dialects, settings, registry, workers)
