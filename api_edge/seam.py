"""What a dialect is to the edge. A folder of api_edge/dialects exports one as DIALECT, and nothing else names it.

The frame finds the route, knows the caller, holds it to its rate, reads the body within its limit and counts the
answer. A handler only translates. It refuses by raising RefusedError, and lets the client's errors pass.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from kibubu.business.v1 import callbacks_pb2
from kibubu.business.v1.common_pb2 import Credential, Refusal

from api_edge.credentials import usual_credential
from api_edge.limits import BODY_BYTES_MAX, JSON_VALUES_MAX
from api_edge.request import Request


class Rendered(NamedTuple):
    """A callback in a dialect's format. Signing, sending and retrying are the same for all dialects."""

    body: bytes
    method: str = "POST"
    content_type: str = "application/json"
    headers: tuple[tuple[str, str], ...] = ()
    url: str = ""  # instead of the event's


RenderCallback = Callable[[callbacks_pb2.Event], Rendered | None]
"""The same event gives the same bytes. None = the dialect sends nothing for it."""
ReadValidation = Callable[[bytes], callbacks_pb2.Verdict | None]
"""Reads the body of an answer. None = it is not understood, and the registered default decides."""

JSON = "application/json"
_encode = msgspec.json.Encoder(decimal_format="number").encode


class Response(msgspec.Struct, frozen=True):
    status: int
    body: bytes = b""
    headers: Mapping[str, str] | None = None
    content_type: str = JSON


def json_bytes(value: object) -> bytes:
    """A Decimal is written as a number, digit for digit."""
    return _encode(value)


def json_response(status: int, value: object, headers: Mapping[str, str] | None = None) -> Response:
    return Response(status, _encode(value), headers)


Handler = Callable[[Request], Awaitable[Response]]


@dataclass(frozen=True, slots=True)
class Route:
    method: str
    path: str  # as /accounts/{name}/balance; a parameter is a whole segment, and a fixed segment wins over it
    operation: str  # its name in the metrics
    handler: Handler
    is_public: bool = False  # it needs no credential, or calls Request.token itself
    is_at_root: bool = False  # the dialect's prefixes do not apply
    body_bytes_max: int = BODY_BYTES_MAX
    json_values_max: int = JSON_VALUES_MAX


@dataclass(frozen=True, slots=True)
class Dialect:
    name: str  # that of its folder
    title: str
    routes: Sequence[Route]
    # Any refusal in the dialect's shape, the frame's own too. `refusals.status_of` has the usual HTTP status.
    refuse: Callable[[Refusal, Request], Response]
    # Its OpenAPI 3.0 document, with paths as the routes have them. The frame adds `servers`.
    openapi: Callable[[], Mapping[str, Any]]
    prefixes: Sequence[str] = ("",)  # every route is served under each, and under those of the configuration
    credential: Callable[[Request], Credential | None] = usual_credential
    render_callback: RenderCallback | None = None
    read_validation: ReadValidation | None = None
