"""The versions of the ledger's rules. Every replica must decide an entry alike, also while a cluster is being upgraded
and when its history is replayed years later. So a rule changes with the entry of the log that says so: a leader writes
it once all nodes run programs that know the new version (node/service/runners/rules.py). A node that meets a version
that it does not know stops.
"""

from __future__ import annotations

KIND = KEY = "rules"  # of the document whose body is the version in force; without one, it is FIRST
FIRST = 1
RETURNS_AND_NUMBERS = 2
"""What is given back no longer counts against limits, and may leave and reach a frozen account; the payee's share of a
charge counts; only its owner's acts wake an account; a handle can be taken off an account, and closing frees the phone
number; flags are changed one by one."""
RELATIONS = 3
"""An account's row keeps the history of its relations (relations.py) and the fraud check's doubts (doubts.py)."""
SAFEGUARDS = 4
"""The rules of release 0.3.0. Each payment has a tick of the ledger's time to itself (entry.timestamp_of).
Leaders give new API operations keyed IDs (node/service/business/operation_ids.py)."""
NEWEST = SAFEGUARDS


class UnknownRulesError(Exception):
    """The log asks for something that this program does not know, so this node would decide otherwise than others."""


def parse_version(body: bytes) -> int:
    """Raises UnknownRulesError."""
    if not body.isdigit() or not FIRST < int(body) <= NEWEST:
        raise UnknownRulesError(
            f"the cluster's rules are of version {body[:20].decode(errors='replace')!r}, this program knows those up "
            f"to {NEWEST}: install the release that the other nodes run"
        )
    return int(body)
