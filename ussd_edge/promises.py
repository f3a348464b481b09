"""Quotes between the screen that showed them and the PIN that takes them.

The node keeps no quote: it is sealed and lies here, in the session store, under the place of the screen that showed it.
A screen that is asked for again shows the same one. A PIN takes the one that the last screen before it showed, or none:
a store that has forgotten costs a customer one more look at the rate, and never pays at another one. Of a payment at
home only the fee is kept, a number that says nothing of anybody: it never costs more than was shown.
"""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Any

from ussd_edge.limits import PROMISE_S_MAX
from ussd_edge.sessions import Origin, Sealer, store_key
from ussd_edge.store import SessionStore, StoreDownError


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

    async def shown(self, screen: int, what: str) -> Promise | None:
        """What the screen behind so many inputs has promised for this order. None also where the store is down."""
        context = (*self._context, str(screen))
        with contextlib.suppress(StoreDownError):
            sealed = await self._store.get(store_key(*context))
            plain: Any = None
            if sealed:
                plain = self._sealer.open_plain(
                    sealed, *context, now_ms=self._clock_ms(), age_ms_max=PROMISE_S_MAX * 1_000
                )
            if isinstance(plain, dict) and plain["p"]["what"] == what:
                return Promise(**plain["p"])
        return None

    async def fee_shown(self, screen: int, what: str) -> int | None:
        """The fee that the screen showed. None also if the store is down: then the current fee applies."""
        with contextlib.suppress(StoreDownError):
            fee = await self._store.get(store_key(*self._context, str(screen), what))
            return int(fee) if fee else None
        return None

    async def keep_fee(self, screen: int, what: str, fee_minor: int) -> None:
        with contextlib.suppress(StoreDownError):
            await self._store.add(store_key(*self._context, str(screen), what), str(fee_minor), PROMISE_S_MAX)

    async def keep(self, screen: int, promise: Promise) -> Promise:
        """Stores the promise and returns the one to show, which a concurrent call may have stored first. Raises
        StoreDownError: a quote that is not stored must not be shown."""
        context = (*self._context, str(screen))
        plain = {"p": asdict(promise), "t": self._clock_ms()}
        sealed = self._sealer.seal_plain(plain, *context)
        if await self._store.add(store_key(*context), sealed, PROMISE_S_MAX):
            return promise
        first = await self.shown(screen, promise.what)
        if first is None:
            raise StoreDownError("what was promised cannot be read")
        return first
