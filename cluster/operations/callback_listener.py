"""Implements the HTTP server of `kibubu api listen`."""

from __future__ import annotations

import base64
import hmac
import time
from collections.abc import Callable, Sequence
from email.message import Message
from http.server import BaseHTTPRequestHandler, HTTPServer

from cluster import output
from kibubu_shared.admin.layout import LOOPBACK

BODY_BYTES_MAX = 1 << 20
CLOCK_SKEW_S_MAX = 300
_ACCEPTED = b'{"ResultCode": "0", "ResultDesc": "Accepted"}'  # This response also accepts a validation request.


class Listener(HTTPServer):
    def __init__(self, port: int, read_secrets: Callable[[], Sequence[str]]) -> None:
        super().__init__((LOOPBACK, port), _Handler)
        self.read_secrets = read_secrets  # Called for each callback, since secrets may be rotated.
        self.verified = 0


class _Handler(BaseHTTPRequestHandler):
    server: Listener
    timeout = 5

    def do_POST(self) -> None:
        body = self.rfile.read(min(_number(self.headers, "content-length"), BODY_BYTES_MAX))
        if not _is_signed(self.headers, body, self.server.read_secrets()):
            line = f"{self.command} {self.path!a}: refused, its signature is wrong or too old"
            output.event(line, method=self.command, path=self.path, verified=False)
            self.send_error(401)
            return
        self.server.verified += 1
        webhook_id, text = self.headers["webhook-id"], body.decode(errors="replace")
        output.event(
            f"{self.command} {self.path}: signature verified, {webhook_id}\n{text}",
            method=self.command, path=self.path, verified=True, webhook_id=webhook_id, body=text,
        )  # fmt: skip
        self.send_response(200)
        self.send_header("content-length", str(len(_ACCEPTED)))
        self.end_headers()
        self.wfile.write(_ACCEPTED)

    do_PUT = do_POST  # noqa: N815

    def log_message(self, *_: object, **__: object) -> None:
        """Suppress the access log, because each callback is printed already."""


def _number(headers: Message, name: str) -> int:
    text = str(headers.get(name, ""))[:20]
    return int(text) if text.isdecimal() else 0


def _is_signed(headers: Message, body: bytes, secrets: Sequence[str]) -> bool:
    time_s = _number(headers, "webhook-timestamp")
    content = f"{headers['webhook-id']}.{time_s}.".encode() + body
    keys = [base64.b64decode(secret.removeprefix("whsec_")) for secret in secrets]
    return abs(time.time() - time_s) <= CLOCK_SKEW_S_MAX and any(
        hmac.compare_digest(signature, b"v1," + base64.b64encode(hmac.digest(key, content, "sha256")))
        for signature in str(headers["webhook-signature"]).encode().split()
        for key in keys
    )
