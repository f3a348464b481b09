"""Handles the syncs of this node's log: the messages that wait for one, the disk's health, and the sync counts.

Votes and acknowledgements are held back until the log is synced, because each asserts that something is on disk.
"""

from __future__ import annotations

import math
from operator import itemgetter

from node.consensus.contract import Clock
from node.consensus.interfaces import ConsensusConfig, RaftLog, SpaceLevel
from node.consensus.messages import Append, AppendReply, Message, Send, Syncs
from node.storage.journal.member import PeerRun, ProcessRun

SYNC_WEIGHT = 0.2  # the weight of the newest sync in the moving average
SYNC_US_MAX = 0xFFFF_FFFF
ATTACH_EVERY_S = 0.01  # the least time between two sync counts that are attached to a peer's messages


class DiskHealth:
    """Tracks the free space and sync time of this node's disk.

    Followers report both to the leader, which transfers leadership if its own disk is nearly full or slow.
    """

    def __init__(self) -> None:
        self.room = SpaceLevel.OK
        self.sync_us = 0  # moving average

    def record_sync(self, seconds: float) -> None:
        self.sync_us = int(min(self.sync_us + (seconds * 1e6 - self.sync_us) * SYNC_WEIGHT, SYNC_US_MAX))


class DeferredAcks:
    def __init__(self, log: RaftLog, clock: Clock, send: Send, disk: DiskHealth) -> None:
        self._log, self._clock, self._send, self._disk = log, clock, send, disk
        self._waiting: list[tuple[str, Message]] = []

    def add(self, peer: str, message: Message) -> None:
        self._waiting.append((peer, message))

    def flush(self, term: int) -> None:
        """Sync the log once, and then send all held messages. This is the only way for them to leave the node.

        Acknowledgements from an earlier term are dropped, because a newer leader may have replaced those entries since.
        """
        if self._log.dirty:
            started_at = self._clock.monotonic()
            self._log.sync()
            self._disk.record_sync(self._clock.monotonic() - started_at)
        if not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        for peer, message in sorted(waiting, key=itemgetter(0)):
            if not isinstance(message, AppendReply) or message.term == term:
                self._send(peer, message)


class SyncCounts:
    """Exchanges each node's count of journal syncs, so that nodes can recognise an old copy of a peer's data folder.

    Each node broadcasts its own count and the counts that it knows of the others. A count is sent only after its sync
    has completed, so no crash can undo it. Receivers store it with their next sync. A message costs far more than its
    bytes, so the counts travel with Appends and their replies where possible.
    """

    def __init__(self, config: ConsensusConfig, log: RaftLog, clock: Clock, send: Send) -> None:
        self._config, self._log, self._clock, self._send = config, log, clock, send
        self._peers = tuple(config.other_peers())
        self._sent: dict[str, tuple[tuple[str, int, int, int], ...]] = {}
        self._current_at = dict.fromkeys(self._peers, -math.inf)  # when each peer last had the newest counts

    def connected(self) -> None:
        """Schedule another broadcast, because a newly connected peer may have missed the last one."""
        self._sent.clear()

    def record_life(self, peer: str, seen: PeerRun) -> None:
        member = self._log.member
        if not member.is_outdated(peer, seen) and (updated := member.with_peer(peer, seen)) != member:
            self._log.set_member(updated)

    def attach(self, peer: str, message: Append | AppendReply) -> None:
        if (now := self._clock.monotonic()) >= self._current_at[peer] + ATTACH_EVERY_S:
            self._current_at[peer], message.syncs = now, self._take_news(peer, message.term)

    def broadcast_if_due(self, term: int) -> None:
        """Send changed counts to the peers to which no other message has carried them for a heartbeat interval.

        Followers also inform each other, because the leader may be unable to reach one of them.
        """
        now = self._clock.monotonic()
        for peer in self._peers:
            if now >= self._current_at[peer] + self._config.heartbeat_s and (news := self._take_news(peer, term)):
                self._current_at[peer] = now
                self._send(peer, news)

    def _take_news(self, peer: str, term: int) -> Syncs | None:
        sent, self._sent[peer] = self._sent.get(peer, ()), self._counts()
        return Syncs(term, self._sent[peer]) if self._sent[peer] != sent else None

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
