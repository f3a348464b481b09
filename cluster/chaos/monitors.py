"""Monitors the cluster throughout a chaos run: which node leads, and how much memory each process uses."""

from __future__ import annotations

import bisect
import contextlib
import threading
import time
from abc import ABC, abstractmethod
from collections import defaultdict

import psutil

from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import node_status

_LEADER_EVERY_S = 0.1
_MEMORY_EVERY_S = 0.5
Samples = list[tuple[int, int]]  # (monotonic ns, bytes)


class Monitor(threading.Thread, ABC):
    """A thread that takes a sample at a fixed interval until it is stopped."""

    def __init__(self, name: str, every_s: float) -> None:
        super().__init__(name=name, daemon=True)
        self._every_s = every_s
        self._stopping = threading.Event()

    def run(self) -> None:
        while not self._stopping.wait(self._every_s):
            self._look()

    @abstractmethod
    def _look(self) -> None: ...

    def stop(self) -> None:
        self._stopping.set()
        self.join()


class LeaderMonitor(Monitor):
    """Records the time of every change of leader."""

    def __init__(self, layout: Layout) -> None:
        super().__init__("leader-watch", _LEADER_EVERY_S)
        self._layout = layout
        self.changes_ns: list[int] = []
        self._term = 0

    def run(self) -> None:
        with operator_caller(self._layout) as self._caller:
            super().run()

    def _look(self) -> None:
        for node_id in self._layout.node_ids:
            status = node_status(self._caller, self._layout.api_address(node_id), timeout_s=_LEADER_EVERY_S)
            if status is not None and status.role == "leader" and status.term > self._term:
                self._term = status.term
                self.changes_ns.append(time.monotonic_ns())

    def changes(self, started_ns: int, ended_ns: int) -> int:
        return bisect.bisect(self.changes_ns, ended_ns) - bisect.bisect(self.changes_ns, started_ns)


class MemoryMonitor(Monitor):
    """Samples the memory of every running process of the cluster."""

    def __init__(self, layout: Layout) -> None:
        super().__init__("memory-watch", _MEMORY_EVERY_S)
        self._layout = layout
        self.samples: dict[str, Samples] = defaultdict(list)

    def _look(self) -> None:
        for path in sorted((self._layout.home / "run").glob("*.json")):
            with contextlib.suppress(psutil.NoSuchProcess):
                if size := memory_bytes(self._layout, path.stem):
                    self.samples[path.stem].append((time.monotonic_ns(), size))


def memory_bytes(layout: Layout, name: str) -> int:
    """Return a process's anonymous memory, or 0 if it is not running. File pages are charged to their first reader."""
    process = processes.find_process(layout.pid_file(name))
    if process is None:
        return 0
    memory = process.memory_info()
    return int(memory.rss - memory.shared)
