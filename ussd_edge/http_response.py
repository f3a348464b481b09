"""This module defines an HTTP response. The `kibubu` command imports it, so it needs none of the server's libraries."""

from __future__ import annotations

from msgspec import Struct

PLAIN_TEXT = b"text/plain; charset=utf-8"
type Headers = tuple[tuple[bytes, bytes], ...]


class Response(Struct, frozen=True, gc=False):
    status: int
    body: bytes
    headers: Headers = ()
    content_type: bytes = PLAIN_TEXT
