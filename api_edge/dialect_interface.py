"""Defines the interface between the edge and an API dialect. Each subpackage of api_edge/dialects exports one DIALECT.

The edge finds the route, authenticates the caller, applies the rate limit, reads the body and records metrics. A
handler only translates between the dialect and the nodes. It refuses a request by raising RefusedError, and lets the
client's errors propagate.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from kibubu.business.v1 import callbacks_pb2
from kibubu.business.v1.common_pb2 import Credential, Refusal

from api_edge.callers import standard_credential
from api_edge.limits import BODY_BYTES_MAX, JSON_VALUES_MAX
from api_edge.request import Request


class RenderedCallback(NamedTuple):
    """A callback in a dialect's format. Signing, sending and retrying are the same for all dialects."""

    body: bytes
    method: str = "POST"
    content_type: str = "application/json"
    headers: tuple[tuple[str, str], ...] = ()
    url: str = ""  # if set, replaces the event's URL


RenderCallback = Callable[[callbacks_pb2.Event], RenderedCallback | None]
"""Renders an event as a callback, always with the same bytes, or returns None if the dialect sends nothing for it."""
ReadValidation = Callable[[bytes], callbacks_pb2.Verdict | None]
"""Parses the response to a validation request. None means that it is unreadable, and the registered default applies."""

JSON = "application/json"
json_bytes = msgspec.json.Encoder(decimal_format="number").encode  # writes a Decimal with exactly its digits


class Response(msgspec.Struct, frozen=True):
    status: int
    body: bytes = b""
    headers: Mapping[str, str] | None = None
    content_type: str = JSON


def json_response(status: int, value: object, headers: Mapping[str, str] | None = None) -> Response:
    return Response(status, json_bytes(value), headers)


def non_empty(**members: object) -> dict[str, Any]:
    """Return the members whose values are not empty. Responses omit such members, and GSMA does not allow null."""
    return {name: value for name, value in members.items() if value}


Handler = Callable[[Request], Awaitable[Response]]


@dataclass(frozen=True, slots=True)
class Route:
    method: str
    path: str  # such as /accounts/{name}/balance; a parameter is a whole segment, and fixed segments match first
    operation: str  # the route's label in the metrics
    handler: Handler
    is_public: bool = False  # the route needs no credential, or its handler calls Request.token
    is_at_root: bool = False  # the dialect's prefixes do not apply
    body_bytes_max: int = BODY_BYTES_MAX
    json_values_max: int = JSON_VALUES_MAX


@dataclass(frozen=True, slots=True)
class Dialect:
    name: str  # the name of the dialect's package
    title: str
    routes: Sequence[Route]
    # Renders any refusal in the dialect's error format. `refusals.status_of` gives the standard HTTP status.
    refuse: Callable[[Refusal, Request], Response]
    # Returns the dialect's OpenAPI 3.0 document, with paths that have no prefix. The edge adds `servers`.
    openapi: Callable[[], Mapping[str, Any]]
    prefixes: Sequence[str] = ("",)  # every route is served under each of these and the configured prefixes
    credential: Callable[[Request], Credential | None] = standard_credential
    render_callback: RenderCallback | None = None
    read_validation: ReadValidation | None = None
