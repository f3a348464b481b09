"""This module stores what a screen showed until it is answered, and each phone's last session for its next dial.

A screen can show a rate, a fee and payee, the keys of a list, or a field to correct. These are stored in the session
store under that screen's position, so a repeated request shows the same screen.

A PIN pays at the rate that the last screen showed, or not at all. If the store has lost the rate, the customer sees a
new one.
"""

from __future__ import annotations

import base64
import contextlib
from dataclasses import dataclass

from msgspec.structs import replace

from kibubu_client.taxes import Taxes
from ussd_edge.limits import DAY_S, RESUME_S_MAX, SESSION_S_MAX, SHOWN_SCREEN_S_MAX
from ussd_edge.menu.answers import MAY_BE_STOPPED, NOT_APPLIED, PROCESSING, SESSION_LOST, UNKNOWN, Answer, Offer
from ussd_edge.menu.asks import AskDigest, AskInputResult, AskOffer, AskOfMemory
from ussd_edge.menu.marks import InputResult, stoppable_s
from ussd_edge.menu.paging import Screen
from ussd_edge.sessions import UNIQUE_ID_MS, DroppedSession, Origin, StoredSession
from ussd_edge.step_ids import purpose_of
from ussd_edge.store import Context, Records, StoreDownError

# After these outcomes the stored session stays, so that the next dial can report the real result. That includes a
# customer who reads "we still do not know" and leaves by Exit.
_UNDECIDED_OUTCOMES = frozenset({UNKNOWN, NOT_APPLIED, SESSION_LOST, "exit"})


@dataclass(frozen=True, slots=True)
class ShownQuote:
    """The signed quote of a remittance or an outgoing payment, as a screen showed it.

    `what` identifies its order.
    """

    what: str
    quote: str  # the node's opaque quote, in base64
    name: str
    fee_minor: int
    gets_minor: int
    currency: str
    rate: str
    until_ns: int
    hides_name: bool = False
    number: str = ""  # the recipient of an outgoing payment
    institution_name: str = ""
    taxes: Taxes = ()

    @property
    def sealed_quote(self) -> bytes:
        return base64.b64decode(self.quote)


class ShownScreens:
    """Stores and loads what the screens of one session showed."""

    __slots__ = ("_begun_ms", "_context", "_records")

    def __init__(self, records: Records, origin: Origin, msisdn: str) -> None:
        self._records, self._begun_ms = records, origin.begun_ms
        self._context: Context = ("promise", origin.gateway, origin.session_id, msisdn)
        if origin.follows_ms:  # what an earlier session with this ID was shown does not bind this one
            self._context += (f"after {origin.follows_ms}",)

    async def is_session_id_reused(self) -> bool:
        """Return whether an earlier session of this phone made this check under the same session ID, within a day."""
        if self._begun_ms != UNIQUE_ID_MS:
            records, context = self._records, (*self._context[:4], "first")
            with contextlib.suppress(StoreDownError):
                if not await records.add(context, str(self._begun_ms or records.clock_ms()), DAY_S):
                    return int(await records.get(context, str, DAY_S) or self._begun_ms) < self._begun_ms
        return False

    async def offer(self, ask: AskOffer) -> Answer:
        """Store or load a screen's offer. If the store is down, the answer has no offer."""
        about = ask.about
        context = self._context + (f"{ask.screen}", about if isinstance(about, str) else purpose_of(about))  # noqa: RUF005
        try:
            if ask.to_store is not None and await self._records.add(context, ask.to_store, SHOWN_SCREEN_S_MAX):
                return Answer("ok", offer=ask.to_store)
            return Answer("ok", offer=await self._records.get(context, Offer, SHOWN_SCREEN_S_MAX))
        except StoreDownError:
            return Answer("ok")

    async def answer(self, ask: AskOfMemory) -> Answer:
        if isinstance(ask, AskOffer):
            return await self.offer(ask)
        if isinstance(ask, AskDigest):
            return Answer("ok", digest=self._records.sealer.digest(*self._context, ask.pin))
        with contextlib.suppress(StoreDownError):
            return Answer("ok", result=await self._input_result(ask))
        return Answer("ok")

    async def quote(self, screen: int, what: str) -> ShownQuote | None:
        """Return the quote that this screen showed for the order, or None if it showed none or the store is down."""
        with contextlib.suppress(StoreDownError):
            for context in self._quote_keys(screen, what):
                shown_quote = await self._records.get(context, ShownQuote, SHOWN_SCREEN_S_MAX)
                if shown_quote is not None and shown_quote.what == what:
                    return shown_quote
        return None

    async def keep(self, screen: int, shown_quote: ShownQuote) -> ShownQuote:
        """Store the quote, and return the one to show, which a concurrent call may have stored first.

        Raises StoreDownError, because a quote that is not stored must not be shown.
        """
        for context in self._quote_keys(screen, shown_quote.what):
            if await self._records.add(context, shown_quote, SHOWN_SCREEN_S_MAX):
                return shown_quote
            if (first := await self.quote(screen, shown_quote.what)) is not None:
                return first
        raise StoreDownError("the stored quote cannot be read")

    def _quote_keys(self, screen: int, what: str) -> tuple[Context, Context]:
        """Return the two store keys of a quote.

        Edges of earlier releases use only the first. The second is used if a session ID recurs with another order.
        """
        return (*self._context, str(screen)), (*self._context, str(screen), "rate", what)

    async def _input_result(self, ask: AskInputResult) -> InputResult | None:
        # The input may be a PIN, so the store key must not reveal it to somebody without the edge's key.
        context = (*self._context, "turn", self._records.sealer.digest(*self._context, str(ask.step), *ask.typed))
        if ask.to_store is None:
            return await self._records.get(context, InputResult, SHOWN_SCREEN_S_MAX)
        await self._records.put(context, ask.to_store, SESSION_S_MAX)
        return ask.to_store


