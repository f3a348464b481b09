"""What a dialect makes of an event. Signing, sending and trying again are the same for all dialects."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from kibubu.business.v1 import callbacks_pb2


class Rendered(NamedTuple):
    body: bytes
    method: str = "POST"
    content_type: str = "application/json"
    headers: tuple[tuple[str, str], ...] = ()
    url: str = ""  # instead of the event's


RenderCallback = Callable[[callbacks_pb2.Event], Rendered | None]
"""The same event gives the same bytes. None = the dialect sends nothing for it."""
ReadValidation = Callable[[bytes], callbacks_pb2.Verdict | None]
"""Reads the body of an answer. None = it is not understood, and the registered default decides."""
