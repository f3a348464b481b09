"""Converts between the specification's RFC 3339 timestamps and nanoseconds since the epoch."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import lru_cache

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
MILLISECOND_NS = 1_000_000
_TIME_NS_MAX = 2**63 - 1 - MILLISECOND_NS
_SECONDS_REMEMBERED_MAX = 512  # a callback usually follows its request within minutes


def time_text(time_ns: int) -> str:
    second, millisecond = divmod(time_ns // MILLISECOND_NS, 1_000)
    return f"{_second_text(second)}.{millisecond:03}Z"


@lru_cache(_SECONDS_REMEMBERED_MAX)
def _second_text(second: int) -> str:
    return (_EPOCH + timedelta(seconds=second)).isoformat().removesuffix("+00:00")


def time_ns_of(text: str | None) -> int:
    """Convert a validated timestamp to nanoseconds, clamped to the ledger's range. None becomes 0."""
    if text is None:
        return 0
    return min(max((datetime.fromisoformat(text) - _EPOCH) // _MICROSECOND * 1_000, 1), _TIME_NS_MAX)
