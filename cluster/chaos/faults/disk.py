"""Injects disk faults: slow, failing, full and lost disks, and power cuts."""

from __future__ import annotations

import errno
import shutil
import time
from collections.abc import Sequence

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.faults.kinds import fault
from cluster.chaos.history import Event
from cluster.harness.probes import wait_for
from kibubu_shared.admin.layout import NODE_IDS
from kibubu_shared.admin.nodes.health import is_serving

SLOW_SYNC_US = 150_000
BAD_FOR_S = 3.0
HAND_OVER_WAIT_S = 10.0
JOIN_WAIT_S = 15.0
HANGS_FOR_S = 5.0
LYING_FOR_S = 3.0  # Shorter than the kernel's writeback delay.
COPY_AGES_S = 2.0
REFUSAL_WAIT_S = 60.0  # Mostly the node's start-up time.
SET_ASIDE = "set-aside"  # The subfolder to which a node moves damaged files.
_EXIT_WAIT_S, _EXIT_POLL_S = 10.0, 0.001


@fault("slow-disk-leader", needs=("shim",))
def slow_disk_leader(cluster: ClusterUnderTest) -> None:
    """every sync of the leader takes 150 ms longer; it should transfer its leadership"""
    _slow_disk(cluster, "slow-disk-leader", cluster.leader(), hands_over=True)


@fault("slow-disk-follower", needs=("shim",))
def slow_disk_follower(cluster: ClusterUnderTest) -> None:
    """every sync of a follower takes 150 ms longer"""
    _slow_disk(cluster, "slow-disk-follower", cluster.any_follower())


def _slow_disk(cluster: ClusterUnderTest, name: str, node_id: str, *, hands_over: bool = False) -> None:
    shim = cluster.shims[node_id]
    with cluster.strike(name, node_id) as event:
        before = shim.control.delayed
        shim.control.sync_delay_us = SLOW_SYNC_US
        started_s = time.monotonic()
        try:
            if hands_over:
                wait_for(lambda: cluster.leader() != node_id, HAND_OVER_WAIT_S)
                event.notes["handed_over_s"] = time.monotonic() - started_s
            cluster.hold(max(BAD_FOR_S - (time.monotonic() - started_s), 0.0))
        finally:
            shim.heal()
        event.notes["slow_syncs"] = shim.control.delayed - before
    _must_have_fired(event, "slow_syncs")


@fault("disk-hangs", needs=("shim",))
def disk_hangs(cluster: ClusterUnderTest) -> None:
    """a sync of the leader takes five seconds; another node must lead, and this one must report that it is not
    serving
    """
    leader = cluster.leader()
    shim, address = cluster.shims[leader], cluster.layout.api_address(leader)
    with cluster.strike("disk-hangs", leader) as event:
        before, started_s = shim.control.delayed, time.monotonic()
        shim.control.sync_delay_us = int(HANGS_FOR_S * 1e6)
        try:
            wait_for(lambda: shim.control.delayed > before, _EXIT_WAIT_S)
        finally:
            shim.heal()  # Syncs that have already begun stay blocked.
        event.notes["slow_syncs"] = shim.control.delayed - before
        if not wait_for(lambda: not is_serving(cluster.caller, address), HANGS_FOR_S - 1.0):
            raise AssertionError(f"{leader} reports that it is serving although its disk hangs")
        event.notes["not_serving_after_s"] = time.monotonic() - started_s
        cluster.hold(max(HANGS_FOR_S - (time.monotonic() - started_s), 0.0))
    _must_have_fired(event, "slow_syncs")


@fault("sync-fails", needs=("shim",))
def sync_fails(cluster: ClusterUnderTest) -> None:
    """a sync of the leader fails with EIO: it must stop at once and acknowledge nothing more"""
    _disk_fails(cluster, "sync-fails", cluster.leader(), sync_errno=errno.EIO)


@fault("sync-fails-strace", needs=("strace",))
def sync_fails_strace(cluster: ClusterUnderTest) -> None:
    """a sync of the leader fails with EIO, injected by strace instead of the shim"""
    leader = cluster.leader()
    with cluster.strike("sync-fails-strace", leader), cluster.traced(leader, "fdatasync:error=EIO"):
        if not wait_for(lambda: not cluster.runs(leader), _EXIT_WAIT_S):
            raise AssertionError(f"{leader} keeps running although its disk fails")


@fault("write-fails", needs=("shim",))
def write_fails(cluster: ClusterUnderTest) -> None:
    """a write of a follower fails with EIO"""
    _disk_fails(cluster, "write-fails", cluster.any_follower(), write_errno=errno.EIO)


@fault("no-space", needs=("shim",))
def no_space(cluster: ClusterUnderTest) -> None:
    """a write of the leader fails with ENOSPC"""
    _disk_fails(cluster, "no-space", cluster.leader(), write_errno=errno.ENOSPC)


def _disk_fails(
    cluster: ClusterUnderTest, name: str, node_id: str, *, sync_errno: int = 0, write_errno: int = 0
) -> None:
    shim = cluster.shims[node_id]
    with cluster.strike(name, node_id) as event:
        before = shim.control.failed
        well_s = struck_s = time.monotonic()
        shim.control.sync_errno, shim.control.write_errno = sync_errno, write_errno
        try:
            while cluster.runs(node_id):
                if shim.control.failed == before:
                    well_s = time.monotonic()
                if time.monotonic() - struck_s > _EXIT_WAIT_S:
                    raise AssertionError(f"{node_id} keeps running although its disk fails")
                time.sleep(_EXIT_POLL_S)
            event.notes["ended_after_ms"] = 1_000 * (time.monotonic() - well_s)
        finally:
            shim.heal()
        event.notes["failed_calls"] = shim.control.failed - before
    _must_have_fired(event, "failed_calls")


