"""Exports the steps of traced payments as OpenTelemetry spans, which the SDK sends from its own thread.

This module is imported only if a collector is configured.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Sequence

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, SpanExportResult
from opentelemetry.sdk.trace.id_generator import IdGenerator
from opentelemetry.sdk.trace.sampling import ALWAYS_ON

from kibubu_shared.process.payment_tracing import ERROR, Fields, Step
from kibubu_shared.process.release import version

QUEUED_SPANS_MAX = 4_096  # further spans are dropped
SEND_EVERY_MS = 1_000
_PATH = "/v1/traces"
_SAMPLED = trace.TraceFlags(trace.TraceFlags.SAMPLED)
_KINDS = {
    "pay": trace.SpanKind.CLIENT,
    "submit": trace.SpanKind.CLIENT,
    "decide": trace.SpanKind.SERVER,
    "score": trace.SpanKind.SERVER,
}
_log = logging.getLogger("kibubu.traces")


class _IdsOfStep(IdGenerator):
    """An ID generator that returns the IDs already chosen for a step.

    A span is created only when its step ends, and other processes have received its ID by then.
    """

    step: Step

    def generate_span_id(self) -> int:
        return self.step.span_id

    def generate_trace_id(self) -> int:
        return int.from_bytes(self.step.payment_id, "big")


class _Exporter(OTLPSpanExporter):
    """An exporter that logs each outage once. The SDK would log every attempt, with a URL that may hold a password."""

    _last_result = SpanExportResult.SUCCESS

    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        result = super().export(spans)
        if result is not self._last_result:
            self._last_result = result
            if result is SpanExportResult.SUCCESS:
                _log.info("the trace collector accepts traces again")
            else:
                _log.warning("the trace collector at traces.url does not accept traces; they are dropped until it does")
        return result


class Spans:
    """The span exporter of one process. Use it only from the event loop's thread."""

    def __init__(self, service: str, url: str) -> None:
        for library in ("opentelemetry", "urllib3"):
            logging.getLogger(library).setLevel(logging.CRITICAL)
        self._ids = _IdsOfStep()
        resource = Resource.create(
            {"service.name": f"kibubu-{service}", "service.version": version(), "host.name": socket.gethostname()}
        )
        # A stopping process does not wait for the collector.
        self.provider = TracerProvider(ALWAYS_ON, resource, shutdown_on_exit=False, id_generator=self._ids)
        exporter = _Exporter(url.rstrip("/").removesuffix(_PATH) + _PATH)
        self.provider.add_span_processor(BatchSpanProcessor(exporter, QUEUED_SPANS_MAX, SEND_EVERY_MS))
        self._tracer = self.provider.get_tracer("kibubu")

    def export(self, name: str, step: Step, ended_ns: int, fields: Fields) -> None:
        self._ids.step, context = step, Context()
        if step.parent_span_id:
            parent = trace.SpanContext(self._ids.generate_trace_id(), step.parent_span_id, True, _SAMPLED)
            context = trace.set_span_in_context(trace.NonRecordingSpan(parent), context)
        attributes = {f"kibubu.{key}": value for key, value in fields.items()}
        kind = _KINDS.get(name, trace.SpanKind.INTERNAL)
        span = self._tracer.start_span(name, context, kind, attributes=attributes, start_time=step.started_ns)
        if ERROR in fields:
            span.set_status(trace.StatusCode.ERROR)
        span.end(ended_ns)
