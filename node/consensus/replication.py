"""Implements the leader's side of log replication.

Each peer is in one of two states. While probing, the leader looks for the last entry that both logs share, with one
request at a time. While streaming, it sends entries ahead of the replies, within a window that is limited in bytes.

Entries in memory are sent before the step's sync. A node that returns after hours needs entries that are only on disk.
Those are read a few at a time at the end of each step, so that heartbeats, syncs and replies continue.

A commit needs only a majority, and an Append costs a follower about as much for one entry as for fifty. Therefore only
the fastest peers that form a majority receive each entry at once. The other, spare peers receive one Append every
SPARE_HOLD_S, or at once while a faster peer's acknowledgement is overdue.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple

from node.consensus.contract import Clock
from node.consensus.interfaces import ConsensusConfig, FatalRaftError, RaftLog, SpaceLevel
from node.consensus.messages import Append, AppendReply

IN_FLIGHT_MAX = 256
ROUND_TRIP_WEIGHT = 0.25  # the weight of the newest round trip in the moving average
SPARE_HOLD_S = 0.04
OVERDUE_S, OVERDUE_ROUND_TRIPS = 0.01, 3  # an acknowledgement is overdue once it has taken longer than both
ROUND_ENTRIES_MAX = 8_192  # the most entries sent from memory to one peer in a step
DISK_ENTRIES_MAX, DISK_BYTES_MAX = 128, 1 << 20  # the same from disk, which takes about 3 ms
_NEXT_INDEX = attrgetter("next_index")
_ROOMS = {int(room): room for room in SpaceLevel}


@dataclass(slots=True)
class Progress:
    connected: bool = False
    match_index: int = 0
    next_index: int = 1
    probing: bool = True
    probe_sent: bool = False
    read_round: int = 0  # the newest quorum round that this peer answered in this term
    commit_sent: int = 0
    voter: bool = True  # from its last reply; a non-voter's acknowledgements do not count
    room: SpaceLevel = SpaceLevel.OK
    sync_us: int = 0
    needs_snapshot: bool = False  # the entries that it lacks have been compacted
    in_flight: deque[tuple[int, int, float]] = field(default_factory=deque)  # (last index, bytes, time sent)
    in_flight_bytes: int = 0
    round_trip_s: float = 0.0  # from sending entries to their acknowledgement, as a moving average
    sent_at: float = -math.inf  # when it was last sent any Append
    sent_all_at: float = -math.inf  # when it was last sent entries up to the end of the log
    held_until: float = 0.0  # a spare peer receives no entries before this time; 0 if it is not spare

    def probe(self, next_index: int) -> None:
        self.next_index = max(next_index, self.match_index + 1)
        self.probing, self.probe_sent, self.sent_all_at = True, False, -math.inf
        self.in_flight.clear()
        self.in_flight_bytes = 0


def _rank(item: tuple[str, Progress]) -> float:
    """Return the sort key that puts the fastest peers first.

    A spare peer moves up only if it is twice as fast, because each swap costs an Append.
    """
    _, progress = item
    return progress.round_trip_s * (2 if progress.held_until else 1)


class LeaderView(NamedTuple):
    """The leader's state that every Append of one step carries."""

    term: int
    commit_index: int
    read_round: int


