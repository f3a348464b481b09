"""Measures what a run costs: CPU by role, bytes written, the nodes' memory, and the fraud check's decisions.

The CPU used by other programs and the disk's sync rate are measured too, so that two machines can be compared. The
decisions come from the leader's metrics, because a reply gives only the transfer's status.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import psutil
from prometheus_client.parser import text_string_to_metric_families

from cluster.harness.probes import Monitor, memory_bytes, metrics_page
from kibubu_shared.admin.layout import EDGE, FRAUD, NODE_IDS, Layout
from kibubu_shared.admin.nodes import processes

CLIENT, LEADER, FOLLOWERS, SIDECAR = "client", "leader", "followers", "sidecar"
ROLES = (CLIENT, LEADER, FOLLOWERS, SIDECAR, EDGE)
NOISE_CORES = 0.1  # If other programs use more CPU than this, the run is marked as disturbed.

ACCOUNT_BYTES_MAX = 120  # the target
FOOTPRINT_ACCOUNTS_MIN = 100_000  # With fewer accounts, their cost is lost in the noise.
SETTLED_BYTES = 1 << 20  # Smaller changes are ignored.
SETTLED_S, SETTLE_S_MAX = 6.0, 60.0  # a checkpoint is due every five seconds
_MEMORY_SAMPLE_S = 0.25

SYNCED_RECORD_BYTES = 128

DECIDED = "decided: "
_COUNTED = {"kibubu_fraud_decisions": (DECIDED, "decision"), "kibubu_fraud_misses": ("sidecar: ", "reason")}


@dataclass(frozen=True, slots=True)
class Reading:
    at_s: float
    cpu_s: dict[str, float]  # by role
    written_bytes: int  # Written to disk by the nodes.
    machine_busy_s: float  # All cores and programs, including time stolen by other virtual machines.


@dataclass(frozen=True, slots=True)
class Cost:
    """The resources used between two readings."""

    cpu_s: dict[str, float]
    written_bytes: int
    foreign_cores: float  # CPU used by other programs, in cores.


class Meter:
    """Reads the resource use of the given (role, process) pairs and of the load generator.

    The load generator is this process and its children in the same session. Services run in sessions of their own.
    """

    def __init__(self, watched: list[tuple[str, psutil.Process]]) -> None:
        self._watched = watched
        self._client = psutil.Process(os.getpid())

    @classmethod
    def of_cluster(cls, layout: Layout, leader_id: str, api_edge: psutil.Process | None = None) -> Meter:
        roles = {FRAUD: SIDECAR, EDGE: EDGE, **dict.fromkeys(NODE_IDS, FOLLOWERS), leader_id: LEADER}
        found = ((role, processes.find_process(layout.pid_file(name))) for name, role in roles.items())
        return cls([(role, process) for role, process in (*found, (EDGE, api_edge)) if process is not None])

    def watch(self, role: str, process: psutil.Process) -> None:
        """Count a further process under a role of its own, even if the load generator started it."""
        self._watched.append((role, process))

    def read(self) -> Reading:
        cpu_s, written = dict.fromkeys((*ROLES, *(role for role, _ in self._watched)), 0.0), 0
        for role, process in [*self._watched, *((CLIENT, one) for one in self._generators())]:
            times = process.cpu_times()
            cpu_s[role] += times.user + times.system
            written += process.io_counters().write_bytes if role in (LEADER, FOLLOWERS) else 0
        return Reading(time.monotonic(), cpu_s, written, _machine_busy_s())

    def _generators(self) -> list[psutil.Process]:
        session = os.getsid(0)
        watched = [process for _, process in self._watched]
        children = (one for one in self._client.children(recursive=True) if one not in watched)
        return [self._client, *(one for one in children if _session(one.pid) == session)]


def _session(pid: int) -> int:
    try:
        return os.getsid(pid)
    except ProcessLookupError:
        return -1


def cost(before: Reading, after: Reading) -> Cost:
    cpu_s = {role: after.cpu_s[role] - before.cpu_s[role] for role in after.cpu_s}
    foreign_s = after.machine_busy_s - before.machine_busy_s - sum(cpu_s.values())
    elapsed_s = max(after.at_s - before.at_s, 1e-9)
    return Cost(cpu_s, after.written_bytes - before.written_bytes, max(foreign_s, 0.0) / elapsed_s)


def _machine_busy_s() -> float:
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system + times.irq + times.softirq + times.steal)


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


def largest_memory(memories: dict[str, NodeMemory]) -> NodeMemory:
    """Return the memory of the node with the most anonymous memory. Raises ValueError if no node is running."""
    if not memories:
        raise ValueError("no node runs whose memory could be read")
    return max(memories.values(), key=lambda memory: memory.anonymous_bytes)


def settled_memory(layout: Layout) -> NodeMemory:
    """Return the largest node's memory once it has been stable for six seconds, or after a minute at most."""
    end_s = time.monotonic() + SETTLE_S_MAX
    memory, since_s = largest_memory(node_memory(layout)), time.monotonic()
    while time.monotonic() < min(since_s + SETTLED_S, end_s):
        time.sleep(_MEMORY_SAMPLE_S)
        now = largest_memory(node_memory(layout))
        if abs(now.anonymous_bytes - memory.anonymous_bytes) > SETTLED_BYTES:
            memory, since_s = now, time.monotonic()
    return memory


