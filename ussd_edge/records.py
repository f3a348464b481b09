"""Keeps the edge's typed records in the session store.

A store in this process holds the objects themselves. A remote store gets hashed keys and encrypted values, in the
formats that edges of earlier releases share with this one (sessions.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import msgspec

from ussd_edge.menu.answers import Offer
from ussd_edge.sessions import Kept, Sealer, store_key
from ussd_edge.store import SessionStore

Value = TypeVar("Value")
Context = tuple[str, ...]  # what a record belongs to: its key, and the associated data of its encryption


class Records:
    """Every method that uses the store may raise StoreDownError. `clock_ms` is the time of day."""

    def __init__(self, store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> None:
        self.store, self.sealer, self.clock_ms = store, sealer, clock_ms
        self._is_remote = store.is_remote

    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None:
        stored = await self.store.get(store_key(*context) if self._is_remote else context)
        return self._decoded(stored, context, kind, age_s_max) if stored else None

    def put(self, context: Context, value: object, seconds: int) -> Awaitable[None]:
        key, stored = self._encoded(context, value)
        return self.store.put(key, stored, seconds)

    def add(self, context: Context, value: object, seconds: int) -> Awaitable[bool]:
        """Store the value unless the context has one, and return whether it was stored."""
        key, stored = self._encoded(context, value)
        return self.store.add(key, stored, seconds)

    def drop(self, context: Context) -> Awaitable[None]:
        return self.store.drop(store_key(*context) if self._is_remote else context)

    async def get_session(self, context: Context, age_s_max: int) -> tuple[Kept | None, bool]:
        """Return the session, and whether a fail-over of the store may have lost a later version."""
        found = await self.store.get_session(store_key(*context) if self._is_remote else context)
        return self._decoded(found.value, context, Kept, age_s_max) if found.value else None, found.may_be_stale

    def put_session(self, context: Context, kept: Kept, seconds: int) -> Awaitable[None]:
        key, stored = self._encoded(context, kept)
        return self.store.put_session(key, stored, seconds)

    def _encoded(self, context: Context, value: object) -> tuple[Any, Any]:
        if type(value) is str:  # a language or a time, which is no secret and expires with its key
            return store_key(*context) if self._is_remote else context, value
        if not self._is_remote:
            return context, (value.at_ms if type(value) is Kept else self.clock_ms(), value)
        if type(value) is Kept:
            return store_key(*context), self.sealer.seal(value, *context)
        plain = {"p": msgspec.to_builtins(value), "t": self.clock_ms()}
        return store_key(*context), self.sealer.seal_plain(plain, *context)

    def _decoded(self, stored: Any, context: Context, kind: type[Any], age_s_max: int) -> Any:
        if kind is str:
            return stored
        now_ms, age_ms_max = self.clock_ms(), age_s_max * 1_000
        if not self._is_remote:
            return stored[1] if now_ms - stored[0] <= age_ms_max else None
        if kind is Kept:
            return self.sealer.open(stored, *context, now_ms=now_ms, age_ms_max=age_ms_max)
        if kind is Offer and stored.isdecimal():  # release 0.2.0 stored only the fee of a plain payment
            return Offer(fee_minor=int(stored))
        plain = self.sealer.open_plain(stored, *context, now_ms=now_ms, age_ms_max=age_ms_max)
        return None if plain is None else msgspec.convert(plain["p"], kind)