class DroppedSessions:
    """Stores and finds dropped sessions. If the store is down, a phone starts a new session.

    An edge cannot know whether a screen arrived, so every session counts as dropped. An unfinished session is stored to
    be resumed, and one that ended with a payment is stored to repeat its result. The result also has a key of its own,
    because a late copy of an earlier request stores its session as unfinished again.
    """

    def __init__(self, records: Records) -> None:
        self._records = records

    async def remember(self, msisdn: str, origin: Origin, screen: Screen) -> None:
        records, path, outcome = self._records, screen.path, screen.outcome
        if outcome == PROCESSING and screen.ends:  # the next dial asks the ledger whether it was delivered
            stored = StoredSession(origin, path[:-1], records.clock_ms(), tried=True)
        elif screen.recap:  # an edge of an earlier release ignores `recap` and uses the path
            stored = StoredSession(origin, path[:-1] if screen.ends else (), records.clock_ms(), recap=screen.recap)
        elif screen.depth:
            stored = StoredSession(origin, path, records.clock_ms())
        elif outcome == UNKNOWN and not stoppable_s(path[:-1]):
            stored = StoredSession(origin, path[:-1], records.clock_ms(), tried=True)
        elif outcome in _UNDECIDED_OUTCOMES:
            return
        else:
            stored = None
        context = "dropped", msisdn
        try:
            await (records.drop(context) if stored is None else records.put(context, stored, RESUME_S_MAX))
            if stored is not None and (stored.recap or stored.tried or outcome == MAY_BE_STOPPED):
                await records.put(("result", msisdn), replace(stored, inputs=stored.inputs or path[:-1]), RESUME_S_MAX)
        except StoreDownError:
            return

    async def before(self, msisdn: str, origin: Origin) -> DroppedSession | None:
        """Return the phone's session before the one with this origin, or None."""
        try:
            stored = await self._records.get(("dropped", msisdn), StoredSession, RESUME_S_MAX)
            if stored is not None and not (stored.recap or stored.tried):
                result = await self._records.get(("result", msisdn), StoredSession, RESUME_S_MAX)
                stored = result if result is not None and _continues(result, stored) else stored
        except StoreDownError:
            return None
        if stored is None or (stored.origin.has_id_of(origin) and not origin.follows_ms):
            return None
        return DroppedSession(
            stored.origin,
            stored.inputs,
            stored.at_ms if stored.tried else 0,
            bool(stored.recap),
            stored.recap,
            stored.at_ms,
        )

    async def has_other_layout(self, msisdn: str) -> bool:
        """Return whether an edge with another menu layout or session key showed the phone's last screen."""
        try:
            return await self._records.is_foreign(("dropped", msisdn))
        except StoreDownError:
            return False


def _continues(result: StoredSession, unfinished: StoredSession) -> bool:
    is_same_session = replace(unfinished.origin, doubted_ms=result.origin.doubted_ms) == result.origin
    return is_same_session and result.inputs[: len(unfinished.inputs)] == unfinished.inputs
