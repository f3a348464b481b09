"""Injects network faults: full, partial and one-way partitions, and lossy or slow links.

A node that has lost its majority is probed. It must acknowledge nothing, and must soon refuse definitely.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.faults.kinds import fault
from cluster.chaos.history import Event
from cluster.chaos.network import Network, every_link
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client.errors import KibubuError, NotAppliedError
from kibubu_shared.admin.layout import NODE_IDS
from kibubu_shared.admin.vocabulary import CODE_CHAOS, LEDGER_KES

_FIRST_S = 2.0  # By then the node must have noticed.
_CALL_TIMEOUT_S = 5.0


class MinorityAnsweredError(AssertionError):
    """A node without a majority acknowledged a transfer."""


def probe_minority(cluster: ClusterUnderTest, node_id: str, event: Event) -> None:
    """Send a transfer to an isolated node, and record how long its definite refusal takes."""
    cluster.hold(_FIRST_S)
    account = np.ones(1, np.uint64)
    form = template(1, amount_minor=1, ledger=LEDGER_KES, code=CODE_CHAOS)
    batch = fresh_batch(form, IdSource(), account, account + 1)
    started_s = time.monotonic()
    try:
        cluster.caller.one(
            cluster.layout.api_address(node_id),
            lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfersPacked,
            ledger_pb2.CreateTransfersPackedRequest(transfers=batch.tobytes()),
            timeout_s=_CALL_TIMEOUT_S,
        )
    except NotAppliedError:
        event.notes["minority_refuses_s"] = time.monotonic() - started_s
    except KibubuError as error:
        raise AssertionError(f"{node_id}, cut off, gives no definite answer: {error}") from error
    else:
        raise MinorityAnsweredError(f"{node_id} acknowledged a transfer although it was cut off from both others")


CUT_FOR_S = 3.5
BAD_FOR_S = 4.0


@contextmanager
def _cut(cluster: ClusterUnderTest, name: str, target: str) -> Iterator[tuple[Network, Event]]:
    """Record a network fault and heal it after the block.

    Fails if no packet was dropped, as that would prove nothing.
    """
    network = cluster.network
    with cluster.strike(name, target) as event:
        try:
            yield network, event
            event.notes["packets_dropped"] = network.dropped()
        finally:
            network.heal()
    if not event.notes["packets_dropped"]:
        raise AssertionError(f"{name}: no packet was dropped")


@fault("leader-isolated", needs=("network",))
def leader_isolated(cluster: ClusterUnderTest) -> None:
    """the leader is cut off from both followers; its answers to clients are probed meanwhile"""
    leader = cluster.leader()
    with _cut(cluster, "leader-isolated", leader) as (network, event):
        network.isolate(leader)
        _probe_while_cut(cluster, leader, event)


def _probe_while_cut(cluster: ClusterUnderTest, leader: str, event: Event) -> None:
    started_s = time.monotonic()
    probe_minority(cluster, leader, event)
    cluster.hold(max(CUT_FOR_S - (time.monotonic() - started_s), 0))


@fault("follower-isolated", needs=("network",))
def follower_isolated(cluster: ClusterUnderTest) -> None:
    """a follower is cut off from both others, and comes back"""
    follower = cluster.any_follower()
    with _cut(cluster, "follower-isolated", follower) as (network, _):
        network.isolate(follower)
        cluster.hold(CUT_FOR_S)


@fault("all-isolated", needs=("network",))
def all_isolated(cluster: ClusterUnderTest) -> None:
    """every node is cut off from the others, so there is no majority"""
    with _cut(cluster, "all-isolated", "+".join(NODE_IDS)) as (network, _):
        for one, other in (("n1", "n2"), ("n1", "n3"), ("n2", "n3")):
            network.cut(one, other)
        cluster.hold(CUT_FOR_S)


@fault("bridge", needs=("network",))
def bridge(cluster: ClusterUnderTest) -> None:
    """the leader and one follower are cut off from each other; the third node reaches both"""
    leader, follower = cluster.leader(), cluster.any_follower()
    with _cut(cluster, "bridge", f"{leader}|{follower}") as (network, _):
        network.cut(leader, follower)
        cluster.hold(CUT_FOR_S)


@fault("leader-deaf", needs=("network",))
def leader_deaf(cluster: ClusterUnderTest) -> None:
    """one way: the leader can send but receives nothing"""
    leader = cluster.leader()
    with _cut(cluster, "leader-deaf", leader) as (network, event):
        for other in NODE_IDS:
            if other != leader:
                network.drop(other, leader)
        _probe_while_cut(cluster, leader, event)


@fault("leader-mute", needs=("network",))
def leader_mute(cluster: ClusterUnderTest) -> None:
    """one way: the leader receives but cannot send"""
    leader = cluster.leader()
    with _cut(cluster, "leader-mute", leader) as (network, event):
        for other in NODE_IDS:
            if other != leader:
                network.drop(leader, other)
        _probe_while_cut(cluster, leader, event)


@fault("follower-deaf", needs=("network",))
def follower_deaf(cluster: ClusterUnderTest) -> None:
    """one way: a follower receives nothing, but its vote requests arrive"""
    follower = cluster.any_follower()
    with _cut(cluster, "follower-deaf", follower) as (network, _):
        for other in NODE_IDS:
            if other != follower:
                network.drop(other, follower)
        cluster.hold(CUT_FOR_S)


@fault("packets-lost", needs=("network",))
def packets_lost(cluster: ClusterUnderTest) -> None:
    """a fifth of all packets between nodes gets lost"""
    with _cut(cluster, "packets-lost", "all links") as (network, _):
        for one in NODE_IDS:
            for other in NODE_IDS:
                if one != other:
                    network.drop(one, other, percent=20)
        cluster.hold(BAD_FOR_S)


@fault("slow-network", needs=("network", "hub"))
def slow_network(cluster: ClusterUnderTest) -> None:
    """40 ms each way between nodes, give or take 10"""
    _bad_links(cluster, "slow-network", {"delay_ms": 40, "jitter_ms": 10})


@fault("ragged-network", needs=("network", "hub"))
def ragged_network(cluster: ClusterUnderTest) -> None:
    """frames between nodes are lost (3 %), doubled (3 %), delayed and reordered (10 %)"""
    rule = {"delay_ms": 2, "jitter_ms": 1, "loss": 0.03, "duplicate": 0.03, "reorder": 0.1}
    _bad_links(cluster, "ragged-network", rule)


def _bad_links(cluster: ClusterUnderTest, name: str, rule: dict[str, float]) -> None:
    network = cluster.network
    with cluster.strike(name, "all links"):
        network.set_links(every_link(NODE_IDS, rule))
        try:
            cluster.hold(BAD_FOR_S)
        finally:
            network.set_links({})
