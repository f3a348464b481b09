"""Measures the nodes' memory, and the memory that each account costs.

The cost is the difference between few accounts and many, because an empty node needs memory too and buffers grow once
under load. Anonymous memory is reported apart from file pages, which are LMDB's map and can be reclaimed.
"""

from __future__ import annotations

import threading
import time
from dataclasses import asdict, dataclass, field
from types import TracebackType
from typing import Any

from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes

ACCOUNT_BYTES_MAX = 120  # the target
ACCOUNTS_MIN = 100_000  # With fewer accounts, their cost is lost in the noise.
SETTLED_BYTES = 1 << 20  # Smaller changes are ignored.
SETTLED_S, SETTLE_S_MAX = 6.0, 60.0  # a checkpoint is due every five seconds
_SAMPLE_S = 0.25


@dataclass(frozen=True, slots=True)
class NodeMemory:
    """A node's resident memory, of which `file_bytes` are file-backed pages."""

    resident_bytes: int
    file_bytes: int

    @property
    def anonymous_bytes(self) -> int:
        return self.resident_bytes - self.file_bytes


def node_memory(layout: Layout) -> dict[str, NodeMemory]:
    found = {node_id: processes.find_process(layout.pid_file(node_id)) for node_id in layout.node_ids}
    shown = {node_id: process.memory_info() for node_id, process in found.items() if process is not None}
    return {node_id: NodeMemory(info.rss, info.shared) for node_id, info in shown.items()}


def largest(memories: dict[str, NodeMemory]) -> NodeMemory:
    """Return the memory of the node with the most anonymous memory. Raises ValueError if no node is running."""
    if not memories:
        raise ValueError("no node runs whose memory could be read")
    return max(memories.values(), key=lambda memory: memory.anonymous_bytes)


def settled_memory(layout: Layout) -> NodeMemory:
    """Return the largest node's memory once it has been stable for six seconds, or after a minute at most."""
    end_s = time.monotonic() + SETTLE_S_MAX
    memory, since_s = largest(node_memory(layout)), time.monotonic()
    while time.monotonic() < min(since_s + SETTLED_S, end_s):
        time.sleep(_SAMPLE_S)
        now = largest(node_memory(layout))
        if abs(now.anonymous_bytes - memory.anonymous_bytes) > SETTLED_BYTES:
            memory, since_s = now, time.monotonic()
    return memory


@dataclass(frozen=True, slots=True)
class Footprint:
    """The largest node's memory at a given number of accounts and stored transfers."""

    accounts: int
    stored: int
    anonymous_bytes: int
    file_bytes: int

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def line(self) -> str:
        return (
            f"memory: {self.accounts:,} accounts, {self.stored:,} transfers stored: the largest node holds "
            f"{self.anonymous_bytes / 1e6:,.0f} MB itself, and {self.file_bytes / 1e6:,.0f} MB of pages of files"
        )


def footprint(memory: NodeMemory, accounts: int, stored: int) -> Footprint:
    return Footprint(accounts, stored, memory.anonymous_bytes, memory.file_bytes)


def account_line(base: Footprint, few: Footprint, many: Footprint) -> str:
    """Describe the memory per account between two ledger sizes. `base` is the footprint without accounts."""
    return (
        f"memory: {bytes_each(few, many):,.0f} bytes per account (target: {ACCOUNT_BYTES_MAX}): "
        f"{few.anonymous_bytes / 1e6:,.0f} MB with {few.accounts:,}, {many.anonymous_bytes / 1e6:,.0f} MB with "
        f"{many.accounts:,}; {base.anonymous_bytes / 1e6:,.0f} MB without any"
    )


def bytes_each(few: Footprint, many: Footprint) -> float:
    return (many.anonymous_bytes - few.anonymous_bytes) / (many.accounts - few.accounts)


@dataclass(slots=True)
class Peak:
    """Tracks the highest anonymous memory of any node during a `with` block, sampling four times a second."""

    layout: Layout
    anonymous_bytes: int = 0
    _stop: threading.Event = field(default_factory=threading.Event)
    _thread: threading.Thread | None = None

    def __enter__(self) -> Peak:
        self._look()
        self._thread = threading.Thread(target=self._watch, name="peak-memory", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def _watch(self) -> None:
        while not self._stop.wait(_SAMPLE_S):
            self._look()

    def _look(self) -> None:
        memories = node_memory(self.layout)
        if memories:
            self.anonymous_bytes = max(self.anonymous_bytes, largest(memories).anonymous_bytes)