@fault("disk-full", needs=("volumes",))
def disk_full(cluster: ClusterUnderTest) -> None:
    """the leader's disk is full for a while, and then space is freed"""
    leader = cluster.leader()
    volume = cluster.volumes[leader]
    with cluster.strike("disk-full", leader) as event:
        event.notes["filled_bytes"] = volume.fill()
        try:
            cluster.hold(BAD_FOR_S)
        finally:
            volume.make_room()
    _must_have_fired(event, "filled_bytes")


@fault("disk-lost")
def disk_lost(cluster: ClusterUnderTest) -> None:
    """a follower's disk is lost: it comes back empty, catches up from the others, and only then votes again"""
    follower = cluster.any_follower()
    with cluster.strike("disk-lost", follower) as event:
        started_s = cluster.restart_empty(follower)
        cluster.wait_joined(follower)
        event.notes["joined_s"] = time.monotonic() - started_s


@fault("copy-put-back")
def copy_put_back(cluster: ClusterUnderTest) -> None:
    """a follower is restarted from an outdated copy of its disk; it must refuse to run"""
    follower = cluster.any_follower()
    with cluster.strike("copy-put-back", follower) as event:
        folder, copy = cluster.layout.data_dir(follower), cluster.layout.home / "copies" / follower
        with cluster.paused(follower):  # This makes the copy consistent, like a volume snapshot.
            shutil.copytree(folder, copy, ignore=shutil.ignore_patterns(SET_ASIDE))

        cluster.hold(COPY_AGES_S)
        cluster.kill(follower)
        cluster.empty_disk(follower)
        shutil.copytree(copy, folder, dirs_exist_ok=True)
        shutil.rmtree(copy)
        started_s = time.monotonic()
        cluster.start(follower)
        if not wait_for(lambda: not cluster.runs(follower), REFUSAL_WAIT_S):
            raise AssertionError(f"{follower} keeps running with an older copy of its disk")
        event.notes["refused_s"] = time.monotonic() - started_s
        cluster.restart_empty(follower)
        cluster.wait_joined(follower)


@fault("killed-while-joining")
def killed_while_joining(cluster: ClusterUnderTest) -> None:
    """a node with an empty disk is killed in the middle of catching up, and the leader that sends to it as well"""
    leader, follower = cluster.leader(), cluster.any_follower()
    with cluster.strike("killed-while-joining", f"{follower}+{leader}"):
        cluster.restart_empty(follower)
        wait_for(lambda: cluster.role(follower) == "joining", JOIN_WAIT_S)
        cluster.kill(follower)
        cluster.start(follower)
        wait_for(lambda: cluster.role(follower) == "joining", JOIN_WAIT_S)
        cluster.kill(leader)
        cluster.start(leader)
        cluster.wait_joined(follower)


@fault("power-cut-leader", needs=("volumes",))
def power_cut_leader(cluster: ClusterUnderTest) -> None:
    """the leader loses its power: what it had not synced is gone"""
    _power_cut(cluster, "power-cut-leader", [cluster.leader()])


@fault("power-cut-follower", needs=("volumes",))
def power_cut_follower(cluster: ClusterUnderTest) -> None:
    """a follower loses its power"""
    _power_cut(cluster, "power-cut-follower", [cluster.any_follower()])


@fault("power-cut-all", needs=("volumes",))
def power_cut_all(cluster: ClusterUnderTest) -> None:
    """the whole cluster loses its power at once"""
    _power_cut(cluster, "power-cut-all", list(NODE_IDS))


@fault("power-cut-joining", needs=("volumes",))
def power_cut_joining(cluster: ClusterUnderTest) -> None:
    """a node with an empty disk loses its power in the middle of catching up"""
    follower = cluster.any_follower()
    with cluster.strike("power-cut-joining", follower):
        cluster.restart_empty(follower)
        wait_for(lambda: cluster.role(follower) == "joining", JOIN_WAIT_S)
        _lose_power(cluster, [follower])
        cluster.start(follower)
        cluster.wait_joined(follower)


def _power_cut(cluster: ClusterUnderTest, name: str, nodes: Sequence[str]) -> None:
    with cluster.strike(name, "+".join(nodes)):
        _lose_power(cluster, nodes)


def _lose_power(cluster: ClusterUnderTest, nodes: Sequence[str]) -> None:
    for node_id in nodes:
        cluster.volumes[node_id].cut_power()
    cluster.kill(*nodes)
    for node_id in nodes:
        cluster.volumes[node_id].restore_power()


@fault("lying-disks", needs=("shim", "volumes"), is_canary=True)
def lying_disks(cluster: ClusterUnderTest) -> None:
    """all disks confirm syncs that they do not make, and then the whole cluster loses its power"""
    for shim in cluster.shims.values():
        shim.control.lies = 1
    try:
        cluster.hold(LYING_FOR_S)
        _power_cut(cluster, "lying-disks", list(NODE_IDS))
    finally:
        for shim in cluster.shims.values():
            shim.heal()


def _must_have_fired(event: Event, note: str) -> None:
    if not event.notes[note]:
        raise AssertionError(f"{event.fault}: the fault did not fire")
