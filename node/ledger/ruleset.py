"""Defines the versions of the ledger's rules.

Every replica must decide an entry identically, even during a rolling upgrade or a replay years later. New rules
therefore take effect at a log entry, which the leader writes once all nodes run a release that supports them. A node
that encounters an unknown version stops.
"""

from __future__ import annotations

KIND = KEY = "rules"  # the document whose body is the version in force; FIRST if it does not exist
FIRST = 1
RETURNS_AND_NUMBERS = 2
"""Rules version 2, which changes the following.

- Returned money no longer counts against limits, and may leave or reach a frozen account.
- The payee's share of a fee counts against limits.
- Only the owner's own actions reactivate a dormant account.
- A handle can be removed from an account, and closing an account releases its phone number.
- Flags can be changed individually.
"""
RELATIONS = 3
"""Rules version 3: an account's row keeps its relations (relations.py) and its fraud stops (fraud_stops.py)."""
SAFEGUARDS = 4
"""Rules version 4, of release 0.3.0.

Each payment gets its own tick of ledger time (see `entry.timestamp_of`). Leaders give new API operations keyed IDs (see
node/service/operations/stored.py). A wallet can have sub-accounts for savings and debt. Names can be
encrypted and erased (see encrypted_text.py).
"""
ATOMIC_GROUPS = 5
"""Rules version 5: an entry can have atomic groups (entry_commands.py), and one command can write many documents.

An account for savings or debt cannot have a KYC tier, and a sub-account cannot lose its owner. An overdraft draw has
its due time in its first leg, and needs no record. A wallet's freeze covers its savings (rules.py). A court
hold, like all `statuses.IMPOSED_CODES`, passes a freeze and is no activity of the account's owner.
"""
NEWEST = ATOMIC_GROUPS


class UnknownRulesError(Exception):
    """The log needs rules that this release does not support, so this node would diverge from the others."""


def parse_version(body: bytes) -> int:
    """Parse a rules document. Raise UnknownRulesError if this release does not support the version."""
    if not body.isdigit() or not FIRST < int(body) <= NEWEST:
        raise UnknownRulesError(
            f"the cluster uses rules version {body[:20].decode(errors='replace')!r}, but this release "
            f"supports versions up to {NEWEST}: install the release that the other nodes run"
        )
    return int(body)
