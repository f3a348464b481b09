"""Injects process faults: kills, suspensions and restarts."""

from __future__ import annotations

import time

from cluster.chaos.cluster_under_test import ClusterUnderTest, NotRecoveredError
from cluster.chaos.faults.kinds import fault
from cluster.harness.probes import metric_values, metrics_page, wait_for
from kibubu_shared.admin.layout import EDGE, FRAUD, NODE_IDS, PROMETHEUS
from kibubu_shared.admin.nodes.services import ClusterError, rolling_restart

DEAD_FOR_S = 0.5
STOPPED_FOR_S = 2.0
CALM_S = 10.0
_TIMED_WAIT_S = 8.0
BEHIND = 1_000_000  # transfers
CATCH_UP_WAIT_S = 600.0


@fault("calm", in_mix=False)
def calm(cluster: ClusterUnderTest) -> None:
    """no fault at all, as a control"""
    with cluster.strike("calm", "nobody"):
        cluster.hold(CALM_S)


@fault("rolling", in_mix=False)
def rolling(cluster: ClusterUnderTest) -> None:
    """every node is restarted, one after the other, the leader last: no client may notice"""
    for node_id in [*cluster.followers(), cluster.leader()]:
        with cluster.strike(f"rolling, {node_id}", node_id):
            try:
                rolling_restart(cluster.layout, cluster.caller, [node_id], cluster.say)
            except ClusterError as error:
                raise NotRecoveredError(str(error)) from error


@fault("leader-killed")
def leader_killed(cluster: ClusterUnderTest) -> None:
    """kill -9 of the leader"""
    _kill(cluster, "leader-killed", cluster.leader())


@fault("follower-killed")
def follower_killed(cluster: ClusterUnderTest) -> None:
    """kill -9 of a follower"""
    _kill(cluster, "follower-killed", cluster.any_follower())


def _kill(cluster: ClusterUnderTest, name: str, *nodes: str) -> None:
    with cluster.strike(name, "+".join(nodes)):
        cluster.kill(*nodes)
        cluster.hold(DEAD_FOR_S)


@fault("follower-behind", in_mix=False)
def follower_behind(cluster: ClusterUnderTest) -> None:
    """a follower is down for a million transfers; measures how long it takes to catch up under load"""
    follower = cluster.any_follower()
    with cluster.strike("follower-behind", follower) as event:
        cluster.kill(follower)
        cluster.preload.store(BEHIND)
        target = cluster.applied(cluster.leader())
        started_s = time.monotonic()
        cluster.start(follower)
        if not wait_for(lambda: cluster.applied(follower) >= target, CATCH_UP_WAIT_S):
            raise NotRecoveredError(f"{follower} has not caught up within {CATCH_UP_WAIT_S:g} s")
        event.notes["caught_up_s"] = time.monotonic() - started_s


@fault("two-killed")
def two_killed(cluster: ClusterUnderTest) -> None:
    """kill -9 of two nodes at once: no majority until they are back"""
    _kill(cluster, "two-killed", cluster.leader(), cluster.any_follower())


@fault("all-killed")
def all_killed(cluster: ClusterUnderTest) -> None:
    """kill -9 of all three nodes at once"""
    with cluster.strike("all-killed", "+".join(NODE_IDS)):
        cluster.kill(*cluster.random.sample(NODE_IDS, len(NODE_IDS)))


@fault("killed-in-checkpoint")
def killed_in_checkpoint(cluster: ClusterUnderTest) -> None:
    """kill -9 of all nodes as soon as one has finished a checkpoint: the others are in the middle of theirs"""
    leader = cluster.leader()
    with cluster.strike("killed-in-checkpoint", "+".join(NODE_IDS)):
        before = _durable_position(cluster, leader)
        wait_for(lambda: _durable_position(cluster, leader) > before, _TIMED_WAIT_S)
        cluster.kill(*NODE_IDS)


def _durable_position(cluster: ClusterUnderTest, node_id: str) -> float:
    page = metrics_page(cluster.layout, node_id, timeout_s=2)
    return max(metric_values(page, "kibubu_raft_durable_position"), default=0.0)


@fault("leader-stopped")
def leader_stopped(cluster: ClusterUnderTest) -> None:
    """SIGSTOP of the leader, SIGCONT seconds later: it resumes as a stale leader"""
    _stop(cluster, "leader-stopped", cluster.leader())


@fault("follower-stopped")
def follower_stopped(cluster: ClusterUnderTest) -> None:
    """SIGSTOP and SIGCONT of a follower"""
    _stop(cluster, "follower-stopped", cluster.any_follower())


def _stop(cluster: ClusterUnderTest, name: str, node_id: str) -> None:
    with cluster.strike(name, node_id), cluster.paused(node_id):
        cluster.hold(STOPPED_FOR_S)


@fault("flapping")
def flapping(cluster: ClusterUnderTest) -> None:
    """SIGSTOP and SIGCONT of the leader again and again, each time about an election's length"""
    leader = cluster.leader()
    with cluster.strike("flapping", leader):
        end_s = time.monotonic() + STOPPED_FOR_S
        while time.monotonic() < end_s:
            with cluster.paused(leader):
                cluster.hold(cluster.random.uniform(0.1, 0.6))

            cluster.hold(cluster.random.uniform(0.05, 0.3))


@fault("sidecar-killed")
def sidecar_killed(cluster: ClusterUnderTest) -> None:
    """the fraud sidecar dies and comes back"""
    _helper_killed(cluster, "sidecar-killed", FRAUD)


@fault("sidecar-stopped")
def sidecar_stopped(cluster: ClusterUnderTest) -> None:
    """the fraud sidecar hangs: no answer, no refusal"""
    _stop(cluster, "sidecar-stopped", FRAUD)


@fault("edge-killed")
def edge_killed(cluster: ClusterUnderTest) -> None:
    """the USSD edge dies and comes back"""
    _helper_killed(cluster, "edge-killed", EDGE)


@fault("edge-stopped")
def edge_stopped(cluster: ClusterUnderTest) -> None:
    """the USSD edge hangs"""
    _stop(cluster, "edge-stopped", EDGE)


@fault("prometheus-away", needs=("prometheus",))
def prometheus_away(cluster: ClusterUnderTest) -> None:
    """Prometheus is killed and started again"""
    _helper_killed(cluster, "prometheus-away", PROMETHEUS)


def _helper_killed(cluster: ClusterUnderTest, name: str, helper: str) -> None:
    with cluster.strike(name, helper):
        cluster.kill(helper)
        try:
            cluster.hold(STOPPED_FOR_S)
        finally:
            cluster.start(helper)
