"""One step of a session: finds the path that led to it, has the menu tell the screen, keeps what the next step needs.

Where the gateway sends the whole path, nothing is needed, and only when it began is noted. Elsewhere the path before
comes back in the gateway's token or from the session store. Payment ids follow from where the session began and from
the place of the PIN in its path, so whatever is sent again is the same payment; and a dropped session that is gone on
with is the same.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from kibubu_client import Client, KibubuError
from ussd_edge.catalogues import Languages
from ussd_edge.dropped import DroppedSessions
from ussd_edge.gateways.seam import Gateway, Phase, Step
from ussd_edge.lately import Lately
from ussd_edge.ledger import LedgerAnswers
from ussd_edge.ledger.holder import Holder
from ussd_edge.limits import (
    ANSWER_MS_MAX,
    KEEPING_S_MAX,
    LATELY_DEADLINE_S,
    REPLAY_CHARACTERS_MIN,
    REPLAY_MS_MAX,
    RETRY_MS_MAX,
    SESSION_S_MAX,
)
from ussd_edge.menu import resuming, texts
from ussd_edge.menu.answers import MAY_BE_STOPPED, SESSION_LOST
from ussd_edge.menu.asks import Asking, Result
from ussd_edge.menu.marks import Mark, stoppable_s, text_of
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.session import converse, dialled_inputs
from ussd_edge.menu.walk import GO_ON, Phone
from ussd_edge.menu.words import Words
from ussd_edge.places import Place, chosen
from ussd_edge.promises import Promises
from ussd_edge.sessions import EVER_MS, Dropped, Kept, Origin, Sealer, store_key
from ussd_edge.step_ids import StepIds
from ussd_edge.store import Found, SessionStore, StoreDownError


@dataclass(frozen=True, slots=True)
class _Call:
    """Who is answered in this step, and until when the ledger is waited for, by the event loop's clock."""

    holder: Holder
    phone: Phone
    until_s: float


@dataclass(slots=True)
class _Fallback:
    """What to show if the store is down or time runs out. A final screen is shown anyway, because what it reports has
    happened. Until the session is found (`is_placed`), the step may be the retry of one that paid."""

    words: Words
    is_placed: bool
    screen: Screen | None = None

    def shown(self) -> Screen:
        text = texts.BUSY if self.is_placed else texts.BROKEN
        return self.screen or Screen(self.words(text), ends=True, outcome="store_down")