class Replicator:
    def __init__(
        self, config: ConsensusConfig, log: RaftLog, clock: Clock, send: Callable[[str, Append], bool]
    ) -> None:
        self._config, self._log, self._clock = config, log, clock
        self._send_message = send
        self.peers = {peer: Progress() for peer in config.other_peers()}
        self._fastest_first = list(self.peers.items())
        self.safe_index = 0  # every configured node has stored the log up to here; only ever grows

    def lead(self, last_index: int) -> None:
        for progress in self.peers.values():
            progress.match_index = progress.read_round = progress.commit_sent = 0
            progress.needs_snapshot = False
            progress.probe(last_index + 1)

    def connected(self, peer: str) -> None:
        progress = self.peers[peer]
        progress.connected = True
        # Nothing is known about a peer that has not replied in this term, so its probe starts at the end of the log.
        progress.probe(progress.match_index + 1 if progress.match_index else progress.next_index)

    def disconnected(self, peer: str) -> None:
        self.peers[peer].connected = False

    def replicate(self, view: LeaderView, *, everyone: bool) -> None:
        """Send each peer the entries that it lacks, within its window. With `everyone`, send at least a heartbeat."""
        now, last_index = self._clock.monotonic(), self._log.last_index
        missing, overdue_at = (len(self.peers) + 1) // 2, math.inf  # `missing`: peers still needed for a majority
        for peer, progress in self._fastest_first:
            if not progress.connected:
                continue
            self._skip_compacted(progress)
            if progress.probing:
                if everyone or not (progress.probe_sent or progress.needs_snapshot or progress.room is SpaceLevel.FULL):
                    progress.probe_sent = self._send(peer, progress, view, [])
                continue
            progress.held_until = 0.0 if missing else min(progress.sent_all_at + SPARE_HOLD_S, overdue_at)
            is_due = progress.next_index <= last_index and (everyone or now >= progress.held_until)
            if not (is_due and self._stream(peer, progress, view)) and everyone:
                self._send(peer, progress, view, [])
            if missing and progress.next_index > last_index and progress.voter and progress.room is SpaceLevel.OK:
                missing -= 1
                if progress.in_flight:
                    patience_s = max(OVERDUE_S, OVERDUE_ROUND_TRIPS * progress.round_trip_s)
                    overdue_at = min(overdue_at, progress.in_flight[0][2] + patience_s)

    def catch_up(self, view: LeaderView) -> None:
        """Send lagging peers their next batch of entries from disk. This runs at the end of a step."""
        for peer, progress in self.peers.items():
            if progress.next_index < self._log.memory_first and self._has_more(progress):
                self._send_batch(peer, progress, view, DISK_ENTRIES_MAX, DISK_BYTES_MAX)

    def needs_disk(self) -> bool:
        """Return whether a peer lacks entries that are no longer in memory."""
        return min(map(_NEXT_INDEX, self.peers.values()), default=math.inf) < self._log.memory_first

    def next_send_at(self) -> float:
        """Return when a peer is next due to be sent entries, if nothing arrives before then."""
        due = math.inf
        for progress in self.peers.values():
            if progress.held_until < due and self._has_more(progress):
                due = progress.held_until
        return due

    def _has_more(self, progress: Progress) -> bool:
        return (
            self._log.base_index < progress.next_index <= self._log.last_index
            and progress.connected
            and not progress.probing
            and progress.room is not SpaceLevel.FULL
            and progress.in_flight_bytes < self._config.window_bytes
            and len(progress.in_flight) < IN_FLIGHT_MAX
        )

    def all_contacted_at(self) -> float:
        """Return the latest time since which every connected peer has been sent an Append."""
        return min([one.sent_at for one in self.peers.values() if one.connected], default=-math.inf)

    def all_know(self, commit_index: int) -> bool:
        """Return whether every up-to-date peer has already been sent this commit index."""
        return not self._lacking_commit(commit_index)

    def send_commit(self, view: LeaderView) -> None:
        """Send the commit index to up-to-date followers now, so that they need not wait for the next heartbeat."""
        for peer in self._lacking_commit(view.commit_index):
            self._send(peer, self.peers[peer], view, [])

    def _lacking_commit(self, commit_index: int) -> list[str]:
        """Return the up-to-date peers that lack this commit index. The others will receive it with their entries."""
        last_index = self._log.last_index
        return [
            peer
            for peer, one in self.peers.items()
            if one.commit_sent < commit_index and one.next_index > last_index and one.connected and not one.probing
        ]

    def _skip_compacted(self, progress: Progress) -> None:
        """Restart the probe at the log's base if the peer's next entry has been compacted meanwhile.

        A peer that is behind the base rejects that probe, and then gets a snapshot.
        """
        if progress.next_index <= self._log.base_index:
            progress.probe(self._log.base_index + 1)

    def on_reply(self, peer: str, reply: AppendReply) -> None:
        """Update a peer's progress from its reply. The caller has checked that the reply is from the current term."""
        progress = self.peers[peer]
        if progress.voter and not reply.voter:
            self.forget(peer)
        progress.voter, progress.room, progress.sync_us = reply.voter, _ROOMS[reply.room], reply.sync_us
        progress.read_round = max(progress.read_round, reply.read_round)
        if reply.success:
            progress.needs_snapshot = False
            self._matched(peer, progress, reply.match_index)
            if progress.room is SpaceLevel.FULL:
                progress.probe(progress.match_index + 1)  # a full peer dropped everything after that
        elif progress.probing:
            progress.needs_snapshot = reply.match_index < self._log.base_index
            if not reply.voter:  # an acknowledgement from before the disk loss may have arrived late
                progress.match_index = min(progress.match_index, reply.match_index)
            if reply.prev_index == progress.next_index - 1:  # a reply to an older probe must not move the search
                progress.probe(min(reply.match_index + 1, reply.prev_index))
        elif reply.prev_index > progress.match_index:
            progress.probe(min(reply.match_index + 1, reply.prev_index))

    def forget(self, peer: str) -> None:
        """Discard a peer's progress, because it has lost its disk and everything that it acknowledged."""
        progress = self.peers[peer]
        progress.voter = False
        progress.match_index = progress.read_round = 0
        progress.probe(self._log.last_index + 1)

    def majority_round(self, own_round: int) -> int:
        """Return the newest quorum round that a majority, including this node, has answered.

        Non-voters do not count.
        """
        answered = (progress.read_round if progress.voter else 0 for progress in self.peers.values())
        rounds = sorted([own_round, *answered], reverse=True)
        return rounds[len(rounds) // 2]

    def settle_safe_index(self, commit_index: int) -> None:
        self.advance_safe_index(min([commit_index, *self.match_position().values()]))

    def advance_safe_index(self, index: int) -> None:
        self.safe_index = max(self.safe_index, index)

    def match_position(self) -> dict[str, int]:
        return {peer: progress.match_index for peer, progress in self.peers.items()}

    def successor(self, wanted: str) -> str:
        """Return the peer that can take over leadership, or "" if no peer can.

        That is `wanted` if it is given, and otherwise the healthy peer with the longest log.
        """
        able = {
            peer: p.match_index
            for peer, p in self.peers.items()
            if p.connected and not p.probing and p.voter and p.room is SpaceLevel.OK
        }
        if wanted:
            return wanted if wanted in able else ""
        return max(able, key=lambda peer: able[peer], default="")

    def fastest(self) -> str:
        """Return the peer with the fastest disk among those that can take over leadership, or ""."""
        able = [peer for peer in self.peers if self.successor(peer)]
        return min(able, key=lambda peer: self.peers[peer].sync_us, default="")

    def fastest_sync_us(self) -> float:
        fastest = self.fastest()
        return self.peers[fastest].sync_us if fastest else math.inf

    def peers_connected(self) -> int:
        return sum([progress.connected for progress in self.peers.values()])

    def _matched(self, peer: str, progress: Progress, match_index: int) -> None:
        if match_index > self._log.last_index:
            raise FatalRaftError(
                f"{peer} acknowledges entry {match_index}, but the leader's log ends at {self._log.last_index}"
            )
        progress.match_index = max(progress.match_index, match_index)
        while progress.in_flight and progress.in_flight[0][0] <= progress.match_index:
            _, size, sent_at = progress.in_flight.popleft()
            progress.in_flight_bytes -= size
            progress.round_trip_s += (self._clock.monotonic() - sent_at - progress.round_trip_s) * ROUND_TRIP_WEIGHT
            self._fastest_first.sort(key=_rank)
        progress.next_index = max(progress.next_index, progress.match_index + 1)
        if progress.probing:
            progress.probing = False
            progress.next_index = progress.match_index + 1

    def _stream(self, peer: str, progress: Progress, view: LeaderView) -> bool:
        config, begin = self._config, progress.next_index
        while progress.next_index - begin < ROUND_ENTRIES_MAX and self._has_more(progress):
            if progress.next_index < self._log.memory_first:
                break
            if not self._send_batch(peer, progress, view, config.batch_entries_max, config.batch_bytes):
                return True
        return progress.next_index > begin

    def _send_batch(self, peer: str, progress: Progress, view: LeaderView, entries_max: int, bytes_max: int) -> bool:
        entries = self._log.read(progress.next_index, entries_max, bytes_max)
        if not self._send(peer, progress, view, entries):
            return False
        size, now = sum([len(data) for _, data in entries]), self._clock.monotonic()
        progress.next_index += len(entries)
        progress.in_flight.append((progress.next_index - 1, size, now))
        progress.in_flight_bytes += size
        if progress.next_index > self._log.last_index:
            progress.sent_all_at = now
        return True

    def _send(self, peer: str, progress: Progress, view: LeaderView, entries: list[tuple[int, bytes]]) -> bool:
        prev_index = progress.next_index - 1
        prev_term = self._log.term_at(prev_index)
        if prev_term is None:
            raise FatalRaftError(f"entry {prev_index}, which precedes the next entry for {peer}, is not in the log")
        message = Append(view.term, view.read_round, prev_index, prev_term, view.commit_index, self.safe_index, entries)
        if not self._send_message(peer, message):
            progress.probe(progress.match_index + 1)
            return False
        progress.commit_sent, progress.sent_at = view.commit_index, self._clock.monotonic()
        return True
