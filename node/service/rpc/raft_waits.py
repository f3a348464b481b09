"""Lets coroutines wait for Raft: for a linearizable read, an applied log position, or a transfer of leadership.

Concurrent reads share one leadership confirmation by a quorum. After it applies an entry, the Raft thread wakes the
loop only if a coroutine is waiting. Leadership is transferred before this node stops, or at an operator's request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from node.consensus.contract import Consensus
from node.service.limits import READ_WAIT_S
from node.service.rpc.errors import NotAppliedError

HANDOVER_WAIT_S = 1.0  # the Raft engine itself gives up after half of this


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
        limit = self._loop.call_later(
            READ_WAIT_S, self._fail, future, "a majority of the nodes did not respond in time"
        )
        try:
            return await future
        finally:
            limit.cancel()

    async def since(self, term: int) -> None:
        """Confirm the reads that began in this term. Raise NotAppliedError if another leader may have written since."""
        await self()
        if self.term != term:
            raise NotAppliedError("the leader has changed; nothing was applied", self._leader_address())

    def _fail(self, future: asyncio.Future[int], reason: str) -> None:
        if not future.done():
            future.set_exception(NotAppliedError(f"{reason}; nothing was read", self._leader_address()))

    def _start_round(self) -> None:
        self._round_is_due = False
        waiting, self._waiting = self._waiting, []

        def on_engine_thread(position: int | None) -> None:
            self._loop.call_soon_threadsafe(self._finish_round, waiting, position)

        self._consensus.read_index(on_engine_thread)

    def _finish_round(self, waiting: list[asyncio.Future[int]], position: int | None) -> None:
        for future in waiting:
            if position is None:
                self._fail(future, "this node is not the leader")
            elif not future.done():
                future.set_result(position)


class AppliedSignal:
    def __init__(self, applied_position: Callable[[], int]) -> None:
        self._applied_position = applied_position
        self._loop = asyncio.get_running_loop()
        self._waiting: list[asyncio.Future[None]] = []
        self._is_watched = False

    def notify(self) -> None:
        """Wake the waiters, if there are any. The Raft thread calls this after it has applied entries."""
        if self._is_watched:
            self._is_watched = False
            self._loop.call_soon_threadsafe(self.wake)

    def wake(self) -> None:
        """Wake all waiters, so that they check their conditions again."""
        waiting, self._waiting = self._waiting, []
        for future in waiting:
            _resolve(future, None)

    async def wait(self, position: int, wait_s: float) -> None:
        """Wait until more entries may have been applied, or for at most `wait_s` seconds."""
        future: asyncio.Future[None] = self._loop.create_future()
        self._waiting.append(future)
        self._is_watched = True
        if self._applied_position() >= position:  # It was applied after the caller last checked.
            return
        limit = self._loop.call_later(wait_s, _resolve, future, None)
        try:
            await future
        finally:
            limit.cancel()
            if future in self._waiting:
                self._waiting.remove(future)


def _resolve[T](future: asyncio.Future[T], result: T) -> None:
    if not future.done():
        future.set_result(result)


async def transfer_leadership(consensus: Consensus, target: str = "") -> bool:
    """Hand over leadership, and return True if another node now leads.

    Returns False at once if this node is not the leader or `target` cannot lead.
    """
    loop = asyncio.get_running_loop()
    done: asyncio.Future[bool] = loop.create_future()

    def on_engine_thread(transferred: bool) -> None:
        loop.call_soon_threadsafe(_resolve, done, transferred)

    consensus.transfer_leadership(target, on_engine_thread)
    try:
        return await asyncio.wait_for(done, HANDOVER_WAIT_S)
    except TimeoutError:
        return False
