"""Injects wrong clocks and memory shortage."""

from __future__ import annotations

from pathlib import Path

from cluster.chaos.cluster_under_test import ClusterUnderTest, wait_for
from cluster.chaos.faults.kinds import fault
from cluster.chaos.memory import MemoryLimit
from kibubu_shared.admin.layout import NODE_IDS, Launch

_HOUR_NS = 3_600 * 1_000_000_000
WRONG_FOR_S = 3.0
FAKETIME = Path("/usr/lib") / "x86_64-linux-gnu" / "faketime" / "libfaketimeMT.so.1"
_STARVED_SHARE = 0.7  # A share of the node's normal memory use.
_STARVED_FOR_S = 20.0


@fault("clock-jumps-leader", needs=("shim",))
def clock_jumps_leader(cluster: ClusterUnderTest) -> None:
    """the leader's wall clock is two hours behind, then an hour ahead, then right again"""
    _clock_jumps(cluster, "clock-jumps-leader", (cluster.leader(),), (-2 * _HOUR_NS, _HOUR_NS))


@fault("clocks-disagree", needs=("shim",))
def clocks_disagree(cluster: ClusterUnderTest) -> None:
    """every node's wall clock is wrong by another amount, and the leader dies meanwhile"""
    leader = cluster.leader()
    with cluster.strike("clocks-disagree", "+".join(NODE_IDS)) as event:
        for node_id in NODE_IDS:
            cluster.shims[node_id].control.clock_offset_ns = cluster.random.randrange(-_HOUR_NS, _HOUR_NS)
        try:
            cluster.hold(1.0)
            cluster.kill(leader)
            cluster.hold(1.0)
            cluster.start(leader)
            cluster.hold(WRONG_FOR_S - 2.0)
        finally:
            event.notes["wrong_clock_reads"] = sum(shim.control.clock_reads for shim in cluster.shims.values())
            for shim in cluster.shims.values():
                shim.heal()


def _clock_jumps(cluster: ClusterUnderTest, name: str, nodes: tuple[str, ...], offsets_ns: tuple[int, ...]) -> None:
    with cluster.strike(name, "+".join(nodes)) as event:
        try:
            for offset_ns in offsets_ns:
                for node_id in nodes:
                    cluster.shims[node_id].control.clock_offset_ns = offset_ns
                cluster.hold(WRONG_FOR_S / len(offsets_ns))
        finally:
            event.notes["wrong_clock_reads"] = sum(cluster.shims[n].control.clock_reads for n in nodes)
            for node_id in nodes:
                cluster.shims[node_id].heal()
    if not event.notes["wrong_clock_reads"]:
        raise AssertionError(f"{name}: no process read the wrong clock")


@fault("clock-drifts", needs=("faketime",))
def clock_drifts(cluster: ClusterUnderTest) -> None:
    """a node runs with all its clocks an hour ahead and a fifth too fast"""
    node_id = cluster.random.choice(NODE_IDS)
    with cluster.strike("clock-drifts", node_id):
        cluster.kill(node_id)
        _start_with(cluster, node_id, environment={"FAKETIME": "+1h x1.2", "FAKETIME_NO_CACHE": "1"}, preload=FAKETIME)
        cluster.recover()
        cluster.hold(WRONG_FOR_S)
        cluster.kill(node_id)


@fault("memory-short", needs=("cgroup",))
def memory_short(cluster: ClusterUnderTest) -> None:
    """a node gets less memory than it needs, until the kernel kills it; then it gets enough again"""
    node_id = cluster.random.choice(NODE_IDS)
    needed = cluster.memory_bytes(node_id)
    with cluster.strike("memory-short", node_id) as event, MemoryLimit(int(needed * _STARVED_SHARE)) as limit:
        cluster.kill(node_id)
        _start_with(cluster, node_id, prefix=limit.prefix())
        if not wait_for(lambda: not cluster.runs(node_id), _STARVED_FOR_S):
            cluster.kill(node_id)
        event.notes["killed_by_kernel"] = limit.kills()
        event.notes["reclaims"] = limit.failures()
    if not event.notes["killed_by_kernel"] and not event.notes["reclaims"]:
        raise AssertionError("memory-short: the limit was never reached")


def _start_with(
    cluster: ClusterUnderTest,
    node_id: str,
    *,
    environment: dict[str, str] | None = None,
    prefix: tuple[str, ...] = (),
    preload: Path | None = None,
) -> None:
    """Start a node with special settings, for this start only."""
    plain = cluster.layout.launch(node_id)
    changed = dict(plain.environment) | (environment or {})
    if preload is not None:
        changed["LD_PRELOAD"] = ":".join(filter(None, (str(preload), changed.get("LD_PRELOAD", ""))))
    cluster.start(node_id, Launch(prefix=(*prefix, *plain.prefix), environment=changed))
