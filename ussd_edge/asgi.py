"""Reads a request and writes an answer in ASGI's messages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from kibubu_process.http import CLIENT_CERTIFICATE
from ussd_edge.gateways.seam import HttpCall
from ussd_edge.limits import BODY_BYTES_MAX

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]


def http_call(scope: Message, path: str, body: bytes, address: str, currency: str) -> HttpCall:
    query, headers = bytes(scope["query_string"]), _first_of_each(scope["headers"])
    certificate = scope.get("state", {}).get(CLIENT_CERTIFICATE, b"")
    return HttpCall(scope["method"], path, query, headers, body, address, certificate, currency)


def _first_of_each(headers: Any) -> dict[bytes, bytes]:
    return {bytes(name): bytes(value) for name, value in reversed(list(headers))}


async def read_body(receive: Receive) -> bytes | None:
    """The whole body; None when it is larger than any gateway's."""
    body = bytearray()
    while True:
        message = await receive()
        if message["type"] != "http.request":
            return None
        body += message.get("body", b"")
        if len(body) > BODY_BYTES_MAX:
            return None
        if not message.get("more_body", False):
            return bytes(body)


async def respond(
    send: Send,
    status: int,
    body: bytes,
    more: tuple[tuple[bytes, bytes], ...] = (),
    content_type: bytes = b"text/plain; charset=utf-8",
) -> None:
    headers = [(b"content-type", content_type), (b"content-length", str(len(body)).encode()), *more]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
