"""Reads what a collector was sent, by OpenTelemetry's own messages."""

from __future__ import annotations

from typing import Any

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from cluster.bench.trail import Collector


def spans_of(collector: Collector, trace_id: bytes) -> list[tuple[str, Any]]:
    """Each with its service and name."""
    found = []
    for body in [body for body in collector.bodies if trace_id in body]:
        for group in ExportTraceServiceRequest.FromString(body).resource_spans:
            service = next(one.value.string_value for one in group.resource.attributes if one.key == "service.name")
            spans = [span for scope in group.scope_spans for span in scope.spans if span.trace_id == trace_id]
            found += [(f"{service} {span.name}", span) for span in spans]
    return found
