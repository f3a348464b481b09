"""This module stores the edge's typed records in the session store.

An embedded store holds the objects themselves. A remote store gets hashed keys and encrypted values, in formats that
are shared with edges of earlier releases (sessions.py).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, TypeVar, cast

import msgspec

from ussd_edge.menu.answers import Offer
from ussd_edge.sessions import Sealer, StoredSession, store_key
from ussd_edge.store import EmbeddedStore, SessionStore

Value = TypeVar("Value")
Context = tuple[str, ...]  # a record's key, which is also the associated data of its encryption


class Records(ABC):
    """Typed access to the session store.

    Every method may raise StoreDownError. A record expires after the `seconds` that it was stored for, and a reader may
    set a lower maximum age. `clock_ms` returns the wall-clock time.
    """

    def __init__(self, store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> None:
        self.store, self.sealer, self.clock_ms = store, sealer, clock_ms

    @abstractmethod
    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None: ...

    @abstractmethod
    async def put(self, context: Context, value: object, seconds: int) -> None: ...

    @abstractmethod
    async def add(self, context: Context, value: object, seconds: int) -> bool:
        """Store the value unless the context has one, and return whether it was stored."""

    @abstractmethod
    async def drop(self, context: Context) -> None: ...

    async def get_session(self, context: Context, age_s_max: int) -> tuple[StoredSession | None, bool]:
        """Return the session, and whether a fail-over of the store may have lost a later version."""
        return await self.get(context, StoredSession, age_s_max), False

    async def put_session(self, context: Context, kept: StoredSession, seconds: int) -> None:
        await self.put(context, kept, seconds)

    async def is_foreign(self, context: Context) -> bool:
        """Return whether the context has a record that this edge cannot decrypt."""
        stored = await self.store.get(store_key(*context)) if self.store.is_remote else None
        return bool(stored and self.sealer.open_plain(stored, *context, now_ms=0, age_ms_max=0) is None)


def records_in(store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> Records:
    return (_RemoteRecords if store.is_remote else _EmbeddedRecords)(store, sealer, clock_ms)


class _EmbeddedRecords(Records):
    def __init__(self, store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> None:
        super().__init__(store, sealer, clock_ms)
        embedded = cast("EmbeddedStore", store)
        self._kept, self._kept_max = embedded.objects, embedded.sessions_max

    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None:
        if (kept := self._kept.get(context)) is None:
            return None
        at_ms, seconds, value = kept
        age_s = (self.clock_ms() - at_ms) / 1_000
        return value if age_s <= seconds and age_s <= age_s_max else None

    async def put(self, context: Context, value: object, seconds: int) -> None:
        kept = self._kept
        kept[context] = self.clock_ms(), seconds, value
        kept.move_to_end(context)
        if len(kept) > self._kept_max:
            kept.popitem(last=False)

    async def add(self, context: Context, value: object, seconds: int) -> bool:
        if context in self._kept and await self.get(context, object, seconds) is not None:
            return False
        await self.put(context, value, seconds)
        return True

    async def drop(self, context: Context) -> None:
        self._kept.pop(context, None)


class _RemoteRecords(Records):
    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None:
        value: Value | None = self._decoded(await self.store.get(store_key(*context)), context, kind, age_s_max)
        return value

    async def put(self, context: Context, value: object, seconds: int) -> None:
        await self.store.put(store_key(*context), self._encoded(context, value), seconds)

    async def add(self, context: Context, value: object, seconds: int) -> bool:
        return await self.store.add(store_key(*context), self._encoded(context, value), seconds)

    async def drop(self, context: Context) -> None:
        await self.store.drop(store_key(*context))

    async def get_session(self, context: Context, age_s_max: int) -> tuple[StoredSession | None, bool]:
        found = await self.store.get_session(store_key(*context))
        return self._decoded(found.value, context, StoredSession, age_s_max), found.may_be_stale

    async def put_session(self, context: Context, kept: StoredSession, seconds: int) -> None:
        await self.store.put_session(store_key(*context), self._encoded(context, kept), seconds)

    def _encoded(self, context: Context, value: object) -> str:
        if isinstance(value, str):  # a language or a time, which needs no encryption
            return value
        if isinstance(value, StoredSession):
            return self.sealer.seal(value, *context)
        return self.sealer.seal_plain({"p": msgspec.to_builtins(value), "t": self.clock_ms()}, *context)

    def _decoded(self, stored: str | None, context: Context, kind: type[Any], age_s_max: int) -> Any:
        if not stored or kind is str:
            return stored or None
        now_ms, age_ms_max = self.clock_ms(), age_s_max * 1_000
        if kind is StoredSession:
            return self.sealer.open(stored, *context, now_ms=now_ms, age_ms_max=age_ms_max)
        if kind is Offer and stored.isdecimal():  # release 0.2.0 stored only the fee of a plain payment
            return Offer(fee_minor=int(stored))
        plain = self.sealer.open_plain(stored, *context, now_ms=now_ms, age_ms_max=age_ms_max)
        return None if plain is None else msgspec.convert(plain["p"], kind)
