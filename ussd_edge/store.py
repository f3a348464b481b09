"""This module defines the session store, its embedded implementation, and the typed records that it holds.

The store holds each value for a limited time. StoreLossDetector detects that it has recently lost its data.

Several edges share a Redis instead. If values are lost, a customer must dial again, but loses no money.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol, TypeVar, cast

import msgspec

from kibubu_shared.process.rates import RateLimit
from ussd_edge.limits import RESUME_S_MAX, SESSIONS_MAX, STORE_LOSS_RECAPS_PER_S_MAX
from ussd_edge.menu.answers import Offer
from ussd_edge.sessions import Sealer, StoredSession, store_key

Value = TypeVar("Value")
Context = tuple[str, ...]  # a record's key, which is also the associated data of its encryption
_SINCE, _SINCE_S_MAX = "kibubu:ussd:since", 400 * 24 * 3_600
_FOLLOWER_LAG_MS = 2_000  # after this time, every follower that answers has the payments from before the loss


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

    async def drop(self, key: str) -> None: ...

    async def get_session(self, key: str) -> Found:
        """Read a value that a step cannot do without.

        This and `put_session` wait out a failover until they are cancelled.
        """

    async def put_session(self, key: str, value: str, seconds_max: int) -> None: ...

    async def close(self) -> None: ...


class EmbeddedStore:
    """A session store in this process's memory. When it is full, the oldest value is evicted."""

    is_remote = False

    def __init__(self, sessions_max: int = SESSIONS_MAX) -> None:
        self.sessions_max = sessions_max
        self._kept: OrderedDict[str, tuple[float, str]] = OrderedDict()
        self.objects: OrderedDict[tuple[str, ...], tuple[int, int, Any]] = OrderedDict()  # see Records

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


class Records:
    """Typed access to a remote session store, which gets hashed keys and encrypted values.

    Their formats are shared with edges of earlier releases (sessions.py).

    Every method may raise StoreDownError. A record expires after the `seconds` that it was stored for, and a reader may
    set a lower maximum age. `clock_ms` returns the wall-clock time.
    """

    def __init__(self, store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> None:
        self.store, self.sealer, self.clock_ms = store, sealer, clock_ms

    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None:
        value: Value | None = self._decoded(await self.store.get(store_key(*context)), context, kind, age_s_max)
        return value

    async def put(self, context: Context, value: object, seconds: int) -> None:
        await self.store.put(store_key(*context), self._encoded(context, value), seconds)

    async def add(self, context: Context, value: object, seconds: int) -> bool:
        """Store the value unless the context has one, and return whether it was stored."""
        return await self.store.add(store_key(*context), self._encoded(context, value), seconds)

    async def drop(self, context: Context) -> None:
        await self.store.drop(store_key(*context))

    async def get_session(self, context: Context, age_s_max: int) -> tuple[StoredSession | None, bool]:
        """Return the session, and whether a fail-over of the store may have lost a later version."""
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

    async def is_foreign(self, context: Context) -> bool:
        """Return whether the context has a record that this edge cannot decrypt."""
        stored = await self.store.get(store_key(*context)) if self.store.is_remote else None
        return bool(stored and self.sealer.open_plain(stored, *context, now_ms=0, age_ms_max=0) is None)


def records_in(store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> Records:
    return (Records if store.is_remote else _EmbeddedRecords)(store, sealer, clock_ms)


class _EmbeddedRecords(Records):
    """The records of an embedded store, which holds the objects themselves."""

    def __init__(self, store: SessionStore, sealer: Sealer, clock_ms: Callable[[], int]) -> None:
        super().__init__(store, sealer, clock_ms)
        embedded = cast("EmbeddedStore", store)
        self._kept, self._kept_max = embedded.objects, embedded.sessions_max

    async def get(self, context: Context, kind: type[Value], age_s_max: int) -> Value | None:
        if (kept := self._kept.get(context)) is None:
            return None
        at_ms, seconds, value = kept
        return value if self.clock_ms() - at_ms <= (seconds if seconds < age_s_max else age_s_max) * 1_000 else None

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

    async def get_session(self, context: Context, age_s_max: int) -> tuple[StoredSession | None, bool]:
        return await self.get(context, StoredSession, age_s_max), False

    async def put_session(self, context: Context, kept: StoredSession, seconds: int) -> None:
        await self.put(context, kept, seconds)


class StoreLossDetector:
    """Detects that the session store has recently lost its data.

    Such a store has also lost the payments with an unknown outcome. For RESUME_S_MAX after the loss, the menu therefore
    shows each phone what it sent shortly before.
    """

    def __init__(self, store: SessionStore, clock_ms: Callable[[], int]) -> None:
        self._store, self._clock_ms = store, clock_ms
        self._rate = RateLimit(STORE_LOSS_RECAPS_PER_S_MAX, 1.0, keys_max=1)  # protects the ledger after a crash
        self._started_ms = 0 if store.is_remote else clock_ms()  # an embedded store is as old as its edge
        self._refreshed_s = 0.0

    async def lost_ms(self, paid_ns: Sequence[int] | None = None) -> int:
        """Return when the store started, or 0 if the leader need not be asked what this phone sent before that.

        `paid_ns` holds the times of the phone's last payments, if a follower returned them. Raises StoreDownError.
        """
        now_ms = self._clock_ms()
        since_ms = await self._since_ms(now_ms)
        if not since_ms:
            return 0
        if paid_ns is not None and now_ms - since_ms > _FOLLOWER_LAG_MS:
            from_ns, until_ns = (since_ms - RESUME_S_MAX * 1_000) * 1_000_000, since_ms * 1_000_000
            if not [one for one in paid_ns if from_ns < one < until_ns]:
                return 0
        return since_ms if self._rate.allows("", now_ms / 1_000) else 0

    async def is_new(self) -> bool:
        """Return whether the store started only minutes ago. Raises StoreDownError."""
        return bool(await self._since_ms(self._clock_ms()))

    async def _since_ms(self, now_ms: int) -> int:
        stored = await self._store.get(_SINCE)
        since_ms, self._started_ms = int(stored or self._started_ms or now_ms), 0
        # A full embedded store would evict the time first, so it is written again once a second.
        if not stored or (not self._store.is_remote and time.monotonic() > self._refreshed_s + 1):
            self._refreshed_s = time.monotonic()
            await self._store.put(_SINCE, str(since_ms), _SINCE_S_MAX)
        return since_ms if now_ms - since_ms < RESUME_S_MAX * 1_000 else 0
