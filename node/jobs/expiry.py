"""Expires pending transfers that have timed out.

The ledger's clock advances only with log entries, so the leader proposes an entry that contains only a timestamp.
"""

from __future__ import annotations

from collections.abc import Callable

from node.consensus.contract import Consensus, ProposalOutcome
from node.ledger.entry import encode_entry
from node.service import background, sources

POLL_S = 0.1


class Expiry:
    """Proposes a timestamp-only log entry whenever a pending transfer is due to expire.

    `next_expiry_ns` returns 0 if nothing is pending. One entry is in flight at a time, and a lost one is proposed
    again.
    """

    def __init__(
        self, consensus: Consensus, next_expiry_ns: Callable[[], int], time_ns: Callable[[], int] = sources.time_ns
    ) -> None:
        self._consensus = consensus
        self._next_expiry_ns = next_expiry_ns
        self._time_ns = time_ns
        self._is_in_flight = False

    async def run(self) -> None:
        while True:
            self.propose_if_due()
            await background.pause(POLL_S)

    def propose_if_due(self) -> bool:
        due_ns, now_ns = self._next_expiry_ns(), self._time_ns()
        if not due_ns or due_ns > now_ns or self._is_in_flight or not self._consensus.status().ready:
            return False
        self._is_in_flight = True
        self._consensus.propose(encode_entry(now_ns), self._finished)
        return True

    def _finished(self, _: ProposalOutcome) -> None:
        self._is_in_flight = False
