"""The only clocks and randomness of a node's services. The simulator replaces them, so that a seed repeats a run.

The linter forbids direct use in the node. `time.perf_counter` is allowed for metrics, which decide nothing.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import NamedTuple


class Sources(NamedTuple):
    time_ns: Callable[[], int] = time.time_ns
    monotonic: Callable[[], float] = time.monotonic
    thread_time: Callable[[], float] = time.thread_time
    random_bytes: Callable[[int], bytes] = os.urandom


in_use = Sources()


def time_ns() -> int:
    """Return this machine's time. Business rules use the time on which the nodes agree, `LedgerView.time_ns`."""
    return in_use.time_ns()


def monotonic() -> float:
    return in_use.monotonic()


def monotonic_ns() -> int:
    return int(in_use.monotonic() * 1e9)


def thread_time() -> float:
    return in_use.thread_time()


def random_bytes(count: int) -> bytes:
    return in_use.random_bytes(count)
