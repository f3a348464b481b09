"""Defines the membership record, which the journal stores beside the term and vote.

It holds the cluster's members, whether and since when this node may vote, how often it has started, and the newest
`ProcessRun` (process run) that it has seen of each peer.

A node that lost its disk has forgotten its votes and acknowledgements, so it must not vote until it has caught up. A
node whose disk was restored from a copy has forgotten them too, but cannot detect that. Its peers can, because its
`ProcessRun` is older than one that they have seen. If the copy was made while the node ran, they detect it because the
next process found fewer syncs in its journal than they know were completed. A torn write causes neither, because no
sync is reported before it has completed.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from zlib_ng.zlib_ng import crc32

BEGAN_KEPT = 16  # how many starts are kept, each with the sync count that it found


class MemberRecordError(Exception):
    """The stored membership record is corrupt."""


@dataclass(frozen=True, slots=True, order=True)
class ProcessRun:
    """One run of a node's process. Later runs compare greater."""

    since: int  # the log position at which its current disk became a voter's; 0 for an original member
    starts: int  # how often the process has started on this disk


@dataclass(frozen=True, slots=True)
class PeerRun:
    life: ProcessRun
    incarnation: int  # a random ID of the process, which distinguishes a reconnection from a copy with an equal run
    syncs: int = 0  # the syncs that its journal has completed, over all runs on this disk
    began: tuple[tuple[int, int], ...] = ()  # the connecting peer's `Member.began`; not stored


@dataclass(frozen=True, slots=True)
class Member:
    voter: bool = True
    life: ProcessRun = ProcessRun(0, 0)
    peers: Mapping[str, PeerRun] = field(default_factory=dict)
    began: tuple[tuple[int, int], ...] = ()  # (start number, syncs found then) for the last few starts, in order
    cluster: tuple[str, ...] = ()  # all members including this node, which never change; () until recorded

    def started(self, syncs: int) -> Member:
        """Return the record after a start that found this many syncs in the journal."""
        life = ProcessRun(self.life.since, self.life.starts + 1)
        return replace(self, life=life, began=(*self.began, (life.starts, syncs))[-BEGAN_KEPT:])

    def promoted(self, position: int) -> Member:
        return replace(self, voter=True, life=ProcessRun(position, self.life.starts))

    def with_peer(self, peer: str, seen: PeerRun) -> Member:
        known = self.peers.get(peer)
        syncs = seen.syncs
        if known is not None and known.life.since == seen.life.since:
            syncs = max(syncs, known.syncs)
        return replace(self, peers={**self.peers, peer: replace(seen, syncs=syncs, began=())})

    def with_syncs(self, peer: str, life: ProcessRun, syncs: int) -> Member:
        """Return the record with a peer's higher sync count, or unchanged if the count is not new.

        Only a count for the `ProcessRun` that this node last saw is accepted. A count of a later one, reported by other
        nodes, would exceed what that run found at its start, and the peer would wrongly look outdated.
        """
        known = self.peers.get(peer)
        if known is None or known.life != life or known.syncs >= syncs:
            return self
        return replace(self, peers={**self.peers, peer: replace(known, syncs=syncs)})

    def is_outdated(self, peer: str, seen: PeerRun) -> bool:
        """Return whether a peer's data folder has gone back in time.

        It has if this node has seen a later `ProcessRun` of it, or knows of more syncs than the next `ProcessRun` found
        at its start. The next run is checked, and not only the current one, because a copied folder also counts up at
        each start.
        """
        known = self.peers.get(peer)
        if known is None:
            return False
        if seen.life <= known.life:
            return seen.life < known.life or seen.incarnation != known.incarnation
        found = [syncs for starts, syncs in seen.began if starts > known.life.starts]
        is_same_disk = seen.life.since == known.life.since and seen.incarnation != known.incarnation
        return is_same_disk and bool(found) and found[0] < known.syncs


def encode_member(member: Member) -> bytes:
    peers = {peer: [s.life.since, s.life.starts, s.incarnation, s.syncs] for peer, s in sorted(member.peers.items())}
    text = json.dumps(
        [member.voter, member.life.since, member.life.starts, peers, member.began, member.cluster]
    ).encode()
    return crc32(text).to_bytes(4, "little") + text


def decode_member(value: bytes) -> Member:
    text = value[4:]
    if crc32(text).to_bytes(4, "little") != value[:4]:
        raise MemberRecordError("the membership record does not match its checksum")
    voter, since, starts, peers, *later = json.loads(text)  # older records lack the last two
    began, cluster = [*later, (), ()][:2]
    seen = {
        peer: PeerRun(ProcessRun(at, count), *rest) for peer, (at, count, *rest) in peers.items()
    }  # older records lack syncs
    return Member(
        bool(voter), ProcessRun(since, starts), seen, tuple((at, syncs) for at, syncs in began), tuple(cluster)
    )
