"""Injects wrong clocks and memory shortage.

Memory is limited with a control group of version 1 or 2, whichever the machine has.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.faults.kinds import fault
from cluster.chaos.history import Event
from cluster.harness.probes import memory_bytes, wait_for
from kibubu_shared.admin.layout import NODE_IDS, Launch

_V1 = Path("/sys/fs/cgroup/memory")
_V2 = Path("/sys/fs/cgroup")
_REMOVE_TRIES_MAX = 50

_HOUR_NS = 3_600 * 1_000_000_000
WRONG_FOR_S = 3.0
FAKETIME = Path("/usr/lib") / "x86_64-linux-gnu" / "faketime" / "libfaketimeMT.so.1"
_STARVED_SHARE = 0.7  # A share of the node's normal memory use.
_STARVED_FOR_S = 20.0


def _parent_group() -> tuple[Path, bool]:
    """Return the parent control group's folder, and whether it is version 1."""
    if (_V1 / "memory.limit_in_bytes").exists() or (_V1 / "memory.usage_in_bytes").exists():
        return _V1, True
    if "memory" in (_V2 / "cgroup.subtree_control").read_text(encoding="utf-8").split():
        return _V2, False
    raise OSError("no control group for memory")


class MemoryLimit:
    def __init__(self, limit_bytes: int) -> None:
        self._limit_bytes = limit_bytes
        self._parent, self._is_v1 = _parent_group()
        self._folder = self._parent / f"kibubu-{secrets.token_hex(4)}"

    def __enter__(self) -> Self:
        self._folder.mkdir()
        limit_file = self._folder / ("memory.limit_in_bytes" if self._is_v1 else "memory.max")
        limit_file.write_text(str(self._limit_bytes), encoding="utf-8")
        return self

    def __exit__(self, *_: object) -> None:
        for _try in range(_REMOVE_TRIES_MAX):
            with contextlib.suppress(OSError):
                self._folder.rmdir()
                return
            time.sleep(0.1)  # the last process in it is not reaped yet

    def prefix(self) -> tuple[str, ...]:
        """Return a command prefix that joins the control group and then executes the command."""
        script = f'echo $$ > "{self._folder}/cgroup.procs" && exec "$@"'
        return ("sh", "-c", script, "sh")

    def kills(self) -> int:
        """Return the number of processes that the kernel has killed for lack of memory."""
        return self._count("memory.oom_control" if self._is_v1 else "memory.events", "oom_kill")

    def failures(self) -> int:
        """Return how often the limit was hit."""
        if self._is_v1:
            return int((self._folder / "memory.failcnt").read_text(encoding="utf-8"))
        return self._count("memory.events", "max")

    def _count(self, file: str, name: str) -> int:
        lines = (self._folder / file).read_text(encoding="utf-8").splitlines()
        return int(dict(line.split() for line in lines).get(name, 0))


def memory_limit_problem() -> str:
    """Return why memory cannot be limited on this machine, or "" if it can."""
    if os.geteuid() != 0:
        return "memory limits need root"
    try:
        with MemoryLimit(64 << 20):
            return ""
    except OSError as error:
        return f"memory limits: {error}"


@fault("clock-jumps-leader", needs=("shim",))
def clock_jumps_leader(cluster: ClusterUnderTest) -> None:
    """the leader's wall clock is two hours behind, then an hour ahead, then right again"""
    leader = cluster.leader()
    with _wrong_clocks(cluster, "clock-jumps-leader", [leader]) as event:
        for offset_ns in (-2 * _HOUR_NS, _HOUR_NS):
            cluster.shims[leader].control.clock_offset_ns = offset_ns
            cluster.hold(WRONG_FOR_S / 2)
    if not event.notes["wrong_clock_reads"]:
        raise AssertionError("clock-jumps-leader: no process read the wrong clock")


@fault("clocks-disagree", needs=("shim",))
def clocks_disagree(cluster: ClusterUnderTest) -> None:
    """every node's wall clock is wrong by another amount, and the leader dies meanwhile"""
    leader = cluster.leader()
    with _wrong_clocks(cluster, "clocks-disagree", NODE_IDS):
        for node_id in NODE_IDS:
            cluster.shims[node_id].control.clock_offset_ns = cluster.random.randrange(-_HOUR_NS, _HOUR_NS)
        cluster.hold(1.0)
        cluster.kill(leader)
        cluster.hold(1.0)
        cluster.start(leader)
        cluster.hold(WRONG_FOR_S - 2.0)


@contextlib.contextmanager
def _wrong_clocks(cluster: ClusterUnderTest, name: str, nodes: Sequence[str]) -> Iterator[Event]:
    """Record a clock fault, and set the nodes' clocks right after the block."""
    with cluster.strike(name, "+".join(nodes)) as event:
        try:
            yield event
        finally:
            event.notes["wrong_clock_reads"] = sum(cluster.shims[node_id].control.clock_reads for node_id in nodes)
            for node_id in nodes:
                cluster.shims[node_id].heal()


@fault("clock-drifts", needs=("faketime",))
def clock_drifts(cluster: ClusterUnderTest) -> None:
    """a node runs with all its clocks an hour ahead and a fifth too fast"""
    node_id = cluster.random.choice(NODE_IDS)
    with cluster.strike("clock-drifts", node_id):
        cluster.kill(node_id)
        plain = cluster.layout.launch(node_id)
        preload = ":".join(filter(None, (str(FAKETIME), plain.environment.get("LD_PRELOAD"))))
        drifting = {"FAKETIME": "+1h x1.2", "FAKETIME_NO_CACHE": "1", "LD_PRELOAD": preload}
        cluster.start(node_id, Launch(plain.prefix, {**plain.environment, **drifting}))
        cluster.recover()
        cluster.hold(WRONG_FOR_S)
        cluster.kill(node_id)


@fault("memory-short", needs=("cgroup",))
def memory_short(cluster: ClusterUnderTest) -> None:
    """a node gets less memory than it needs, until the kernel kills it; then it gets enough again"""
    node_id = cluster.random.choice(NODE_IDS)
    needed = memory_bytes(cluster.layout, node_id)
    with cluster.strike("memory-short", node_id) as event, MemoryLimit(int(needed * _STARVED_SHARE)) as limit:
        cluster.kill(node_id)
        plain = cluster.layout.launch(node_id)
        cluster.start(node_id, Launch((*limit.prefix(), *plain.prefix), plain.environment))
        if not wait_for(lambda: not cluster.runs(node_id), _STARVED_FOR_S):
            cluster.kill(node_id)
        event.notes["killed_by_kernel"] = limit.kills()
        event.notes["reclaims"] = limit.failures()
    if not event.notes["killed_by_kernel"] and not event.notes["reclaims"]:
        raise AssertionError("memory-short: the limit was never reached")
