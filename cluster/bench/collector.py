"""Runs a trace collector on loopback that keeps everything it receives."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from kibubu_shared.admin.layout import LOOPBACK


class Collector(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__((LOOPBACK, 0), _SpanHandler)
        self.url = f"http://{LOOPBACK}:{self.server_port}"
        self.bodies: list[bytes] = []


class _SpanHandler(BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if is_known := self.path == "/v1/traces":
            self.server.bodies.append(body)
        self.send_response_only(200 if is_known else 404)
        self.end_headers()


@contextmanager
def collecting() -> Iterator[Collector]:
    with Collector() as collector:
        threading.Thread(target=collector.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield collector
        finally:
            collector.shutdown()
