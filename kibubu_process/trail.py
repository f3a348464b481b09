"""The trail of a payment: each process that works on it leaves a line in its log and a span in its trace.

A call between processes carries many payments, so a trace cannot travel in a call's headers. The payment's id is the
trace's id and decides everywhere alike whether it is sampled; only the parent span's id travels beside the payment."""

from __future__ import annotations

import logging
import random
import time
import zlib
from collections.abc import Callable, Mapping

from msgspec import Struct

from kibubu_process.logs import FIELDS

Fields = Mapping[str, str | int | bool]
ERROR = "error"  # the field of a step that ended without an outcome
_log = logging.getLogger("kibubu.payment")


class Step(Struct, frozen=True, gc=False):
    """What one process does for one payment."""

    payment_id: bytes
    started_ns: int
    span_id: int  # 0 = it is not traced
    parent_span_id: int = 0


class Trail:
    """Callers ask `is_on` first, so that a payment costs nothing more where nobody watches."""

    def __init__(self) -> None:
        self.configure()

    def configure(
        self, *, lines: bool = False, export: Callable[[str, Step, int, Fields], None] | None = None, one_in: int = 1
    ) -> None:
        self.is_on = lines or export is not None
        self._lines, self._export = lines, export
        self._sampled_below = (1 << 32) // one_in if export is not None else 0

    def follows(self, payment_id: bytes) -> bool:
        """Whether this process writes anything of it."""
        return self._lines or self._is_sampled(payment_id)

    def _is_sampled(self, payment_id: bytes) -> bool:
        return zlib.crc32(payment_id) < self._sampled_below and any(payment_id)

    def begin(self, payment_id: bytes, parent_span_id: int = 0, *, started_ns: int = 0, span_id: int = 0) -> Step:
        span_id = (span_id or random.getrandbits(64)) if self._is_sampled(payment_id) else 0
        return Step(payment_id, started_ns or time.time_ns(), span_id, parent_span_id)

    def end(self, name: str, step: Step, fields: Fields) -> None:
        """`fields` are words of the program's own: never a party, an amount or anything that was typed."""
        self.end_span(name, step, fields)
        if self._lines:
            seconds = round((time.time_ns() - step.started_ns) / 1e9, 3)
            extra = {FIELDS: {"payment_id": step.payment_id.hex(), **fields, "seconds": seconds}}
            # `info` would search the stack for its caller, which no line shows.
            _log.handle(_log.makeRecord(_log.name, logging.INFO, __file__, 0, name, (), None, extra=extra))

    def end_span(self, name: str, step: Step, fields: Fields) -> None:
        if step.span_id and self._export is not None:
            self._export(name, step, time.time_ns(), fields)


def submission_span_id(operation_id: bytes) -> int:
    """The span in which an API edge submitted an operation. It follows from the id, because the payment may be made
    much later and by another leader."""
    return int.from_bytes(operation_id[-8:], "big") | 1


TRAIL = Trail()
