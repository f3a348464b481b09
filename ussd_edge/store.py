"""This module defines the session store, which holds each value for a limited time, and its embedded implementation.

Several edges share a Redis instead. If values are lost, a customer must dial again, but loses no money.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import Any, NamedTuple, Protocol

from ussd_edge.limits import SESSIONS_MAX


class StoreDownError(Exception):
    """The session store did not answer, so the session's state is unknown."""


class Found(NamedTuple):
    value: str | None
    may_be_stale: bool = False  # a failover since the write may have lost later writes


class SessionStore(Protocol):
    """A key-value store with expiry. Each call may raise StoreDownError, and a remote store's calls may be slow."""

    is_remote: bool

    async def get(self, key: str) -> str | None: ...

    async def put(self, key: str, value: str, seconds_max: int) -> None: ...

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        """Store the value unless the key has one, and return whether it was stored."""
        ...

    async def drop(self, key: str) -> None: ...

    async def get_session(self, key: str) -> Found:
        """Read a value that a step cannot do without.

        This and `put_session` wait out a failover until they are cancelled.
        """
        ...

    async def put_session(self, key: str, value: str, seconds_max: int) -> None: ...

    async def close(self) -> None: ...


class EmbeddedStore:
    """A session store in this process's memory. When it is full, the oldest value is evicted."""

    is_remote = False

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self.sessions_max = sessions_max
        self._kept: OrderedDict[str, tuple[float, str]] = OrderedDict()
        self.objects: OrderedDict[tuple[str, ...], tuple[int, int, Any]] = OrderedDict()  # see records.py

    async def get(self, key: str) -> str | None:
        kept = self._kept.get(key)
        return kept[1] if kept is not None and time.monotonic() < kept[0] else None

    async def put(self, key: str, value: str, seconds_max: int) -> None:
        self._kept[key] = (time.monotonic() + seconds_max, value)
        self._kept.move_to_end(key)
        if len(self._kept) > self.sessions_max:
            self._kept.popitem(last=False)

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        if key in self._kept and await self.get(key) is not None:
            return False
        await self.put(key, value, seconds_max)
        return True

    async def drop(self, key: str) -> None:
        self._kept.pop(key, None)

    async def get_session(self, key: str) -> Found:
        return Found(await self.get(key))

    async def put_session(self, key: str, value: str, seconds_max: int) -> None:
        await self.put(key, value, seconds_max)

    async def close(self) -> None:
        self._kept.clear()
        self.objects.clear()
