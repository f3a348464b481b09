"""Implements a container's readiness probe, `python -m cluster.host.ready`.

It exits with 0 once this host's node counts towards a majority, because only then is it safe to stop the next node. It
reads metrics, so it needs no certificate.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable

from cluster.host.bundle import installed
from cluster.host.releases import configuration_of, metrics_at
from cluster.host.services import NODE, ROOT
from kibubu_shared.admin.layout import LOOPBACK

CATCH_UP_S = 0.5  # A follower learns of a commit slightly later than the leader.
LEADS, VOTES = 'kibubu_raft_role{role="leader"}', "kibubu_raft_voter"
COMMITTED, APPLIED = "kibubu_raft_commit_position", "kibubu_raft_applied_position"


def why_not_ready(own: str, others: Iterable[str]) -> str:
    """Return why this node is not ready, or "" if it is. The arguments are the nodes' metrics addresses."""
    if not (values := _values(own)):
        return "the node does not answer"
    if not values[VOTES]:
        return "the node has no vote: it is catching up, or waits for `kibubu host begin`"
    leader = next((one for one in map(_values, (own, *others)) if one.get(LEADS)), None)
    if leader is None:
        return "no node leads"
    if values[APPLIED] < leader[COMMITTED]:
        time.sleep(CATCH_UP_S)
    behind = leader[COMMITTED] - _values(own).get(APPLIED, 0)
    return f"the node is behind by {behind:,.0f} of the log's entries" if behind > 0 else ""


def _values(address: str) -> dict[str, float]:
    page, _ = metrics_at(address) or ("", "")
    samples = (line.rpartition(" ") for line in page.splitlines())
    return {name: float(value) for name, _, value in samples if name in (LEADS, VOTES, COMMITTED, APPLIED)}


def main() -> str | None:
    manifest, config = installed(ROOT), configuration_of(NODE, ROOT)
    if manifest is None or not config:
        return "no node is installed here"
    host, _, port = config["listen"]["metrics"].rpartition(":")
    return why_not_ready(f"{LOOPBACK if host == '0.0.0.0' else host}:{port}", manifest.clocks.values()) or None


if __name__ == "__main__":
    sys.exit(main())
