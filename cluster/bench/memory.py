"""How much memory the nodes use, and what an account costs: the difference between few accounts and many, since a node
without any needs some, and buffers grow once with the load. What the process holds itself (anonymous memory) is told
apart from pages of files: these are LMDB's map, which the system takes back when it needs them."""

from __future__ import annotations

import threading
import time
from dataclasses import asdict, dataclass, field
from types import TracebackType
from typing import Any

from kibubu_admin.layout import Layout
from kibubu_admin.nodes import processes

ACCOUNT_BYTES_MAX = 120  # the target
ACCOUNTS_MIN = 100_000  # what fewer cost is lost in the rest
SETTLED_BYTES = 1 << 20  # less change is none
SETTLED_S, SETTLE_S_MAX = 6.0, 60.0  # a checkpoint is due every five seconds
_SAMPLE_S = 0.25


@dataclass(frozen=True, slots=True)
class NodeMemory:
    """Resident bytes; `file_bytes` of them are pages of files."""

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
    """Of the node that holds most itself. Raises ValueError when no node runs."""
    if not memories:
        raise ValueError("no node runs whose memory could be read")
    return max(memories.values(), key=lambda memory: memory.anonymous_bytes)


def settled_memory(layout: Layout) -> NodeMemory:
    """Once the checkpoints are through and the largest node has held as much for six seconds, or after a minute."""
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
    """Of the largest node, with so many accounts and transfers stored."""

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
    """What an account costs, between two numbers of them; `base`: of a node without any."""
    return (
        f"memory: {bytes_each(few, many):,.0f} bytes per account (target: {ACCOUNT_BYTES_MAX}): "
        f"{few.anonymous_bytes / 1e6:,.0f} MB with {few.accounts:,}, {many.anonymous_bytes / 1e6:,.0f} MB with "
        f"{many.accounts:,}; {base.anonymous_bytes / 1e6:,.0f} MB without any"
    )


def bytes_each(few: Footprint, many: Footprint) -> float:
    return (many.anonymous_bytes - few.anonymous_bytes) / (many.accounts - few.accounts)


@dataclass(slots=True)
class Peak:
    """The most that any node holds itself while this is entered, looked at four times a second."""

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
