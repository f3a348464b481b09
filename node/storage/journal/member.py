"""What a node must remember about membership, in the journal beside term and vote: who the members are, whether it may
vote, since when, how often it started, and the newest life of each other node that it has seen.

A node whose disk was lost has forgotten its votes and acknowledgements, so it must not vote before it has caught up. A
disk that was put back from a copy has forgotten them too, but does not know it: the others do, because its life is
older than one they have seen, or, where the copy was made while the node ran, because the first process
after the life that they met found fewer syncs in its journal than they know to have returned. A torn write is none of
these: nobody hears of a sync before it has returned.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from zlib_ng.zlib_ng import crc32

BEGAN_KEPT = 16  # how many starts are remembered, each with the syncs that it found


class MemberRecordError(Exception):
    """The stored bytes are not what was written."""


@dataclass(frozen=True, slots=True, order=True)
class Life:
    """One run of a node's process; later ones are greater."""

    since: int  # position at which its present disk became a voter's; 0 = it was there from the beginning
    starts: int  # of the process on this disk


@dataclass(frozen=True, slots=True)
class Seen:
    life: Life
    incarnation: int  # random, of the process: tells a reconnection from another process in an equal life
    syncs: int = 0  # of its journal, in all lives of this disk: so many have returned
    began: tuple[tuple[int, int], ...] = ()  # as Member.began, of who introduces itself; not remembered


@dataclass(frozen=True, slots=True)
class Member:
    voter: bool = True
    life: Life = Life(0, 0)
    peers: Mapping[str, Seen] = field(default_factory=dict)
    began: tuple[tuple[int, int], ...] = ()  # starts, and syncs that the process found then; the last few, in order
    cluster: tuple[str, ...] = ()  # all members, itself included; they never change. () = not noted yet

    def started(self, syncs: int) -> Member:
        """The record after a start that found this many syncs in the journal."""
        life = Life(self.life.since, self.life.starts + 1)
        return replace(self, life=life, began=(*self.began, (life.starts, syncs))[-BEGAN_KEPT:])

    def promoted(self, position: int) -> Member:
        return replace(self, voter=True, life=Life(position, self.life.starts))

    def with_peer(self, peer: str, seen: Seen) -> Member:
        known = self.peers.get(peer)
        syncs = seen.syncs
        if known is not None and known.life.since == seen.life.since:
            syncs = max(syncs, known.syncs)
        return replace(self, peers={**self.peers, peer: replace(seen, syncs=syncs, began=())})

    def with_syncs(self, peer: str, life: Life, syncs: int) -> Member:
        """Of the life that was met last: a later one, of which others have told, found more when it began than it is
        compared with. Itself when that is nothing new."""
        known = self.peers.get(peer)
        if known is None or known.life != life or known.syncs >= syncs:
            return self
        return replace(self, peers={**self.peers, peer: replace(known, syncs=syncs)})

    def is_outdated(self, peer: str, seen: Seen) -> bool:
        """Whether the peer's data folder went back in time: this node has met a later life of it, or knows of more
        syncs than the following life found at its start. The following life counts, not only the present one, because a
        copied folder also counts up at each start."""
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
        raise MemberRecordError("the membership record does not fit its checksum")
    voter, since, starts, peers, *later = json.loads(text)  # older records lack the last two
    began, cluster = [*later, (), ()][:2]
    seen = {
        peer: Seen(Life(at, count), *rest) for peer, (at, count, *rest) in peers.items()
    }  # older records lack syncs
    return Member(bool(voter), Life(since, starts), seen, tuple((at, syncs) for at, syncs in began), tuple(cluster))
