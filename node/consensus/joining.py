"""Decides, on the leader, when a node that lost its disk may vote again.

Such a node has forgotten its votes and acknowledgements, so it does not count until it has every entry that may have
been committed before it joined. The leader first waits for a reply from every other node in this term. That proves that
the forgotten votes and acknowledgements can no longer elect a leader or commit an entry. The leader then appends an
entry that the node must receive.
"""

from __future__ import annotations

from dataclasses import dataclass

from node.consensus.interfaces import RaftLog
from node.consensus.messages import Promote, Send
from node.consensus.raft_state import RaftState
from node.consensus.reads import ReadRounds
from node.consensus.replication import Replicator


@dataclass(slots=True)
class Join:
    read_round: int  # the quorum round to which every other node must have replied
    target: int = 0  # the position that the node must reach; 0 until the others have replied


class Joining:
    def __init__(self, raft: RaftState, log: RaftLog, send: Send, replicator: Replicator, reads: ReadRounds) -> None:
        self._raft, self._log, self._send, self._replicator, self._reads = raft, log, send, replicator, reads
        self._joins: dict[str, Join] = {}

    def lead(self) -> None:
        self._joins.clear()

    def non_voter_connected(self, peer: str) -> None:
        """Restart a non-voter's join, because it may have voted, acknowledged and lost its disk again meanwhile."""
        self._joins.pop(peer, None)
        self._replicator.forget(peer)
        self._raft.forget_acknowledgements(peer)

    def on_reply(self, peer: str, noop_index: int, *, voter: bool) -> None:
        if voter:
            self._joins.pop(peer, None)
            return
        if peer not in self._joins:
            self._joins[peer] = Join(self._reads.round + 1)
            self._reads.request([lambda position: None])  # starts that quorum round
        self._promote(peer, noop_index)

    def _promote(self, peer: str, noop_index: int) -> None:
        """Make a non-voter a voter once it has a committed entry that was appended after all other nodes replied."""
        join, raft = self._joins[peer], self._raft
        if join.target:
            if min(self._replicator.peers[peer].match_index, raft.commit_index()) >= join.target:
                self._send(peer, Promote(raft.term(), join.target))
        elif raft.commit_index() >= noop_index and self._is_proven(peer, join):
            join.target = self._log.append(raft.term(), b"")

    def _is_proven(self, peer: str, join: Join) -> bool:
        """Return whether every other node is a voter and has replied since `peer` joined."""
        others = (progress for other, progress in self._replicator.peers.items() if other != peer)
        return all(progress.voter and progress.read_round >= join.read_round for progress in others)
