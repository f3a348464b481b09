"""Attaches a reason to a person's calls, which the nodes record in the audit log."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from kibubu_client.errors import InvalidRequestError

REASON_KEY = "kibubu-reason-bin"
REASON_BYTES_MAX = 500
RULE = f"must be at most {REASON_BYTES_MAX} bytes of UTF-8 without line breaks or other control characters"
_FORBIDDEN = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
# The gRPC metadata of the calls that are made in this context.
METADATA: ContextVar[tuple[tuple[str, bytes], ...] | None] = ContextVar("reason", default=None)


def is_valid(text: str) -> bool:
    return not _FORBIDDEN.search(text) and len(text.encode()) <= REASON_BYTES_MAX


@contextmanager
def reason(text: str) -> Iterator[None]:
    """Send `text` as the audit reason of every call inside the `with` block.

    Raise InvalidRequestError if the text is invalid. Other tasks and threads keep their own reasons, even when they use
    the same client.
    """
    if not is_valid(text):
        raise InvalidRequestError(f"reason: {RULE}")
    token = METADATA.set(((REASON_KEY, text.encode()),) if text else None)
    try:
        yield
    finally:
        METADATA.reset(token)
