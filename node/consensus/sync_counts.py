"""Exchanges each node's count of journal syncs, so that nodes can recognise an old copy of a peer's data folder.

Each node broadcasts its own count and the counts that it knows of the others. A count is sent only after its sync has
completed, so no crash can undo it. Receivers store it with their next sync.
"""

from __future__ import annotations

from node.consensus.contract import Clock
from node.consensus.interfaces import ConsensusConfig, RaftLog
from node.consensus.messages import Send, Syncs
from node.storage.journal.member import PeerRun, ProcessRun


class SyncCounts:
    def __init__(self, config: ConsensusConfig, log: RaftLog, clock: Clock, send: Send) -> None:
        self._config, self._log, self._clock, self._send = config, log, clock, send
        self._peers = tuple(config.other_peers())
        self._broadcast_at = 0.0
        self._sent: tuple[tuple[str, int, int, int], ...] = ()

    def connected(self) -> None:
        """Schedule another broadcast, because a newly connected peer may have missed the last one."""
        self._sent = ()

    def record_life(self, peer: str, seen: PeerRun) -> None:
        member = self._log.member
        if not member.is_outdated(peer, seen) and (updated := member.with_peer(peer, seen)) != member:
            self._log.set_member(updated)

    def broadcast_if_due(self, term: int) -> None:
        """Broadcast the counts if one has changed, at most once in each heartbeat interval."""
        now = self._clock.monotonic()
        if now < self._broadcast_at or (counts := self._counts()) == self._sent:
            return
        self._broadcast_at, self._sent = now + self._config.heartbeat_s, counts
        for peer in self._peers:
            self._send(peer, Syncs(term, counts))

    def on_syncs(self, message: Syncs) -> None:
        member = self._log.member
        for node, since, starts, syncs in message.counts:
            member = member.with_syncs(node, ProcessRun(since, starts), syncs)
        if member is not self._log.member:
            self._log.remember(member)

    def _counts(self) -> tuple[tuple[str, int, int, int], ...]:
        member = self._log.member
        counts = [(peer, seen.life.since, seen.life.starts, seen.syncs) for peer, seen in member.peers.items()]
        counts.sort()
        if member.voter:  # a joining node has no `ProcessRun` of its own yet
            counts.append((self._config.node_id, member.life.since, member.life.starts, self._log.syncs))
        return tuple(counts)
