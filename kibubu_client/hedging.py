"""Sends a hedged request to another node when the current node does not respond.

A paused machine neither answers nor refuses, whereas a newly elected leader answers at once. Sending twice is safe
because of the IDs, and a follower only refuses and names the leader.

The leader may also just be busy. Therefore only one of a client's unanswered calls, the scout, tries other nodes, at
growing intervals. The other calls follow once the scout has found a new leader. After a slow response, the next
call waits longer first, because hedged requests would only add to the load.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import grpc

from kibubu_client.attempts import Route, failure_of

SILENCE_S = 0.4  # longer than a normal response takes, and about as long as an election
SILENCE_RESPONSES, SILENCE_S_MAX = 3, 1.0  # the wait after a slow response, in response times, and its limit
BETWEEN_S_MIN, BETWEEN_S_MAX, BETWEEN_GROWTH = 0.05, 1.0, 1.2
RECENT_S = 2.0


def silence_s(last: tuple[float, float] | None, now_s: float, timeout_s: float) -> float:
    """Return how long a call waits before it is hedged. `last` is when the previous such call began and ended."""
    if last is None or now_s - last[1] > RECENT_S:
        return SILENCE_S
    return max(SILENCE_S, min(SILENCE_RESPONSES * (last[1] - last[0]), SILENCE_S_MAX, timeout_s / 3))


class HedgedRequest:
    """A hedged retry of one unanswered call, which cancels that call once another node has responded.

    The caller must always call `end()`, however the call ended.
    """

    def __init__(
        self,
        route: Route,
        silent: Any,
        others: Sequence[str],
        ask: Callable[[str], Awaitable[Any]],
        wait_s: float,
    ) -> None:
        self.answer: Any = None
        self.address = ""  # the node that responded
        self.maybe_happened = False
        self._route = route
        self._silent = silent
        self._silent_address = route.address
        self._others, self._known = itertools.cycle(others), frozenset(others)
        self._ask = ask
        self._hint = ""  # the leader that the last refusal named
        self._task: asyncio.Task[None] | None = None
        self._timer = asyncio.get_running_loop().call_later(wait_s, self._begin) if others else None

    def _begin(self) -> None:
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        pause_s = BETWEEN_S_MIN
        while True:
            target = self._target()
            if target and (await self._try(target) or await self._try_named(target)):
                return
            await asyncio.sleep(pause_s)
            if target:
                pause_s = min(pause_s * BETWEEN_GROWTH, BETWEEN_S_MAX)

    def _target(self) -> str:
        """Return the node to try: a leader that another call found, the next node for the scout, or else ""."""
        if self._route.answered == self._route.address != self._silent_address:
            return self._route.address
        if self._route.scout is None:
            self._route.scout = self
        return next(self._others) if self._route.scout is self else ""

    async def _try(self, address: str) -> bool:
        self.maybe_happened, before, self._hint = True, self.maybe_happened, ""
        try:
            self.answer = await self._ask(address)
        except grpc.aio.AioRpcError as error:
            failure = failure_of(error)
            self.maybe_happened, self._hint = before or not failure.not_applied, failure.leader
            return False
        self.address = self._route.address = self._route.answered = address
        self._silent.cancel()
        return True

    async def _try_named(self, refused_by: str) -> bool:
        """Try the leader that the last refusal named, unless that is the unresponsive node.

        Return whether it answered.
        """
        named = self._hint
        return named in self._known and named != refused_by and await self._try(named)

    def end(self) -> None:
        """Stop trying. An unanswered attempt at another node may still be applied; see `maybe_happened`."""
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()
        if self._route.scout is self:
            self._route.scout = None
