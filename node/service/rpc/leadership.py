"""Transfers Raft leadership to another node, before this node stops or at an operator's request."""

from __future__ import annotations

import asyncio

from node.consensus.contract import Consensus

HANDOVER_WAIT_S = 1.0  # the Raft engine itself gives up after half of this


async def transfer_leadership(consensus: Consensus, target: str = "") -> bool:
    """Hand over leadership, and return True if another node now leads.

    Returns False at once if this node is not the leader or `target` cannot lead.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[bool] = loop.create_future()

    def settle(transferred: bool) -> None:
        if not done.done():
            done.set_result(transferred)

    def on_engine_thread(transferred: bool) -> None:
        loop.call_soon_threadsafe(settle, transferred)

    consensus.transfer_leadership(target, on_engine_thread)
    try:
        return await asyncio.wait_for(done, HANDOVER_WAIT_S)
    except TimeoutError:
        return False