@dataclass(frozen=True, slots=True)
class Footprint:
    """The largest node's memory at a given number of accounts and stored transfers.

    The cost is the difference between few accounts and many, because an empty node needs memory too and buffers grow
    once under load. Anonymous memory is reported apart from file pages, which are LMDB's map and can be reclaimed.
    """

    accounts: int
    stored: int
    anonymous_bytes: int
    file_bytes: int

    def line(self) -> str:
        return (
            f"memory: {self.accounts:,} accounts, {self.stored:,} transfers stored: the largest node holds "
            f"{self.anonymous_bytes / 1e6:,.0f} MB itself, and {self.file_bytes / 1e6:,.0f} MB of pages of files"
        )


def footprint(memory: NodeMemory, accounts: int, stored: int) -> Footprint:
    return Footprint(accounts, stored, memory.anonymous_bytes, memory.file_bytes)


def current_footprint(layout: Layout, accounts: int, stored: int) -> Footprint:
    return footprint(largest_memory(node_memory(layout)), accounts, stored)


def account_line(base: Footprint, few: Footprint, many: Footprint) -> str:
    """Describe the memory per account between two ledger sizes. `base` is the footprint without accounts."""
    bytes_each = (many.anonymous_bytes - few.anonymous_bytes) / (many.accounts - few.accounts)
    return (
        f"memory: {bytes_each:,.0f} bytes per account (target: {ACCOUNT_BYTES_MAX}): "
        f"{few.anonymous_bytes / 1e6:,.0f} MB with {few.accounts:,}, {many.anonymous_bytes / 1e6:,.0f} MB with "
        f"{many.accounts:,}; {base.anonymous_bytes / 1e6:,.0f} MB without any"
    )


class MemoryPeak(Monitor):
    """Tracks the highest anonymous memory of any node during a `with` block, sampling four times a second."""

    def __init__(self, layout: Layout) -> None:
        super().__init__(layout, _MEMORY_SAMPLE_S)
        self.anonymous_bytes = 0
        self._sample()

    def _sample(self) -> None:
        sizes = (memory_bytes(self._layout, node_id) for node_id in self._layout.node_ids)
        self.anonymous_bytes = max(self.anonymous_bytes, *sizes)


def synced_records_per_second(folder: Path, batch: int, seconds: float = 1.0) -> float:
    """Return the records per second reached by writing and fdatasyncing blocks of `batch` records one at a time."""
    block = os.urandom(batch * SYNCED_RECORD_BYTES)
    with tempfile.NamedTemporaryFile(dir=folder, prefix="bench-reference-") as file:
        number, written = file.fileno(), 0
        started_s = time.perf_counter()
        while time.perf_counter() - started_s < seconds:
            os.write(number, block)
            os.fdatasync(number)
            written += batch
        return written / (time.perf_counter() - started_s)


def decisions(layout: Layout, node_id: str) -> Counter[str]:
    """Return the counts of decisions and of sidecar failures since the node started. Raises OSError."""
    found: Counter[str] = Counter()
    for family in text_string_to_metric_families(metrics_page(layout, node_id)):
        word, label = _COUNTED.get(family.name, ("", ""))
        for one in family.samples:
            if word and one.name == f"{family.name}_total":
                found[f"{word}{one.labels[label]}"] += int(one.value)
    return +found
