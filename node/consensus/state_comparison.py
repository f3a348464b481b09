"""Compares the ledgers of running nodes, so that a node which diverges is detected while the majority is correct.

About every thousand log positions, each node stores a hash of its state and history, and it broadcasts the newest hash.
A node that a majority contradicts stops, and stays down until an operator has investigated. If only two hashes are
known and they differ, either may be wrong, so both nodes report the mismatch and keep running.
"""

from __future__ import annotations

import logging
from collections import Counter, deque
from collections.abc import Callable

from node.consensus.contract import Clock
from node.consensus.interfaces import ConsensusConfig, StateDiffersError
from node.consensus.messages import Send, StateHash

BROADCAST_EVERY_S = 1.0
KEPT_MAX = 4  # hashes kept for each peer
DISPUTED_MAX = 16

KeptHash = Callable[[int], tuple[int, bytes]]
_log = logging.getLogger("kibubu.consensus")


class StateComparison:
    """The state hashes received from peers, and their comparison with this node's. Use it only on the engine thread.

    `kept(position)` returns this node's newest (position, hash) up to that position, or (0, b""). A hash's first byte
    identifies its algorithm, and hashes of different algorithms are not compared.
    """

    def __init__(self, config: ConsensusConfig, clock: Clock, send: Send, kept: KeptHash) -> None:
        self._peers, self._clock, self._send = tuple(config.other_peers()), clock, send
        self._majority = (len(self._peers) + 1) // 2 + 1
        self._peer_hashes: dict[str, dict[int, bytes]] = {peer: {} for peer in self._peers}
        self._broadcast_at = 0.0
        self._sent_position = 0
        self._disputed: deque[int] = deque(maxlen=DISPUTED_MAX)  # positions broadcast after a mismatch
        self.kept = kept
        self.differing: dict[str, int] = {}  # peer: the position at which its hash differed

    def connected(self, peer: str) -> None:
        """Forget a reconnected peer's earlier hashes, because it may have a new disk."""
        self._peer_hashes[peer].clear()
        self.differing = {other: at for other, at in self.differing.items() if other != peer}
        self._sent_position = 0
        self._disputed.clear()

    def broadcast_if_due(self, term: int, applied: int) -> None:
        now = self._clock.monotonic()
        if now < self._broadcast_at:
            return
        self._broadcast_at = now + BROADCAST_EVERY_S
        position, state = self.kept(applied)
        if position > self._sent_position:
            self._sent_position = position
            self._broadcast(StateHash(term, position, state))
            for reported in sorted({at for hashes in self._peer_hashes.values() for at in hashes}):
                self._compare(term, reported)

    def on_state_hash(self, peer: str, message: StateHash, term: int) -> None:
        hashes = self._peer_hashes[peer]
        hashes[message.position] = message.state
        while len(hashes) > KEPT_MAX:
            del hashes[next(iter(hashes))]
        self._compare(term, message.position)

    def _broadcast(self, message: StateHash) -> None:
        for peer in self._peers:
            self._send(peer, message)

    def _compare(self, term: int, position: int) -> None:
        at, mine = self.kept(position)
        if at != position:
            return  # this node has not reached that position, or passed it before it started
        reported = {peer: hashes.get(position, b"") for peer, hashes in self._peer_hashes.items()}
        others = {peer: state for peer, state in reported.items() if state[:1] == mine[:1]}
        differing = [peer for peer, state in others.items() if state != mine]
        for peer in others:
            self._note(peer, position, differs=peer in differing)
        if not differing:
            return
        if position not in self._disputed:  # the diverged node needs this hash to see that it is outvoted
            self._disputed.append(position)
            self._broadcast(StateHash(term, position, mine))
        state, count = Counter(others.values()).most_common(1)[0]
        if state != mine and count >= self._majority:
            raise StateDiffersError(
                f"this node's ledger has diverged: {' and '.join(differing)} agree on a different ledger "
                f"at position {position}"
            )

    def _note(self, peer: str, position: int, *, differs: bool) -> None:
        if not differs:
            if position > self.differing.get(peer, position):
                self.differing = {other: at for other, at in self.differing.items() if other != peer}
            return
        if peer not in self.differing:
            _log.error(
                f"the ledger of {peer} differs from this node's at position {position}: one of the two is "
                "wrong, and an operator must investigate"
            )
        self.differing = {**self.differing, peer: position}
