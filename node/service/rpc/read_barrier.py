"""Provides linearizable reads. Concurrent reads share one leadership confirmation by a quorum."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.consensus.contract import Consensus
from node.service.limits import READ_WAIT_S
from node.service.rpc.errors import NotAppliedError


class ReadBarrier:
    """A barrier for linearizable reads.

    `await barrier()` returns once a quorum has confirmed this node as the leader, and the node has applied everything
    that was acknowledged earlier.
    """

    def __init__(self, consensus: Consensus, leader_address: Callable[[], str]) -> None:
        self._consensus = consensus
        self._leader_address = leader_address
        self._loop = asyncio.get_running_loop()
        self._waiting: list[asyncio.Future[int]] = []
        self._round_is_due = False

    @property
    def term(self) -> int:
        """The current Raft term, which is never older than the term in which the last reads were confirmed."""
        return self._consensus.status().term

    async def __call__(self) -> int:
        """Wait at the barrier and return the log position. Raise NotAppliedError if leadership cannot be confirmed."""
        future: asyncio.Future[int] = self._loop.create_future()
        self._waiting.append(future)
        if not self._round_is_due:
            self._round_is_due = True
            self._loop.call_soon(self._start_round)
        limit = self._loop.call_later(READ_WAIT_S, self._give_up, future)
        try:
            return await future
        finally:
            limit.cancel()

    async def since(self, term: int) -> None:
        """Confirm the reads that began in this term. Raise NotAppliedError if another leader may have written since."""
        await self()
        if self.term != term:
            raise NotAppliedError("the leader has changed; nothing was applied", self._leader_address())

    def _give_up(self, future: asyncio.Future[int]) -> None:
        if not future.done():
            future.set_exception(
                NotAppliedError(
                    "a majority of the nodes did not respond in time; nothing was read", self._leader_address()
                )
            )

    def _start_round(self) -> None:
        self._round_is_due = False
        waiting, self._waiting = self._waiting, []

        def on_engine_thread(position: int | None) -> None:
            self._loop.call_soon_threadsafe(self._finish_round, waiting, position)

        self._consensus.read_index(on_engine_thread)

    def _finish_round(self, waiting: list[asyncio.Future[int]], position: int | None) -> None:
        for future in waiting:
            if future.done():
                continue
            if position is None:
                future.set_exception(
                    NotAppliedError("this node is not the leader; nothing was read", self._leader_address())
                )
            else:
                future.set_result(position)
