"""Registers the dialects' routes with Falcon, and decides which dialect's error format an unknown path gets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import falcon
import falcon.asgi

from api_edge.dialect_interface import Dialect, Response, Route
from api_edge.pipeline import RequestPipeline

_RESPONDERS = [f"on_{method.lower()}" for method in falcon.COMBINED_METHODS]


def prefixes_of(dialect: Dialect, configured: Mapping[str, Sequence[str]]) -> list[str]:
    return list(dict.fromkeys((*configured.get(dialect.name, ()), *dialect.prefixes)))


def write(response: Response, http: falcon.asgi.Response) -> None:
    http.status, http.data, http.content_type = response.status, response.body, response.content_type
    http.set_header("cache-control", "no-store")  # responses contain tokens, names and balances
    if response.headers:
        http.set_headers(response.headers)


class _Path:
    """A Falcon resource that accepts every HTTP method, so that a wrong method is refused in the dialect's format."""

    def __init__(self, pipeline: RequestPipeline, dialect: Dialect) -> None:
        self._pipeline, self.dialect = pipeline, dialect
        self.routes: dict[str, tuple[Route, dict[str, str]]] = {}  # by method, with the names of its parameters
        vars(self).update(dict.fromkeys(_RESPONDERS, self._respond))

    async def _respond(self, request: falcon.asgi.Request, response: falcon.asgi.Response, **values: str) -> None:
        if request.method not in self.routes:
            write(self._pipeline.without_route(request, self.dialect, sorted(self.routes)), response)
            return
        route, names = self.routes[request.method]
        params = {names[place]: value for place, value in values.items()}
        write(await self._pipeline.answer(request, self.dialect, route, params), response)


def add_routes(
    app: falcon.asgi.App[Any, Any],
    pipeline: RequestPipeline,
    dialects: Sequence[Dialect],
    configured: Mapping[str, Sequence[str]],
) -> None:
    """Register every dialect's routes under each of its prefixes.

    The first dialect handles unknown paths that are under no dialect's prefix. Raises ValueError if two routes have the
    same path.
    """
    paths: dict[str, _Path] = {}
    owners: dict[str, Dialect] = {}  # keyed by path prefix
    for dialect in dialects:
        for prefix, route in _mounted(dialect, configured):
            template, names = _by_place(prefix + route.path)
            path = paths.setdefault(template, _Path(pipeline, dialect))
            if path.dialect is not dialect or route.method in path.routes:
                raise ValueError(f"{prefix}{route.path} of {dialect.name} is a route of {path.dialect.name} already")
            path.routes[route.method] = route, names
            owners.setdefault(f"{prefix}/" if prefix else f"/{route.path.split('/')[1]}/", dialect)
    for number, (template, path) in enumerate(paths.items(), 1):
        app.add_route(template, path, compile=number == len(paths))

    async def without_route(req: falcon.asgi.Request, resp: Any, **_: object) -> None:
        beginning = max(filter(f"{req.path}/".startswith, owners), key=len, default="")
        write(pipeline.without_route(req, owners.get(beginning, dialects[0])), resp)

    app.add_sink(without_route)


def _mounted(dialect: Dialect, configured: Mapping[str, Sequence[str]]) -> Iterator[tuple[str, Route]]:
    for route in dialect.routes:
        for prefix in [""] if route.is_at_root else prefixes_of(dialect, configured):
            yield prefix, route


def _by_place(path: str) -> tuple[str, dict[str, str]]:
    """Rename a path's parameters after their positions, and return the new template and the original names.

    Falcon requires one name for all parameters at the same position, but the providers' APIs use several.
    """
    segments, names = path.rstrip("/").split("/"), {}
    for place, segment in enumerate(segments):
        if segment.startswith("{"):
            names[f"p{place}"], segments[place] = segment[1:-1], f"{{p{place}}}"
    return "/".join(segments) or "/", names
