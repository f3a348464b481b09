"""The session store: for what a gateway does not carry itself. Embedded in the process, or shared in Redis by several
edges. It holds only sealed texts, each for a limited time; losing them costs a customer a new dialling, never money."""

from __future__ import annotations

import time
from collections import OrderedDict
from typing import NamedTuple, Protocol

from ussd_edge.limits import SESSIONS_MAX


class StoreDownError(Exception):
    """The store does not answer; nothing is known of the session."""


class Found(NamedTuple):
    value: str | None
    may_be_stale: bool = False  # another server has taken over since, and may have missed the last writes


class SessionStore(Protocol):
    """Each call may raise StoreDownError. `waits`: a call may take its time, as none does within the process."""

    waits: bool

    async def get(self, key: str) -> str | None: ...

    async def put(self, key: str, value: str, seconds_max: int) -> None: ...

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        """Only where there is nothing yet; whether it was put."""
        ...

    async def drop(self, key: str) -> None: ...

    async def get_session(self, key: str) -> Found:
        """For what a step cannot do without: this and `put_session` wait for a fail-over, until they are cancelled."""
        ...

    async def put_session(self, key: str, value: str, seconds_max: int) -> None: ...

    async def close(self) -> None: ...


class EmbeddedStore:
    """In this process's memory; beyond its maximum the oldest is forgotten."""

    waits = False

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self._sessions_max = sessions_max
        self._kept: OrderedDict[str, tuple[float, str]] = OrderedDict()

    async def get(self, key: str) -> str | None:
        until_s, value = self._kept.get(key, (0.0, ""))
        return value if time.monotonic() < until_s else None

    async def put(self, key: str, value: str, seconds_max: int) -> None:
        self._kept.pop(key, None)
        self._kept[key] = (time.monotonic() + seconds_max, value)
        while len(self._kept) > self._sessions_max:
            self._kept.popitem(last=False)

    async def add(self, key: str, value: str, seconds_max: int) -> bool:
        if await self.get(key) is not None:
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
