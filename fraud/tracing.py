"""Records the sidecar's scoring step in each payment's trace (kibubu_shared/process/payment_tracing.py)."""

from __future__ import annotations

import time

from kibubu.fraud.v1 import fraud_pb2

from kibubu_shared.process.payment_tracing import TRACER
from node.ledger.statuses import FraudDecision

_ID_BYTES = 16
_NAMES = {int(decision): decision.name.lower() for decision in FraudDecision}


def note_scores(request: fraud_pb2.ScoreRequest, decisions: bytes, model_version: int, started_at: float) -> None:
    """Record a "score" span for each payment ID in the request.

    `started_at` is a `time.perf_counter` value. A node sends no IDs if its own tracing is off.
    """
    started_ns = time.time_ns() - int((time.perf_counter() - started_at) * 1e9)
    model = f"{model_version:08x}"
    for payment_id, parent, decision in zip(request.payment_ids, request.parent_span_ids, decisions, strict=False):
        if len(payment_id) == _ID_BYTES:
            step = TRACER.begin(payment_id, parent, started_ns=started_ns)
            TRACER.end("score", step, {"decision": _NAMES[decision], "model": model, "batch_rows": len(decisions)})
