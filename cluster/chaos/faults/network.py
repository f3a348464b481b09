"""Injects network faults: full, partial and one-way partitions, and lossy or slow links.

A node that has lost its majority is probed. It must acknowledge nothing, and must soon refuse definitely.
"""

from __future__ import annotations

import time
from collections.abc import Iterable

import numpy as np
from kibubu.ledger.v1 import ledger_pb2

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.faults.kinds import fault
from cluster.chaos.history import Event
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client.errors import KibubuError, NotAppliedError
from kibubu_shared.admin.calls import method_for
from kibubu_shared.admin.layout import NODE_IDS
from kibubu_shared.admin.vocabulary import CODE_CHAOS, LEDGER_KES

_FIRST_S = 2.0  # By then the node must have noticed.
_CALL_TIMEOUT_S = 5.0
CUT_FOR_S = 3.5
BAD_FOR_S = 4.0
Link = tuple[str, str]  # The sender and the receiver.
LINKS = tuple((one, other) for one in NODE_IDS for other in NODE_IDS if one != other)


class MinorityAnsweredError(AssertionError):
    """A node without a majority acknowledged a transfer."""


def probe_minority(cluster: ClusterUnderTest, node_id: str, event: Event) -> None:
    """Send a transfer to an isolated node, and record how long its definite refusal takes."""
    cluster.hold(_FIRST_S)
    account = np.ones(1, np.uint64)
    form = template(1, amount_minor=1, ledger=LEDGER_KES, code=CODE_CHAOS)
    batch = fresh_batch(form, IdSource(), account, account + 1)
    request = ledger_pb2.CreateTransfersPackedRequest(transfers=batch.tobytes())
    started_s = time.monotonic()
    try:
        cluster.caller.one(cluster.layout.api_address(node_id), method_for(request), request, timeout_s=_CALL_TIMEOUT_S)
    except NotAppliedError:
        event.notes["minority_refuses_s"] = time.monotonic() - started_s
    except KibubuError as error:
        raise AssertionError(f"{node_id}, cut off, gives no definite answer: {error}") from error
    else:
        raise MinorityAnsweredError(f"{node_id} acknowledged a transfer although it was cut off from both others")


def _cut(
    cluster: ClusterUnderTest,
    name: str,
    target: str,
    links: Iterable[Link],
    *,
    probes: bool = False,
    percent: int = 100,
) -> None:
    """Drop this percentage of the packets on the links for a while. With `probes`, the target is probed meanwhile.

    Fails if no packet was dropped, as that would prove nothing.
    """
    network = cluster.network
    with cluster.strike(name, target) as event:
        try:
            for sender, receiver in links:
                network.drop(sender, receiver, percent=percent)
            end_s = time.monotonic() + (CUT_FOR_S if percent == 100 else BAD_FOR_S)
            if probes:
                probe_minority(cluster, target, event)
            cluster.hold(max(end_s - time.monotonic(), 0))
            event.notes["packets_dropped"] = network.dropped()
        finally:
            network.heal()
    if not event.notes["packets_dropped"]:
        raise AssertionError(f"{name}: no packet was dropped")


@fault("leader-isolated", needs=("network",))
def leader_isolated(cluster: ClusterUnderTest) -> None:
    """the leader is cut off from both followers; its answers to clients are probed meanwhile"""
    leader = cluster.leader()
    _cut(cluster, "leader-isolated", leader, [link for link in LINKS if leader in link], probes=True)


@fault("follower-isolated", needs=("network",))
def follower_isolated(cluster: ClusterUnderTest) -> None:
    """a follower is cut off from both others, and comes back"""
    follower = cluster.any_follower()
    _cut(cluster, "follower-isolated", follower, [link for link in LINKS if follower in link])


@fault("all-isolated", needs=("network",))
def all_isolated(cluster: ClusterUnderTest) -> None:
    """every node is cut off from the others, so there is no majority"""
    _cut(cluster, "all-isolated", "+".join(NODE_IDS), LINKS)


@fault("bridge", needs=("network",))
def bridge(cluster: ClusterUnderTest) -> None:
    """the leader and one follower are cut off from each other; the third node reaches both"""
    leader, follower = cluster.leader(), cluster.any_follower()
    _cut(cluster, "bridge", f"{leader}|{follower}", [(leader, follower), (follower, leader)])


@fault("leader-deaf", needs=("network",))
def leader_deaf(cluster: ClusterUnderTest) -> None:
    """one way: the leader can send but receives nothing"""
    leader = cluster.leader()
    _cut(cluster, "leader-deaf", leader, [link for link in LINKS if link[1] == leader], probes=True)


@fault("leader-mute", needs=("network",))
def leader_mute(cluster: ClusterUnderTest) -> None:
    """one way: the leader receives but cannot send"""
    leader = cluster.leader()
    _cut(cluster, "leader-mute", leader, [link for link in LINKS if link[0] == leader], probes=True)


@fault("follower-deaf", needs=("network",))
def follower_deaf(cluster: ClusterUnderTest) -> None:
    """one way: a follower receives nothing, but its vote requests arrive"""
    follower = cluster.any_follower()
    _cut(cluster, "follower-deaf", follower, [link for link in LINKS if link[1] == follower])


@fault("packets-lost", needs=("network",))
def packets_lost(cluster: ClusterUnderTest) -> None:
    """a fifth of all packets between nodes gets lost"""
    _cut(cluster, "packets-lost", "all links", LINKS, percent=20)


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
        network.set_links({f"{sender}>{receiver}": rule for sender, receiver in LINKS})
        try:
            cluster.hold(BAD_FOR_S)
        finally:
            network.set_links({})