class Steps:
    """`clock_ms` is the time of day, since several edges share a store."""

    def __init__(
        self,
        client: Client,
        store: SessionStore,
        sealer: Sealer,
        words_of: Mapping[str, Words],
        languages: Languages,
        *,
        clock_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        self._client = client
        self._store = store
        self._sealer = sealer
        self._words_of = words_of
        self._languages = languages
        self._currency = words_of[languages.default].currency
        self._clock_ms = clock_ms
        self._numbering = words_of[languages.default].numbering
        self._dropped = DroppedSessions(store, sealer, clock_ms)
        self._lately = Lately(store, clock_ms)

    async def take(self, gateway: Gateway, step: Step, within_s: float = ANSWER_MS_MAX / 1_000) -> tuple[Screen, str]:
        """The screen, and the token for a gateway that carries one. Returns `within_s`, even if store or ledger
        hang."""
        fallback = _Fallback(self._words_of[self._languages.default], is_placed=step.phase is Phase.BEGIN)
        ledger_until_s = asyncio.get_running_loop().time() + within_s - KEEPING_S_MAX
        try:
            async with asyncio.timeout(within_s) if self._store.waits else contextlib.nullcontext():
                return await self._taken(gateway, step, fallback, ledger_until_s)
        except (StoreDownError, TimeoutError):
            return fallback.shown(), ""

    async def _taken(
        self, gateway: Gateway, step: Step, fallback: _Fallback, ledger_until_s: float
    ) -> tuple[Screen, str]:
        holder = Holder(self._client, step.msisdn, self._currency.letters)
        language = await self._languages.language_of(holder)
        call = _Call(holder, Phone(step.msisdn, self._words_of, language, gateway.screen_septets_max), ledger_until_s)
        words = fallback.words = self._words_of[language]
        place = await self._place(gateway, step)
        if place is None:
            return Screen(words(texts.LOST), ends=True, outcome=SESSION_LOST), ""
        if place.pin_dialled:
            return Screen(words(texts.PIN_DIALLED), ends=True, outcome="pin_dialled"), ""
        if not place.inputs:
            place = await self._offering(gateway, step, place, call)
        place, fallback.is_placed = chosen(place), True
        screen = await self._screen(place, call)
        if place.is_unknown:
            place = self._begun_now(place) if _begins(screen) else replace(place, is_unknown=False)
        if screen.ends or screen.recap or screen.outcome == MAY_BE_STOPPED:
            fallback.screen = screen
        elif screen.language not in ("", language):
            await self._languages.choose(step.msisdn, screen.language)
        return screen, await self._kept_for_next(gateway, step, place, screen)

    # --- where the session stands -----------------------------------------------------------------------------------

    async def _place(self, gateway: Gateway, step: Step) -> Place | None:
        """None = the session is lost."""
        if step.phase is Phase.PATH:
            return await self._whole(gateway, step)
        if step.phase is Phase.BEGIN:
            return await self._begun(gateway, step)
        return await self._continued(gateway, step)

    async def _continued(self, gateway: Gateway, step: Step) -> Place | None:
        context = _context(gateway, step)
        found = Found(step.token) if gateway.carries_token else await self._store.get_session(store_key(*context))
        kept = self._opened(found.value, context, SESSION_S_MAX)
        if step.tail is not None and (kept is None or kept.ended or not (kept.inputs or kept.offered)):
            return await self._begun(gateway, step)  # a gateway that does not say which request is the first
        # An ended session has no later step to lose, unless the next session may have the same number.
        is_final = kept is not None and kept.ended and step.session_id and not gateway.numbers_come_again
        if found.may_be_stale and not is_final:
            if kept is None or kept.ended:
                return await self._begun(gateway, step)  # the fail-over may have lost this session's first screen
            # The phone may be answering a later screen than the one kept, so the input is not used.
            return Place(kept.origin, kept.inputs, kept.offered, is_repeated=True)
        if kept is None:
            return None
        if kept.is_repeated and not kept.ended and self._clock_ms() - kept.at_ms < REPLAY_MS_MAX:
            return Place(kept.origin, kept.inputs, kept.offered, is_repeated=True)  # the gateway's retry of that input
        typed = () if self._is_replay(kept, step.inputs[0]) else step.inputs
        return Place(kept.origin, kept.inputs + typed, kept.offered)

    async def _whole(self, gateway: Gateway, step: Step) -> Place:
        origin = Origin(gateway.name, step.session_id, EVER_MS if gateway.is_unique(step.session_id) else 0)
        with contextlib.suppress(StoreDownError):  # only resuming a dropped session needs the store
            kept = await self._stored(gateway, step)
            if kept is not None:
                return Place(kept.origin, step.inputs, kept.offered)
            dropped = None if step.inputs else await self._dropped.before(step.msisdn, origin)
            if dropped is not None:
                return Place(origin, (), dropped, is_unknown=True)
        return Place(origin, step.inputs, is_unknown=not origin.begun_ms)

    async def _begun(self, gateway: Gateway, step: Step) -> Place:
        tail = dialled_inputs(step.tail or (), self._currency, self._numbering)
        if tail is None:
            return Place(Origin(gateway.name, step.session_id), (), pin_dialled=True)
        now_ms = self._clock_ms()
        origin = Origin(gateway.name, f"{step.session_id}.{secrets.token_hex(8)}", EVER_MS)
        if step.session_id and not gateway.carries_token:
            kept = await self._stored(gateway, step)
            if kept is not None and not kept.ended and now_ms - kept.at_ms < REPLAY_MS_MAX:
                return Place(kept.origin, kept.inputs, kept.offered)
            retry_ms_max = REPLAY_MS_MAX if gateway.numbers_come_again else RETRY_MS_MAX
            if kept is not None and now_ms - kept.at_ms < retry_ms_max:
                origin = kept.origin  # all of it is sent again
        return Place(origin, tail, None if tail else await self._dropped.before(step.msisdn, origin))

    def _begun_now(self, place: Place) -> Place:
        origin = place.origin
        return replace(place, origin=replace(origin, begun_ms=origin.begun_ms or self._clock_ms()))

    def _is_replay(self, kept: Kept, typed: str) -> bool:
        """A gateway's retry, where neither a token nor a sequence number tells: nobody types the same number, or reads
        that a PIN was wrong and types another, within a second."""
        if not kept.inputs or len(typed) < REPLAY_CHARACTERS_MIN or self._clock_ms() - kept.at_ms >= REPLAY_MS_MAX:
            return False
        return kept.inputs[-1] == typed or isinstance(kept.inputs[-1], Mark)

    # --- the screen -------------------------------------------------------------------------------------------------

    async def _offering(self, gateway: Gateway, step: Step, place: Place, call: _Call) -> Place:
        """Finds what the first screen tells of the last session, and stores it if the gateway sends whole paths."""
        dropped = await self._looked_up(place.offered, call) if place.offered else await self._sent_lately(place, call)
        if dropped is None or await _is_overtaken(dropped, place, call.holder):
            return replace(place, offered=None)
        if step.phase is Phase.PATH:
            place = self._begun_now(place)
            try:
                await self._store_session(gateway, step, Kept(place.origin, (), self._clock_ms(), dropped))
            except StoreDownError:
                return replace(place, offered=None)
        return replace(place, offered=dropped, is_unknown=False)

    async def _looked_up(self, dropped: Dropped, call: _Call) -> Dropped:
        if dropped.recap and not resuming.offers_key(dropped.recap):
            return dropped
        tried_s = (self._clock_ms() - dropped.tried_ms) / 1_000 if dropped.tried_ms else None
        asking = resuming.look_up(dropped.inputs, tried_s, call.phone, only_looks=dropped.looks)
        left = await self._run(asking, dropped.origin, call)
        return Dropped(dropped.origin, left.inputs, dropped.tried_ms if left.looks else 0, left.looks, left.recap)

    async def _sent_lately(self, place: Place, call: _Call) -> Dropped | None:
        with contextlib.suppress(StoreDownError):
            if lost_ms := await self._lately.lost_ms():
                soon = replace(call, until_s=min(call.until_s, asyncio.get_running_loop().time() + LATELY_DEADLINE_S))
                asking = resuming.lately(lost_ms, self._words_of[call.phone.language])
                if recap := await self._run(asking, place.origin, soon):
                    return Dropped(place.origin, (), looks=True, recap=recap)
        return None

    async def _screen(self, place: Place, call: _Call) -> Screen:
        dropped = place.offered
        if dropped is None:
            return await self._run(converse(place.inputs, call.phone, is_resumed=place.is_resumed), place.origin, call)
        if GO_ON in map(text_of, place.inputs):
            dropped = await self._looked_up(dropped, call)
        return await self._run(resuming.first_screen(dropped.recap, place.inputs, call.phone), place.origin, call)

    async def _run(self, asking: Asking[Result], origin: Origin, call: _Call) -> Result:
        promises = Promises(self._store, self._sealer, origin, call.phone.number, self._clock_ms)
        ids = StepIds(origin, call.phone.number, self._clock_ms())
        return await LedgerAnswers(call.holder, ids, promises).run(asking, call.until_s)

    # --- what is kept -----------------------------------------------------------------------------------------------

    async def _kept_for_next(self, gateway: Gateway, step: Step, place: Place, screen: Screen) -> str:
        """An ended session is stored without its last input, so that a retry of that input is the same step."""
        if place.offered is None and (step.inputs or step.tail):  # a first screen leaves the last session as it is
            await self._dropped.remember(step.msisdn, place.origin, screen)
        if step.phase is Phase.PATH:
            if place.is_unknown:
                with contextlib.suppress(StoreDownError):
                    await self._store_session(gateway, step, Kept(place.origin, (), self._clock_ms()))
            return ""
        if screen.ends and gateway.carries_token:
            return ""
        path = screen.path[:-1] if screen.ends and step.phase is Phase.INPUT else screen.path
        kept = Kept(
            place.origin, path, self._clock_ms(), place.offered, ended=screen.ends, is_repeated=place.is_repeated
        )
        if gateway.carries_token:
            return self._sealer.seal(kept, *_context(gateway, step))
        with contextlib.suppress(*([StoreDownError] if screen.ends else [])):  # a final screen is shown in any case
            await self._store_session(gateway, step, kept)
        return ""

    async def _stored(self, gateway: Gateway, step: Step) -> Kept | None:
        context = _context(gateway, step)
        return self._opened(await self._store.get(store_key(*context)), context, SESSION_S_MAX)

    async def _store_session(self, gateway: Gateway, step: Step, kept: Kept) -> None:
        context = _context(gateway, step)
        put = self._store.put if step.phase is Phase.PATH or kept.ended else self._store.put_session
        await put(store_key(*context), self._sealer.seal(kept, *context), SESSION_S_MAX)

    def _opened(self, sealed: str | None, context: tuple[str, ...], seconds_max: int) -> Kept | None:
        if not sealed:
            return None
        return self._sealer.open(sealed, *context, now_ms=self._clock_ms(), age_ms_max=seconds_max * 1_000)


async def _is_overtaken(dropped: Dropped, place: Place, holder: Holder) -> bool:
    """Whether the phone has paid since the last step that this store saw. The session may have been finished on another
    edge, or while the store was down, so "nothing was paid" must not be said."""
    if place.offered is None or dropped.looks or stoppable_s(dropped.inputs):
        return False
    with contextlib.suppress(KibubuError):
        return await holder.last_pay_ms() > place.offered.at_ms > 0
    return False


def _begins(screen: Screen) -> bool:
    """Whether the step may begin a session. One with a PIN in its path may be a late retry, and does not."""
    return not screen.ends and all(one and isinstance(one, str) for one in screen.path)


def _context(gateway: Gateway, step: Step) -> tuple[str, ...]:
    return ("session", gateway.name, step.session_id, step.msisdn)
