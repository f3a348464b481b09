"""Routes each request, and runs the steps of every dialect: limits, authentication, the handler and metrics.

Metric labels never come from a request, so they cannot contain personal data.

Errors become responses in the dialect's format that say whether the request had any effect.
"""

from __future__ import annotations

import logging
import time
import traceback
from collections.abc import Mapping, Sequence
from typing import Any

import falcon
import falcon.asgi
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Refusal
from prometheus_client import CollectorRegistry, Counter, Histogram

from api_edge import limits, refusals
from api_edge.dialect_interface import Dialect, Response, Route
from api_edge.refusals import RefusedError, invalid, reason_name, refused
from api_edge.request import Edge, Request
from kibubu_client.errors import InvalidRequestError, NotAppliedError, OlderReleaseError, UnknownOutcomeError

_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0)
_IN_ALERTS = ("unavailable", "unknown_outcome", "fault", "unauthenticated")


APPLIED_HEADER = "Kibubu-Applied"  # set on refusals: "no" (nothing changed) or "unknown"
NO_OPERATION = "none"
_INVALID_ARGUMENT = "invalid_argument: "
_log = logging.getLogger("kibubu.api")

_RESPONDERS = [f"on_{method.lower()}" for method in falcon.COMBINED_METHODS]


class RequestPipeline:
    edge: Edge  # set once the event loop is running

    def __init__(self, registry: CollectorRegistry) -> None:
        self._requests = Counter(
            "kibubu_api_requests", "API requests, by outcome: ok or the reason for the refusal",
            ["dialect", "operation", "outcome"], registry=registry,
        )  # fmt: skip
        self._seconds = Histogram(
            "kibubu_api_request_seconds", "Time to answer an API request", ["dialect", "operation"], buckets=_SECONDS,
            registry=registry,
        )  # fmt: skip
        self._series: dict[tuple[str, str, str], tuple[Counter, Histogram]] = {}  # `labels()` costs more than counting
        self._in_flight = 0

    def _count(self, dialect: str, operation: str, outcome: str, seconds: float) -> None:
        labels = (dialect, operation, outcome)
        series = self._series.get(labels)
        if series is None:
            series = self._series[labels] = self._requests.labels(*labels), self._seconds.labels(dialect, operation)
            for one in _IN_ALERTS:  # start at 0, or Prometheus would miss the first increase
                self._requests.labels(dialect, operation, one)
        series[0].inc()
        series[1].observe(seconds)

    async def answer(
        self, http: falcon.asgi.Request, dialect: Dialect, route: Route, params: Mapping[str, str]
    ) -> Response:
        started_s = time.perf_counter()
        request = Request(http, self.edge, dialect.name, params)
        self._in_flight += 1
        try:
            await self._admit(http, request, dialect, route)
            response = await route.handler(request)
            outcome = "ok" if response.status < 400 else f"http_{response.status}"
        except Exception as error:
            refusal, outcome = _refusal_for(error, request, route)
            response = _refuse(dialect, refusal, request, {})
        finally:
            self._in_flight -= 1
        self._count(dialect.name, route.operation, outcome, time.perf_counter() - started_s)
        return response

    def without_route(self, http: falcon.asgi.Request, dialect: Dialect, methods: Sequence[str] = ()) -> Response:
        """Return the error response for an unknown path or, if the path supports `methods`, for a wrong method."""
        refusal, headers = refusals.not_found("path", "there is no such operation; see /docs").refusal, {}
        if methods:
            refusal = refused(common.REASON_METHOD_NOT_ALLOWED, "method", f"must be {' or '.join(methods)}").refusal
            headers["Allow"] = ", ".join(methods)
        self._count(dialect.name, NO_OPERATION, reason_name(refusal), 0.0)
        return _refuse(dialect, refusal, Request(http, self.edge, dialect.name, {}), headers)

    async def _admit(self, http: falcon.asgi.Request, request: Request, dialect: Dialect, route: Route) -> None:
        """Check the limits and the credential, then read the body.

        The body of a caller who fails them is never read.
        """
        if len(http.path) + len(http.query_string) > limits.TARGET_CHARACTERS_MAX:
            raise invalid("path", f"must have at most {limits.TARGET_CHARACTERS_MAX} characters with its query")
        if self._in_flight > limits.REQUESTS_AT_ONCE_MAX:
            raise RefusedError(refusals.unavailable("This server is overloaded."))
        if not route.is_public:
            credential = dialect.credential(request)
            if credential is None:
                raise refusals.unauthenticated("must be a Bearer token, or Basic with the key's ID and secret")
            request.credential, request.key = credential, await self.edge.callers.admit(credential, request.address)
        if route.method == "GET":
            return
        self._in_flight -= 1  # a slow upload must not use up the capacity for requests to the nodes
        try:
            request.body, request.json_values_max = await _body(http, route.body_bytes_max), route.json_values_max
        finally:
            self._in_flight += 1


