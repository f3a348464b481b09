"""Nodes remember how far each other's journals have come, so that they recognise an older copy of a data folder.

Each node broadcasts how many syncs of its journal have returned, and the counts that it knows of the others. A count is
sent only after its sync has returned, so no crash can take it back. Receivers store it with their next sync.
"""

from __future__ import annotations

from node.consensus.contract import Clock
from node.consensus.messages import Send, Syncs
from node.consensus.seams import ConsensusConfig, RaftLog
from node.storage.journal.member import Life, Seen


class SyncCounts:
    def __init__(self, config: ConsensusConfig, log: RaftLog, clock: Clock, send: Send) -> None:
        self._config, self._log, self._clock, self._send = config, log, clock, send
        self._peers = tuple(config.other_peers())
        self._broadcast_at = 0.0
        self._sent: tuple[tuple[str, int, int, int], ...] = ()

    def connected(self) -> None:
        """The peer may have missed the last broadcast."""
        self._sent = ()

    def record_life(self, peer: str, seen: Seen) -> None:
        member = self._log.member
        if not member.is_outdated(peer, seen) and (updated := member.with_peer(peer, seen)) != member:
            self._log.set_member(updated)

    def broadcast_if_due(self, term: int) -> None:
        """At most once in a heartbeat, and only if a count has changed."""
        now = self._clock.monotonic()
        if now < self._broadcast_at or (counts := self._counts()) == self._sent:
            return
        self._broadcast_at, self._sent = now + self._config.heartbeat_s, counts
        for peer in self._peers:
            self._send(peer, Syncs(term, counts))

    def on_syncs(self, message: Syncs) -> None:
        member = self._log.member
        for node, since, starts, syncs in message.counts:
            member = member.with_syncs(node, Life(since, starts), syncs)
        if member is not self._log.member:
            self._log.remember(member)

    def _counts(self) -> tuple[tuple[str, int, int, int], ...]:
        member = self._log.member
        counts = [(peer, seen.life.since, seen.life.starts, seen.syncs) for peer, seen in member.peers.items()]
        counts.sort()
        if member.voter:  # a disk that is still joining has no life of its own yet
            counts.append((self._config.node_id, member.life.since, member.life.starts, self._log.syncs))
        return tuple(counts)
