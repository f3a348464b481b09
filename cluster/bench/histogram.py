"""Counts latencies in a fixed number of buckets, so that memory does not grow with the length of a run.

The layout is that of HdrHistogram: linear below 256 us, then 128 steps per doubling. A quantile is at most 1/128 too
high.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

STEP_BITS = 7  # 128 steps for each doubling
MICROSECONDS_MAX = 1 << 36  # 19 hours; longer latencies count as this.
_STEPS = 1 << STEP_BITS
BUCKETS = (36 - STEP_BITS + 1) * _STEPS + 1


def bucket_of(us: int) -> int:
    shift = max(us.bit_length() - STEP_BITS - 1, 0)
    return (shift << STEP_BITS) + (us >> shift)


def highest_us(bucket: int) -> int:
    """Return the largest value that this bucket counts."""
    if bucket < 2 * _STEPS:
        return bucket
    shift = (bucket >> STEP_BITS) - 1
    return ((bucket - (shift << STEP_BITS) + 1) << shift) - 1


class Histogram:
    __slots__ = ("counts", "total")

    def __init__(self) -> None:
        self.counts = [0] * BUCKETS
        self.total = 0

    def record(self, seconds: float) -> None:
        us = int(seconds * 1e6)
        shift = us.bit_length() - 8  # `bucket_of`, inlined because this runs for every call.
        self.counts[us if shift <= 0 else (shift << 7) + (us >> shift) if us < MICROSECONDS_MAX else -1] += 1
        self.total += 1

    def add_counts(self, counts: Iterable[tuple[int, int]]) -> None:
        """Add the (bucket, count) pairs of another process's histogram."""
        for bucket, count in counts:
            self.counts[bucket] += count
            self.total += count

    def quantile_ms(self, share: float) -> float:
        """Return the latency that this share of the calls did not exceed, or 0 if there were no calls."""
        wanted, seen = share * self.total, 0
        for bucket, count in self.nonzero():
            seen += count
            if seen >= wanted:
                return highest_us(bucket) / 1_000
        return 0.0

    def nonzero(self) -> Iterator[tuple[int, int]]:
        return ((bucket, count) for bucket, count in enumerate(self.counts) if count)
