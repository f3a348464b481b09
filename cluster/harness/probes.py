"""Observes a cluster's processes from outside: whether they run, their CPU time, their memory and their metrics."""

from __future__ import annotations

import re
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Self

import psutil

from kibubu_client.proxies import open_cluster_url
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes

_POLL_S = 0.05


def wait_for[T](probe: Callable[[], T], timeout_s: float) -> T | None:
    """Poll until the probe returns a true value, and return it. Return None on a timeout."""
    end_s = time.monotonic() + timeout_s
    while time.monotonic() < end_s:
        if found := probe():
            return found
        time.sleep(_POLL_S)
    return None


def running_process(layout: Layout, name: str) -> psutil.Process:
    """Return a service's process. Raises RuntimeError with the end of its log if it has exited."""
    if (process := processes.find_process(layout.pid_file(name))) is None:
        raise RuntimeError(f"{name} has ended: {processes.log_tail(layout.log_file(name))}")
    return process


def cpu_s_of(pid_file: Path) -> float:
    """Return a process's CPU time, or 0 if it is not running."""
    process = processes.find_process(pid_file)
    return sum(process.cpu_times()[:2]) if process is not None else 0.0


def memory_bytes(layout: Layout, name: str) -> int:
    """Return a service's anonymous memory, or 0 if it is not running."""
    process = processes.find_process(layout.pid_file(name))
    return anonymous_bytes(process) if process is not None else 0


def anonymous_bytes(process: psutil.Process) -> int:
    """Return a process's memory without file pages, which are charged to their first reader."""
    memory = process.memory_info()
    return int(memory.rss - memory.shared)


def metrics_page(layout: Layout, name: str, timeout_s: float = 10.0) -> str:
    """Return a process's /metrics page. Raises OSError."""
    with open_cluster_url(f"http://{layout.metrics_address(name)}/metrics", timeout_s=timeout_s) as answer:
        return str(answer.read().decode())


def metric_values(page: str, pattern: str) -> list[float]:
    """Return the values of the metrics whose name matches a regular expression, with any labels."""
    return [*map(float, re.findall(rf"^{pattern}(?:{{.*}})? (\S+)$", page, re.MULTILINE))]


class Monitor(threading.Thread, ABC):
    """A thread that takes a sample of a cluster at a fixed interval during a `with` block."""

    def __init__(self, layout: Layout, every_s: float) -> None:
        super().__init__(name=type(self).__name__, daemon=True)
        self._layout, self._every_s = layout, every_s
        self._stopping = threading.Event()
        self.stopped_s = 0.0  # The monotonic time at which the block ended.

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped_s = time.monotonic()
        self._stopping.set()
        self.join()

    def run(self) -> None:
        while not self._stopping.wait(self._every_s):
            self._sample()

    @abstractmethod
    def _sample(self) -> None: ...
