"""Serves /docs, where developers read and try every dialect, and the documents at /openapi/NAME.json.

Swagger UI comes from an installed package, and the content security policy forbids loading anything from another host.
"""

from __future__ import annotations

import html
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Any

import falcon.asgi
from swagger_ui_bundle import swagger_ui_path

from api_edge.dialect_interface import JSON, Dialect, Response, json_bytes
from api_edge.pipeline import prefixes_of, write_response
from kibubu_client.currencies import currency_of
from kibubu_client.operator import current_operator
from kibubu_client.phones import example_msisdn

_HERE = Path(__file__).parent
_TYPES = {".html": "text/html", ".js": "text/javascript", ".css": "text/css"}
_FILES = {
    "/": _HERE / "docs.html",
    "/docs": _HERE / "docs.html",
    "/docs/docs.js": _HERE / "docs.js",
    "/docs/docs.css": _HERE / "docs.css",
    "/docs/swagger-ui-bundle.js": swagger_ui_path / "swagger-ui-bundle.js",
    "/docs/swagger-ui.css": swagger_ui_path / "swagger-ui.css",
}
_KENYAN_PHONE = re.compile(r"\b2547[0-9]{6}(?=[0-9]{2}\b)")  # The last two digits keep the example parties apart.
_HEADERS = {
    "Content-Security-Policy": "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'; base-uri 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "max-age=300",
}


class _Page:
    """A static page that is built on its first request and then cached."""

    def __init__(self, make: Callable[[], bytes], content_type: str = JSON) -> None:
        self._make, self._content_type = cache(make), content_type

    async def on_get(self, request: falcon.asgi.Request, response: falcon.asgi.Response) -> None:
        write_response(Response(200, self._make(), _HEADERS, self._content_type), response)


def add_pages(
    app: falcon.asgi.App[Any, Any], dialects: Sequence[Dialect], configured: Mapping[str, Sequence[str]]
) -> None:
    for path, file in _FILES.items():
        app.add_route(path, _Page(partial(_content, file), f"{_TYPES[file.suffix]}; charset=utf-8"))
    index = [{"name": one.name, "title": one.title, "url": f"/openapi/{one.name}.json"} for one in dialects]
    app.add_route("/openapi", _Page(partial(json_bytes, index)))
    for dialect, entry in zip(dialects, index, strict=True):
        app.add_route(entry["url"], _Page(partial(_document, dialect, prefixes_of(dialect, configured))))


def _content(file: Path) -> bytes:
    content, brand = file.read_bytes(), html.escape(current_operator().brand).encode()
    return content.replace(b"{brand}", brand) if file.suffix == ".html" else content


def _document(dialect: Dialect, prefixes: Sequence[str]) -> bytes:
    """Return a dialect's OpenAPI document as JSON. Its server URLs are relative, so that it works behind any proxy."""
    document: dict[str, Any] = {**dialect.openapi(), "servers": [{"url": prefix or "/"} for prefix in prefixes]}
    at_root = {route.path for route in dialect.routes if route.is_at_root}
    document["paths"] = {
        path: {**item, "servers": [{"url": "/"}]} if path in at_root else item
        for path, item in document["paths"].items()
    }
    return json_bytes(_localised(document))


def _localised(part: Any) -> Any:
    """Return a part of a document with the operator's currency and phone numbers instead of the Kenyan examples."""
    if isinstance(part, Mapping):
        return {_localised(key): one if key == "enum" else _localised(one) for key, one in part.items()}
    if isinstance(part, list | tuple):
        return [_localised(one) for one in part]
    if not isinstance(part, str):
        return part
    operator = current_operator()
    if not currency_of(operator.currency).exponent:
        part = re.sub(r"\A([0-9]+)\.00\Z", r"\1", part)
    if operator.country != "KE" and _KENYAN_PHONE.search(part) and (phone := example_msisdn(operator.currency)):
        part = _KENYAN_PHONE.sub(phone[:-2], part)
    return re.sub(r"\bKES\b", operator.currency, part)
