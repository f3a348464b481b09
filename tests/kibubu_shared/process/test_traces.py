"""Which payments are traced, and what a collector's troubles do to a process."""

from __future__ import annotations

import socket
import subprocess
import sys

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from cluster.bench.trail import collecting
from kibubu_shared.admin.layout import PROJECT_ROOT
from kibubu_shared.process.payment_tracing import ERROR, PaymentTracer
from kibubu_shared.process.release import version
from kibubu_shared.process.traces import Spans
from tests.kibubu_shared.process.spans import spans_of

IDS = [number.to_bytes(16, "big") for number in range(1, 10_001)]
PROGRAM = """
import sys
from kibubu_shared.process.traces import QUEUED_SPANS_MAX, Spans
from kibubu_shared.process.payment_tracing import TRACER
TRACER.configure(export=Spans("node", sys.argv[1]).export)
for count in (512, QUEUED_SPANS_MAX + 1):
    input()
    for _ in range(count):
        TRACER.end("decide", TRACER.begin(b"1" * 16), {})
"""


def sampled(one_in: int) -> set[bytes]:
    trail = PaymentTracer()
    trail.configure(export=print, one_in=one_in)
    return {one for one in IDS if trail.begin(one).span_id}


def test_all_processes_choose_the_same_share_even_of_counted_ids() -> None:
    assert sampled(100) == sampled(100) < sampled(10) < sampled(1) == set(IDS)
    assert 80 < len(sampled(100)) < 120


@pytest.mark.parametrize(("path", "count", "warnings"), [("/", 2, 0), ("/v1/traces", 2, 0), ("/wrong", 0, 1)])
def test_spans_arrive_or_the_log_says_so_once(
    path: str, count: int, warnings: int, caplog: pytest.LogCaptureFixture
) -> None:
    with collecting() as collector:
        spans, trail = Spans("edge", collector.url + path), PaymentTracer()
        trail.configure(export=spans.export)
        for _ in range(2):
            trail.end("pay", trail.begin(IDS[0]), {ERROR: "UnknownOutcomeError"})
            spans.provider.force_flush()
        spans.provider.shutdown()
    failed = {span.span_id for _, span in spans_of(collector, IDS[0]) if span.status.code}
    assert (len(failed), len(caplog.records)) == (count, warnings)


def test_spans_have_their_kind_and_the_release() -> None:
    kinds = {"pay": "CLIENT", "submit": "CLIENT", "decide": "SERVER", "score": "SERVER", "commit": "INTERNAL"}
    with collecting() as collector:
        spans, trail = Spans("edge", collector.url), PaymentTracer()
        trail.configure(export=spans.export)
        for name in kinds:
            trail.end(name, trail.begin(IDS[0]), {})
        spans.provider.shutdown()
    sent = {span.name: span.SpanKind.Name(span.kind) for _, span in spans_of(collector, IDS[0])}
    assert sent == {name: f"SPAN_KIND_{kind}" for name, kind in kinds.items()}
    attributes = ExportTraceServiceRequest.FromString(collector.bodies[0]).resource_spans[0].resource.attributes
    assert {one.key: one.value.string_value for one in attributes}["service.version"] == version()


def test_a_silent_collector_holds_up_neither_payments_nor_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """The export would wait for an hour; meanwhile the queue overflows, and the process ends."""
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "3600")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        command = [sys.executable, "-c", PROGRAM, f"http://127.0.0.1:{silent.getsockname()[1]}"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, cwd=PROJECT_ROOT) as process:
            process.stdin.write(b"\n")
            with silent.accept()[0]:
                process.communicate(b"\n", timeout=25)
    assert process.returncode == 0
