"""Measures the CPU time of a payment's log lines and trace spans: `python -m cluster.bench.trail`.

The spans go to a trace collector on loopback, which keeps everything it receives.

One process produces those of all services, because in a cluster the cost would be lost in the noise.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from kibubu_shared.admin.layout import LOOPBACK
from kibubu_shared.process.logs import begin_log
from kibubu_shared.process.payment_tracing import TRACER
from kibubu_shared.process.traces import Spans

ROUNDS, PAYMENTS_IN_ROUND = 5, 1_000  # a round's spans fit the SDK's queue, so none is dropped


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


def _leave_trail(payment_id: bytes) -> None:
    """Emit the log lines and spans of one USSD payment."""
    if TRACER.is_on:
        edge = TRACER.begin(payment_id)
        node = TRACER.begin(payment_id, edge.span_id)
        sidecar = TRACER.begin(payment_id, node.span_id)
        TRACER.end("score", sidecar, {"decision": "allow", "model": "0ff05fd0", "batch_rows": 16})
        TRACER.end_span("commit", TRACER.begin(payment_id, node.span_id), {})
        TRACER.end("decide", node, {"kind": "send_money", "status": "ok", "receipt": "ULPSSPCHIU", "duplicate": False})
        TRACER.end("pay", edge, {"status": "ok", "duplicate": False})


def _round_us(spans: Spans) -> float:
    ids = [os.urandom(16) for _ in range(PAYMENTS_IN_ROUND)]
    before_s = time.process_time()
    for payment_id in ids:
        _leave_trail(payment_id)
    spans.provider.force_flush()
    return (time.process_time() - before_s) * 1e6 / len(ids)


def main() -> None:
    with collecting() as collector, tempfile.TemporaryFile("w") as log, contextlib.redirect_stderr(log):
        begin_log("bench", as_json=True)
        spans = Spans("bench", collector.url)
        for name, lines, export, one_in in (
            ("off", False, None, 1),
            ("JSON lines", True, None, 1),
            ("traces of 1 in 100", False, spans.export, 100),
            ("traces of all", False, spans.export, 1),
        ):
            TRACER.configure(lines=lines, export=export, one_in=one_in)
            print(f"{name}: {sorted(_round_us(spans) for _ in range(ROUNDS))[ROUNDS // 2]:.1f} us a payment")


if __name__ == "__main__":
    main()