async def _body(http: falcon.asgi.Request, bytes_max: int) -> bytes:
    announced = http.content_length or 0
    body = await http.stream.read(bytes_max + 1) if announced <= bytes_max else b""
    if max(announced, len(body)) > bytes_max:
        raise refused(common.REASON_TOO_LARGE, "body", f"must have at most {bytes_max} bytes")
    if len(body) < announced:
        raise invalid("body", "must be as long as Content-Length says")
    return body


def _refusal_for(error: Exception, request: Request, route: Route) -> tuple[Refusal, str]:
    """Convert an exception into a refusal and the outcome label for the metrics."""
    if isinstance(error, RefusedError):
        return error.refusal, reason_name(error.refusal)
    if isinstance(error, InvalidRequestError) and str(error).startswith(_INVALID_ARGUMENT):
        field, _, rule = str(error).removeprefix(_INVALID_ARGUMENT).partition(": ")
        return (invalid(field, rule) if rule else invalid("", field)).refusal, "invalid"
    why, outcome = "The ledger did not respond in time.", ""
    if isinstance(error, OlderReleaseError):
        why, outcome = "The ledger still runs an older release, which lacks this operation.", "older_release"
    elif isinstance(error, InvalidRequestError):
        why = "The ledger refused this server's call."
    elif not isinstance(error, NotAppliedError | UnknownOutcomeError):
        # Log the traceback but not the error's message, which may quote the request.
        where = "".join(traceback.format_tb(error.__traceback__))
        _log.error("%s %s failed: %s\n%s", request.dialect, route.operation, type(error).__name__, where)
        why, outcome = "This server had an internal error.", "fault"
    did_nothing = route.method == "GET" or isinstance(error, NotAppliedError | InvalidRequestError)
    refusal = refusals.unavailable(why) if did_nothing and not request.has_submitted else refusals.unknown_outcome(why)
    return refusal, outcome or reason_name(refusal)


def _refuse(dialect: Dialect, refusal: Refusal, request: Request, headers: dict[str, str]) -> Response:
    response = dialect.refuse(refusal, request)
    if refusal.reason == common.REASON_UNKNOWN_OUTCOME:
        headers[APPLIED_HEADER] = "unknown"
    elif not request.has_submitted:
        headers[APPLIED_HEADER] = "no"
    if refusal.retry_after_s:
        headers["Retry-After"] = str(refusal.retry_after_s)
    if response.status == 401:
        headers["WWW-Authenticate"] = 'Bearer realm="kibubu"'
    return Response(response.status, response.body, {**headers, **(response.headers or {})}, response.content_type)


def prefixes_of(dialect: Dialect, configured: Mapping[str, Sequence[str]]) -> list[str]:
    return list(dict.fromkeys((*configured.get(dialect.name, ()), *dialect.prefixes)))


def write_response(response: Response, http: falcon.asgi.Response) -> None:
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
            write_response(self._pipeline.without_route(request, self.dialect, sorted(self.routes)), response)
            return
        route, names = self.routes[request.method]
        params = {names[place]: value for place, value in values.items()}
        write_response(await self._pipeline.answer(request, self.dialect, route, params), response)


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
        prefixes = prefixes_of(dialect, configured)
        mounted = [(prefix, one) for one in dialect.routes for prefix in ([""] if one.is_at_root else prefixes)]
        for prefix, route in mounted:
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
        write_response(pipeline.without_route(req, owners.get(beginning, dialects[0])), resp)

    app.add_sink(without_route)


def _by_place(path: str) -> tuple[str, dict[str, str]]:
    """Rename a path's parameters after their positions, and return the new template and the original names.

    Falcon requires one name for all parameters at the same position, but the providers' APIs use several.
    """
    segments, names = path.rstrip("/").split("/"), {}
    for place, segment in enumerate(segments):
        if segment.startswith("{"):
            names[f"p{place}"], segments[place] = segment[1:-1], f"{{p{place}}}"
    return "/".join(segments) or "/", names
