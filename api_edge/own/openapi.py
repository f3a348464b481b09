"""Builds an OpenAPI document from routes that are annotated with summaries and examples."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict, Unpack

from api_edge.dialect_interface import JSON, Handler, Route

PREFIX = "/kibubu/v1"
_ERROR = {"error": "invalid", "error_description": "limit: must be a whole number from 1 to 100", "field": "limit"}
_ABOUT = (
    "Tokens, approvals, bills, settlements, QR codes, consents and callbacks. For the rest, choose a dialect above."
)
_TYPES = {str: "string", int: "integer", bool: "boolean"}
_SECURITY = {
    "basic": {"type": "http", "scheme": "basic", "description": "The key's ID and its secret."},
    "oauth": {"type": "oauth2", "flows": {"clientCredentials": {"tokenUrl": f"{PREFIX}/token", "scopes": {}}}},
    "apiKey": {"type": "apiKey", "in": "header", "name": "X-API-Key", "description": "The secret alone."},
}


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A route with its OpenAPI description. `answer` and `body` are examples, from which the schemas are derived."""

    route: Route
    tag: str
    summary: str
    answer: object
    body: object = None
    query: Mapping[str, str] = field(default_factory=dict)  # the meaning of each parameter
    headers: Mapping[str, str] = field(default_factory=dict)  # the meaning of each header
    status: int = 200
    body_type: str = JSON
    required: Sequence[str] = ()  # the names of the required body members and parameters


class _Details(TypedDict, total=False):
    body: object
    query: Mapping[str, str]
    headers: Mapping[str, str]
    status: int
    body_type: str
    required: Sequence[str]


class Section:
    """The endpoints of Kibubu's own API that share a tag, in the order of their handlers."""

    def __init__(self, tag: str) -> None:
        self.tag = tag
        self.endpoints: list[Endpoint] = []

    def route(
        self, target: str, answer: object, *, is_public: bool = False, **details: Unpack[_Details]
    ) -> Callable[[Handler], Handler]:
        """Return a decorator that serves `target`, such as "GET /key". The other arguments are those of Endpoint.

        The handler's docstring becomes the summary. Its name in camel case becomes the operation's ID, which clients
        and metrics use, so a handler must not be renamed.
        """

        def add(handler: Handler) -> Handler:
            method, path = target.split()
            operation = re.sub("_(.)", lambda found: found[1].upper(), handler.__name__)
            route = Route(method, path, operation, handler, is_public)
            self.endpoints.append(Endpoint(route, self.tag, handler.__doc__ or "", answer, **details))
            return handler

        return add


def openapi_document(
    endpoints: Sequence[Endpoint], title: str, about: str = _ABOUT, error: object = _ERROR
) -> dict[str, Any]:
    """Return the OpenAPI document of the endpoints.

    The defaults describe Kibubu's own routes; a dialect passes its own introduction and example error.
    """
    paths: dict[str, dict[str, Any]] = {}
    for endpoint in endpoints:
        paths.setdefault(endpoint.route.path, {})[endpoint.route.method.lower()] = _operation(endpoint, error)
    return {
        "openapi": "3.0.3",
        "info": {"title": title, "version": "1", "description": about},
        "security": [{name: []} for name in _SECURITY],
        "paths": paths,
        "components": {"securitySchemes": _SECURITY},
    }


def _operation(endpoint: Endpoint, error: object) -> dict[str, Any]:
    in_path = dict.fromkeys(re.findall(r"{(\w+)}", endpoint.route.path), "")
    required = {*in_path, *endpoint.required}
    operation: dict[str, Any] = {
        "operationId": endpoint.route.operation,
        "tags": [endpoint.tag],
        "summary": endpoint.summary,
        "parameters": [
            {"name": name, "in": place, "required": name in required, "description": meaning, "schema": _schema("")}
            for place, meanings in (("path", in_path), ("query", endpoint.query), ("header", endpoint.headers))
            for name, meaning in meanings.items()
        ],
        "responses": {
            str(endpoint.status): {"description": "Done.", "content": _content(endpoint.answer)},
            "default": {"description": "Refused.", "content": _content(error)},
        },
    }
    if endpoint.body is not None:
        operation["requestBody"] = {"required": True, "content": _content(endpoint.body, endpoint.body_type)}
    if isinstance(endpoint.body, dict) and (members := [name for name in endpoint.body if name in required]):
        operation["requestBody"]["content"][endpoint.body_type]["schema"]["required"] = members
    return operation


def _content(example: object, content_type: str = JSON) -> dict[str, Any]:
    return {} if example is None else {content_type: {"schema": _schema(example), "example": example}}


def _schema(example: object) -> dict[str, Any]:
    if isinstance(example, dict):
        return {"type": "object", "properties": {name: _schema(value) for name, value in example.items()}}
    if isinstance(example, list):
        return {"type": "array", "items": _schema(example[0]) if example else {}}
    if example is None:
        return {}
    return {"type": _TYPES[type(example)]} | ({"example": example} if example else {})
