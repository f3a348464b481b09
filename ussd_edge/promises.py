"""What a screen has said, until the input that answers it: a rate, a fee, the keys of a list, a field to correct.

It lies in the session store, sealed, under the place of that screen. A screen that is asked for again shows the same.
A PIN takes the rate that the last screen before it showed, or none: a store that has forgotten costs a customer one
more look, and never pays at another rate. Of a plain payment at home only the fee is kept, a number that says nothing
of anybody: it never costs more than was shown.
"""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

import msgspec

from ussd_edge.limits import DAY_S, PROMISE_S_MAX, SESSION_S_MAX
from ussd_edge.menu.answers import Answer, Offer
from ussd_edge.menu.asks import AskDigest, AskOffer, AskOfMemory, AskTurn
from ussd_edge.menu.marks import Turn
from ussd_edge.sessions import EVER_MS, Origin, Sealer, store_key
from ussd_edge.step_ids import what_of
from ussd_edge.store import SessionStore, StoreDownError

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True)
class Promise:
    """What a screen has said about money that goes abroad. `what` names the order that it is for."""

    what: str
    quote: str  # as the node sealed it, in base64
    name: str
    fee_minor: int
    gets_minor: int
    currency: str
    rate: str
    until_ns: int

    @property
    def sealed_quote(self) -> bytes:
        return base64.b64decode(self.quote)


class Promises:
    """Those of one session."""

    def __init__(
        self, store: SessionStore, sealer: Sealer, origin: Origin, msisdn: str, clock_ms: Callable[[], int]
    ) -> None:
        self._store, self._sealer, self._clock_ms = store, sealer, clock_ms
        self._context = ("promise", origin.gateway, origin.session_id, msisdn)
        self._begun_ms = origin.begun_ms

    async def is_number_reused(self) -> bool:
        """Whether an earlier session of this phone has asked this under the same number, within a day."""
        if self._begun_ms != EVER_MS:
            key = store_key(*self._context, "first")
            with contextlib.suppress(StoreDownError):
                if not await self._store.add(key, str(self._begun_ms or self._clock_ms()), DAY_S):
                    return int(await self._store.get(key) or self._begun_ms) < self._begun_ms
        return False

    async def answer(self, ask: AskOfMemory) -> Answer:
        """A store that is down keeps nothing and recalls nothing."""
        if isinstance(ask, AskDigest):
            return Answer("ok", digest=self._sealer.digest(*self._context, ask.pin))
        with contextlib.suppress(StoreDownError):
            if isinstance(ask, AskOffer):
                return Answer("ok", offer=await self._offer(ask))
            return Answer("ok", turn=await self._turn(ask))
        return Answer("ok")

    async def shown(self, screen: int, what: str) -> Promise | None:
        """What the screen behind so many inputs has promised for this order. None also where the store is down."""
        context = (*self._context, str(screen))
        with contextlib.suppress(StoreDownError):
            promise = self._opened(await self._store.get(store_key(*context)), context, Promise)
            if promise is not None and promise.what == what:
                return promise
        return None

    async def keep(self, screen: int, promise: Promise) -> Promise:
        """Stores the promise and returns the one to show, which a concurrent call may have stored first. Raises
        StoreDownError: a quote that is not stored must not be shown."""
        context = (*self._context, str(screen))
        if await self._store.add(store_key(*context), self._sealed(promise, context), PROMISE_S_MAX):
            return promise
        first = await self.shown(screen, promise.what)
        if first is None:
            raise StoreDownError("what was promised cannot be read")
        return first

    async def _offer(self, ask: AskOffer) -> Offer | None:
        context = (*self._context, str(ask.screen), ask.about if isinstance(ask.about, str) else what_of(ask.about))
        key, offer = store_key(*context), ask.keep
        if offer is not None:
            is_plain = offer.fee_minor is not None and offer == Offer(fee_minor=offer.fee_minor)
            if await self._store.add(
                key, str(offer.fee_minor) if is_plain else self._sealed(offer, context), PROMISE_S_MAX
            ):
                return offer
        stored = await self._store.get(key)
        return Offer(fee_minor=int(stored)) if stored and stored.isdecimal() else self._opened(stored, context, Offer)

    async def _turn(self, ask: AskTurn) -> Turn | None:
        # The input may be a PIN: without the edge's key, its place in the store must not lead back to it.
        context = (*self._context, "turn", self._sealer.digest(*self._context, str(ask.step), *ask.typed))
        if ask.keep is None:
            return self._opened(await self._store.get(store_key(*context)), context, Turn)
        await self._store.put(store_key(*context), self._sealed(ask.keep, context), SESSION_S_MAX)
        return ask.keep

    def _sealed(self, value: Promise | Offer | Turn, context: tuple[str, ...]) -> str:
        return self._sealer.seal_plain({"p": msgspec.to_builtins(value), "t": self._clock_ms()}, *context)

    def _opened(self, sealed: str | None, context: tuple[str, ...], kind: type[Value]) -> Value | None:
        if not sealed:
            return None
        plain = self._sealer.open_plain(sealed, *context, now_ms=self._clock_ms(), age_ms_max=PROMISE_S_MAX * 1_000)
        return None if plain is None else msgspec.convert(plain["p"], kind)
