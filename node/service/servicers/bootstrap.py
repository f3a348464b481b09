"""Bootstraps a new cluster, by allowing its empty nodes to vote.

An empty data folder may belong to a node that lost its votes and acknowledgements. Voting is then safe only if no node
has a ledger. The operator's command therefore first collects a ticket from every node, and then returns each ticket to
its node. A ticket is valid for the lifetime of its process, which forgets nothing, even if the other nodes have elected
a leader in the meantime.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Collection

from node.consensus.contract import Consensus
from node.service.rpc.errors import InvalidRequestError

_TICKET_BYTES = 16
_POLL_S = 0.01


class Beginning:
    def __init__(self, node_ids: Collection[str], consensus: Consensus, applied_position: Callable[[], int]) -> None:
        self._node_ids, self._consensus, self._applied_position = sorted(node_ids), consensus, applied_position
        self._ticket = secrets.token_bytes(_TICKET_BYTES)

    def ticket(self, node_ids: Collection[str]) -> bytes:
        """Return this node's bootstrap ticket, or b"" if the node has seen an election or holds a ledger.

        Raises InvalidRequestError unless `node_ids` lists exactly the cluster's nodes.
        """
        if sorted(node_ids) != self._node_ids:
            raise InvalidRequestError(f"node_ids: must be all nodes of the cluster, {', '.join(self._node_ids)}")
        return b"" if self._consensus.status().term or self._applied_position() else self._ticket

    async def take_vote(self, ticket: bytes) -> None:
        """Make this node a voter. Raise InvalidRequestError unless this process issued the ticket."""
        if not secrets.compare_digest(ticket, self._ticket):
            raise InvalidRequestError("ticket: must be the one that this node gave since its last start")
        self._consensus.begin()
        while not self._consensus.status().voter:
            await asyncio.sleep(_POLL_S)
