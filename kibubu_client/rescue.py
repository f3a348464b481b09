"""What to do while a node is silent: ask another the same. A paused machine says nothing and refuses nothing; whoever
leads by then answers at once. The ids make asking twice safe, and followers only refuse, with the leader's address.

A leader may also just be slow, because it has much to do; so of all a client's silent calls only one goes and asks,
ever more seldom, and the others follow when it has found somebody.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import grpc

from kibubu_client.attempts import Route, failure_of

SILENCE_S = 0.4  # longer than an ordinary answer takes, and about as long as an election
BETWEEN_S_MIN, BETWEEN_S_MAX, BETWEEN_GROWTH = 0.05, 1.0, 1.2


class Rescue:
    """Ends the silent call when another node has answered. `end()` must follow, however the call ended."""

    def __init__(
        self,
        route: Route,
        silent: Any,
        others: Sequence[str],
        ask: Callable[[str], Awaitable[Any]],
    ) -> None:
        self.answer: Any = None
        self.address = ""  # who gave the answer
        self.maybe_happened = False
        self._route = route
        self._silent = silent
        self._silent_address = route.address
        self._others, self._known = itertools.cycle(others), frozenset(others)
        self._ask = ask
        self._hint = ""  # what the last refusal named
        self._task: asyncio.Task[None] | None = None
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(SILENCE_S, self._begin) if others else None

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
        """The leader that another call found; else the next node, if this call is the scout; else ""."""
        if self._route.address != self._silent_address:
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
        self.address = self._route.address = address
        self._silent.cancel()
        return True

    async def _try_named(self, refused_by: str) -> bool:
        """Tries the leader that the refusal named, unless that is the silent node."""
        named = self._hint
        return named in self._known and named != refused_by and await self._try(named)

    def end(self) -> None:
        """Stops trying. An unanswered attempt at another node may still be applied: see `maybe_happened`."""
        if self._timer is not None:
            self._timer.cancel()
        if self._task is not None:
            self._task.cancel()
        if self._route.scout is self:
            self._route.scout = None
