"""Traces a payment across processes. Each process that handles it can write a log line and a span.

One call between processes carries many payments, so the trace context cannot travel in the call's headers. Instead, the
payment ID is the trace ID, and every process derives the same sampling decision from it. Only the parent span's ID is
sent with the payment.
"""

from __future__ import annotations

import logging
import random
import time
import zlib
from collections.abc import Callable, Mapping

from msgspec import Struct

from kibubu_shared.process.logs import FIELDS

Fields = Mapping[str, str | int | bool]
ERROR = "error"  # the field that marks a step which ended without an outcome
_log = logging.getLogger("kibubu.payment")


class Step(Struct, frozen=True, gc=False):
    """The work that one process does for one payment, which becomes one span and one log line."""

    payment_id: bytes
    started_ns: int
    span_id: int  # 0 if the payment is not sampled
    parent_span_id: int = 0


class PaymentTracer:
    """The process's payment tracer. Callers check `is_on` first, so that it costs nothing when it is disabled."""

    def __init__(self) -> None:
        self.configure()

    def configure(
        self, *, lines: bool = False, export: Callable[[str, Step, int, Fields], None] | None = None, one_in: int = 1
    ) -> None:
        self.is_on = lines or export is not None
        self._lines, self._export = lines, export
        self._sampled_below = (1 << 32) // one_in if export is not None else 0

    def follows(self, payment_id: bytes) -> bool:
        """Return whether this process writes a log line or a span for this payment."""
        return self._lines or self._is_sampled(payment_id)

    def _is_sampled(self, payment_id: bytes) -> bool:
        return zlib.crc32(payment_id) < self._sampled_below and any(payment_id)

    def begin(self, payment_id: bytes, parent_span_id: int = 0, *, started_ns: int = 0, span_id: int = 0) -> Step:
        span_id = (span_id or random.getrandbits(64)) if self._is_sampled(payment_id) else 0
        return Step(payment_id, started_ns or time.time_ns(), span_id, parent_span_id)

    def end(self, name: str, step: Step, fields: Fields) -> None:
        """Finish a step and write its span and log line.

        `fields` must contain only the program's own values, never a party, an amount or user input.
        """
        self.end_span(name, step, fields)
        if self._lines:
            seconds = round((time.time_ns() - step.started_ns) / 1e9, 3)
            extra = {FIELDS: {"payment_id": step.payment_id.hex(), **fields, "seconds": seconds}}
            # `_log.info` would walk the stack to find its caller, which the line does not show.
            _log.handle(_log.makeRecord(_log.name, logging.INFO, __file__, 0, name, (), None, extra=extra))

    def end_span(self, name: str, step: Step, fields: Fields) -> None:
        if step.span_id and self._export is not None:
            self._export(name, step, time.time_ns(), fields)


def submission_span_id(operation_id: bytes) -> int:
    """Return the ID of the span in which an API edge submitted this operation.

    It is derived from the operation's ID, because the payment may be made much later and by another leader.
    """
    return int.from_bytes(operation_id[-8:], "big") | 1


TRACER = PaymentTracer()
