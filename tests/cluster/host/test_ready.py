import pytest

from cluster.host import ready
from tests.cluster.phone import wait_for


def page(position, *, leads=0, votes=1):
    values = {ready.LEADS: leads, ready.VOTES: votes, ready.COMMITTED: position, ready.APPLIED: position}
    return "".join(f"{name} {value:e}\n" for name, value in values.items()), ""


@pytest.mark.parametrize(
    ("own", "other", "reason"),
    [
        (page(9), page(9, leads=1), ""),
        (page(9, leads=1), page(3), ""),
        (page(8), page(9, leads=1), "the node is behind by 1 of the log's entries"),
        (page(9, votes=0), page(9, leads=1), "the node has no vote"),
        (page(9), page(9), "no node leads"),
        (None, page(9, leads=1), "the node does not answer"),
    ],
)
def test_a_node_is_ready_when_it_votes_and_has_what_the_leader_committed(monkeypatch, own, other, reason):
    monkeypatch.setattr(ready, "metrics_at", {"own": own, "other": other}.get)
    monkeypatch.setattr(ready, "CATCH_UP_S", 0)
    assert ready.why_not_ready("own", ["silent", "other"]).partition(":")[0] == reason


@pytest.mark.cluster
def test_real_nodes_are_ready(cluster, operator):
    addresses = [cluster.metrics_address(node_id) for node_id in cluster.node_ids]
    wait_for(lambda: not any(ready.why_not_ready(own, addresses) for own in addresses))
