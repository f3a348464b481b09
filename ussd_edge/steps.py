"""This module answers one step of a session: it finds the earlier inputs, runs the menu, and stores what the next step
needs.

A gateway either sends all inputs each time, or the earlier ones come from its token or from the session store. Payment
IDs are derived from the session's origin and the index of the PIN among its inputs. So a repeated request is the same
payment, and so is a dropped session that is resumed.

The edge caches each live session's profile and progress through the menu. The cache only saves work: an edge without it
reads the profile again, replays the inputs, and shows the same screen.

Concurrent steps advance in stages (see `Lockstep`). A step that brings only the last input does not pause between
reading and storing its session, because a concurrent copy of an earlier request could overwrite its stored inputs.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from kibubu_client import Client, KibubuError
from ussd_edge import limits, session_position
from ussd_edge.catalogues import Languages
from ussd_edge.gateways.interface import Gateway, Phase, Step
from ussd_edge.ledger import Deadlines, LedgerAnswers
from ussd_edge.ledger.caches import InstitutionCache, PhoneReader
from ussd_edge.limits import LIVE_SESSION_MS_MAX, REPLAY_MS_MAX, RETRY_MS_MAX, SESSION_S_MAX, SHOWN_SCREEN_S_MAX
from ussd_edge.lockstep import NEXT_STAGE
from ussd_edge.menu import fields, resuming, texts
from ussd_edge.menu.answers import MAY_BE_STOPPED, SESSION_LOST
from ussd_edge.menu.marks import Input, Mark, WrongPin, stoppable_s, text_of
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.session import Progress, dialled_inputs, has_pin, run_menu, run_menu_in_stages
from ussd_edge.menu.state import CONTINUE, Phone
from ussd_edge.menu.words import Words
from ussd_edge.session_memory import DroppedSessions
from ussd_edge.session_position import SessionPosition, after_resume_choice
from ussd_edge.sessions import UNIQUE_ID_MS, Doubt, DroppedSession, LastInput, Origin, StoredSession
from ussd_edge.store import Context, Records, StoreDownError, StoreLossDetector

_PATH = Phase.PATH  # Reading an enum's member is slow.


class _Cached:
    """This edge's cache of one live session."""

    __slots__ = ("answers", "phone", "progress", "reader", "until_ms", "words")

    def __init__(self, reader: PhoneReader, phone: Phone, until_ms: int) -> None:
        self.reader, self.phone, self.until_ms, self.words = reader, phone, until_ms, phone.words_of[phone.language]
        self.progress: Progress | None = None
        self.answers: LedgerAnswers | None = None  # bound to the origin that `progress` belongs to


class _Call(Struct, gc=False):
    """The state of one step, which determines the screen to show if the store is down or time runs out."""

    gateway: Gateway
    step: Step
    context: Context
    until_s: float  # the deadline of ledger calls, by the event loop's clock
    words: Words
    # All inputs, once the session is found. Until then, the step may be the retry of one that paid.
    inputs: tuple[Input, ...] | None = None
    stored: StoredSession | None = None  # the session's record before this step
    is_input_ignored: bool = False
    is_repeat_slow: bool = False  # the input equals the last one, and a person had the time to type it
    doubt: int = Doubt.NONE
    screen: Screen | None = None  # a final screen is shown in any case, because what it reports has happened

    def fallback(self) -> Screen:
        typed, currency = [text_of(one) for one in self.inputs or ()], self.words.currency
        may_have_paid = (
            (self.inputs is None and self.step.phase is not Phase.BEGIN)
            or has_pin(typed, currency, self.words.layout)
            or any(not one or fields.SECRET.accepts(one, currency) for one in typed)
        )
        text = texts.BROKEN if may_have_paid else texts.BUSY_READING  # the session before this one may have paid
        return self.screen or Screen(self.words(text), ends=True, outcome="store_down")


class Steps:
    def __init__(
        self, client: Client, records: Records, words_of: Mapping[str, Words], languages: Languages,
        institutions: InstitutionCache, refuses_dialled_pin: bool,
    ) -> None:  # fmt: skip
        self._client = client
        self._institutions = institutions
        self._records = records
        self._clock_ms = records.clock_ms
        self._words_of = words_of
        self._languages = languages
        self._refuses_dialled_pin = refuses_dialled_pin
        self._words = words_of[languages.default]
        self._currency, self._layout = self._words.currency, self._words.layout
        self._dropped = DroppedSessions(records)
        self._store_loss = StoreLossDetector(records.store, records.clock_ms)
        self._cache: OrderedDict[Context, _Cached] = OrderedDict()
        self._deadlines = Deadlines()
        self._loop = self._deadlines.loop

    def take(self, gateway: Gateway, step: Step, within_s: float) -> Awaitable[tuple[Screen, str]]:
        """Return the screen, and the token for a gateway that carries one. It returns within `within_s`, even if the
        store or the ledger hangs."""
        context = ("session", gateway.name, step.session_id, step.msisdn)
        call = _Call(gateway, step, context, self._loop.time() + within_s - limits.STORING_S_MAX, self._words)
        return self._answer_within(call, within_s) if self._records.store.is_remote else self._answer_step(call)

    async def _answer_within(self, call: _Call, within_s: float) -> tuple[Screen, str]:
        try:
            async with asyncio.timeout(within_s):
                return await self._answer_step(call)
        except TimeoutError:
            return call.fallback(), ""

    async def _answer_step(self, call: _Call) -> tuple[Screen, str]:
        step = call.step
        cached = self._cache.pop(call.context, None)  # so two concurrent steps of a session never share it
        sends_path = step.phase is _PATH
        try:
            if (
                cached is None
                or cached.until_ms < self._clock_ms()
                or (not step.inputs if sends_path else step.tail is not None)
            ):
                cached = await self._read_phone(call.gateway, step)
                await NEXT_STAGE
            cached.reader.error = None  # a read that failed in an earlier step is tried again
            call.words = cached.words
            place = await (self._find_by_path(call, cached) if sends_path else self._find_by_last_input(call, cached))
            if place is None or place.pin_dialled:
                if place is None or (sends_path and await _may_have_paid(cached.reader)):
                    return Screen(call.words(texts.LOST), ends=True, outcome=SESSION_LOST), ""
                return Screen(call.words(texts.PIN_DIALLED), ends=True, outcome="pin_dialled"), ""
            if not place.inputs:
                place = await self._with_recap(place, cached, call)
            if place.offered is not None:
                place = after_resume_choice(place)
            call.inputs = place.inputs
            if sends_path:
                await NEXT_STAGE
            if place.offered is None:
                screen = await self._menu_screen(place, cached, call)
            else:
                screen = await self._first_screen(place, place.offered, cached, call)
            if place.is_unknown:
                place = self._with_start_time(place) if _may_be_first_step(screen) else replace(place, is_unknown=False)
            if screen.ends or screen.recap or screen.outcome == MAY_BE_STOPPED:
                call.screen = screen
            elif screen.language != cached.phone.language and screen.language:
                await self._languages.choose(step.msisdn, screen.language)
            else:
                self._cache[call.context] = cached
                if len(self._cache) > limits.LIVE_SESSIONS_MAX:
                    self._cache.popitem(last=False)
            if sends_path:
                await NEXT_STAGE
            if place.offered is None and (step.inputs or step.tail):  # a first screen keeps the dropped session
                await self._dropped.remember(step.msisdn, place.origin, screen)
            if not sends_path:
                return screen, await self._store_for_next_step(place, screen, call)
            if place.is_unknown or screen.ends or (screen.path and type(screen.path[-1]) is not str):
                await self._store_by_path(place, screen, call, cached)
        except StoreDownError, TimeoutError:
            return call.fallback(), ""
        return screen, ""

    async def _read_phone(self, gateway: Gateway, step: Step) -> _Cached:
        reader = PhoneReader(self._client, step.msisdn, self._currency.letters)
        language = await self._languages.language_of(reader)
        phone = Phone(step.msisdn, self._words_of, language, gateway.screen_septets_max, gateway.repeats_are_ambiguous)
        return _Cached(reader, phone, self._clock_ms() + LIVE_SESSION_MS_MAX)

    # --- finding the session ----------------------------------------------------------------------------------------

    async def _find_by_last_input(self, call: _Call, cached: _Cached) -> SessionPosition | None:
        """Return the session for a gateway that sends only the last input, or None if it is lost."""
        gateway, step, context = call.gateway, call.step, call.context
        if step.phase is Phase.BEGIN:
            return await self._begin_session(call)
        if gateway.carries_token:
            sealer, age_ms_max = self._records.sealer, SESSION_S_MAX * 1_000
            stored = sealer.open(step.token, *context, now_ms=self._clock_ms(), age_ms_max=age_ms_max)
            may_be_stale = False
        else:
            stored, may_be_stale = await self._records.get_session(context, SESSION_S_MAX)
        if step.tail is not None and (stored is None or stored.ended or not (stored.inputs or stored.offered)):
            return await self._begin_session(call)  # a gateway that does not say which request is the first
        if step.tail and stored is not None and self._clock_ms() - stored.at_ms > RETRY_MS_MAX:
            return await self._begin_session(call)  # unlike the bare code, a dial-through code is no till or amount
        call.doubt = stored.last.doubt if stored and stored.last and not stored.ended else Doubt.NONE
        # An ended session has no later step to lose, unless the next session may have the same number.
        is_final = stored is not None and stored.ended and step.session_id and not gateway.reuses_session_ids
        is_stale = may_be_stale and not is_final
        if is_stale and (stored is None or stored.ended):  # the fail-over may have lost this session's first screen
            return await self._begin_session(call)
        if stored is None:
            return None
        # The phone may be answering a later screen than the stored one, so neither the input nor its retry is used.
        if is_stale or (stored.is_repeated and not stored.ended and self._clock_ms() - stored.at_ms < REPLAY_MS_MAX):
            return SessionPosition(stored.origin, stored.inputs, stored.offered, is_repeated=True)
        if not await self._is_late_copy(step.inputs[0].strip(), stored, call, cached):
            typed = await self._new_input(step.inputs[0], stored, call, cached)
        elif stored.ended:
            return None  # The session must not return to the screen before its payment.
        else:
            typed, call.is_repeat_slow = None, True
        call.stored, call.is_input_ignored = stored, typed is None
        inputs = stored.inputs if typed is None else (*stored.inputs, typed)
        return SessionPosition(stored.origin, inputs, stored.offered)

    async def _is_late_copy(self, sent: str, stored: StoredSession, call: _Call, cached: _Cached) -> bool:
        """Return whether a request must be read as a copy of one from before the session's last input."""
        if (last := stored.last) is None or not (last.wrong_pins or sent in stored.inputs):
            return False
        digest = self._records.sealer.digest(*call.context, sent)
        if digest == last.digest and not stored.ended:
            return False
        if digest not in last.wrong_pins and not session_position.was_entered(sent, stored.inputs):
            return False
        shown = await self._menu_screen(SessionPosition(stored.origin, stored.inputs), cached, call)
        if stored.ended:
            return shown.expected.is_secret and not session_position.may_be_key(sent, shown)
        return session_position.is_late_copy(sent, shown, call.words)

    async def _new_input(self, sent: str, stored: StoredSession, call: _Call, cached: _Cached) -> str | None:
        """Return the input that the customer means, or None if the request is a repeat or the session is paused."""
        if stored.last is None:
            return None if self._is_replay(stored, sent) else sent
        sealer, doubt = self._records.sealer, call.doubt
        typed = session_position.meant_input(sent, stored.last, sealer, call.context)
        if typed is None:
            call.is_repeat_slow = self._clock_ms() - stored.at_ms >= REPLAY_MS_MAX
        elif doubt and not session_position.is_again(sent.strip(), stored.last, sealer, call.context):
            shown = await self._menu_screen(SessionPosition(stored.origin, stored.inputs), cached, call)
            call.doubt = session_position.doubt_after_input(doubt, typed, shown, call.words)
        else:
            call.doubt = Doubt.NONE
        return None if Doubt.PAUSED in (doubt, call.doubt) else typed

    async def _find_by_path(self, call: _Call, cached: _Cached) -> SessionPosition | None:
        """Return the session for a gateway that sends all inputs. This also works without the store."""
        gateway, step = call.gateway, call.step
        try:
            stored = await self._records.get(call.context, StoredSession, SHOWN_SCREEN_S_MAX)
            # An older record is from an earlier session with the same ID. A dial counts as a retry only briefly.
            if stored is not None and self._clock_ms() - stored.at_ms <= (
                SESSION_S_MAX * 1_000 if step.inputs or stored.origin.begun_ms == UNIQUE_ID_MS else RETRY_MS_MAX
            ):
                if stored.decided_inputs and self._may_begin_again(stored, step):
                    stored = replace(stored, origin=self._doubted(stored.origin))
                    await self._records.put(call.context, stored, SHOWN_SCREEN_S_MAX)
                call.stored = stored
                return SessionPosition(stored.origin, step.inputs, stored.offered)
            origin = _origin_of(gateway, step, stored, cached.reader.decided_ns)
            if self._refuses_dialled_pin and has_pin(step.inputs, self._currency, self._layout):
                # A store that has just lost its data may have seen this session, and the PIN may have paid.
                return None if await self._store_loss.is_new() else SessionPosition(origin, (), pin_dialled=True)
            dropped = None if step.inputs else await self._dropped.before(step.msisdn, origin)
        except StoreDownError:
            origin, dropped = _origin_of(gateway, step, None, 0), None
            if not origin.begun_ms:
                origin = replace(origin, doubted_ms=self._clock_ms() - RETRY_MS_MAX)
        is_unknown = dropped is not None or not origin.begun_ms or self._refuses_dialled_pin
        return SessionPosition(origin, step.inputs, dropped, is_unknown=is_unknown)

    def _may_begin_again(self, stored: StoredSession, step: Step) -> bool:
        """Return whether a request after the session's PIN may be the first of another session."""
        if self._refuses_dialled_pin and stored.ended and self._clock_ms() - stored.at_ms > RETRY_MS_MAX:
            return True
        return len(step.inputs) < stored.decided_inputs

    def _doubted(self, origin: Origin) -> Origin:
        """Return the origin for what is either a repeated session or a new one.

        It keeps its payment IDs, so it cannot pay twice, and it shows no result that the ledger already had.
        """
        return replace(origin, doubted_ms=self._clock_ms() + limits.DAY_S * 1_000)

    async def _begin_session(self, call: _Call) -> SessionPosition:
        gateway, step, context = call.gateway, call.step, call.context
        tail = dialled_inputs(step.tail or (), self._currency, self._layout)
        if tail is None:
            return SessionPosition(Origin(gateway.name, step.session_id), (), pin_dialled=True)
        now_ms = self._clock_ms()
        origin = Origin(gateway.name, f"{step.session_id}.{secrets.token_hex(8)}", UNIQUE_ID_MS)
        if step.session_id and not gateway.carries_token:
            stored = await self._records.get(context, StoredSession, SESSION_S_MAX)
            if stored is not None and not stored.ended and now_ms - stored.at_ms < REPLAY_MS_MAX:
                call.stored = stored
                return SessionPosition(stored.origin, stored.inputs, stored.offered)
            retry_ms_max = REPLAY_MS_MAX if gateway.reuses_session_ids else RETRY_MS_MAX
            if stored is not None and now_ms - stored.at_ms < retry_ms_max:
                # The gateway may be repeating the whole session.
                origin = self._doubted(stored.origin) if stored.ended or stored.inputs != tail else stored.origin
        return SessionPosition(origin, tail, None if tail else await self._dropped.before(step.msisdn, origin))

    def _with_start_time(self, place: SessionPosition) -> SessionPosition:
        if place.origin.begun_ms:
            return place
        return replace(place, origin=replace(place.origin, begun_ms=self._clock_ms()))

    def _is_replay(self, stored: StoredSession, typed: str) -> bool:
        """Return whether an input is the gateway's retry, if the session's record has no last input.

        Within a second, nobody types the same number again, or reads that a PIN was wrong and types another.
        """
        is_prompt = self._clock_ms() - stored.at_ms < REPLAY_MS_MAX
        if not stored.inputs or len(typed) < limits.REPLAY_CHARACTERS_MIN or not is_prompt:
            return False
        return stored.inputs[-1] == typed or isinstance(stored.inputs[-1], Mark)

    # --- the screen -------------------------------------------------------------------------------------------------

    async def _with_recap(self, place: SessionPosition, cached: _Cached, call: _Call) -> SessionPosition:
        """Find the first screen's recap of the last session, and store it if the gateway sends whole paths."""
        if place.offered is not None:
            dropped: DroppedSession | None = await self._look_up_dropped(place.offered, cached, call)
        else:
            dropped = await self._sent_before_store_loss(place, cached, call)
        if dropped is None or await _has_paid_since(dropped, place, cached.reader):
            return place if place.offered is None else replace(place, offered=None)
        if call.step.phase is _PATH:
            place = self._with_start_time(place)
            try:
                await self._records.put(
                    call.context, StoredSession(place.origin, (), self._clock_ms(), dropped), SHOWN_SCREEN_S_MAX
                )
            except StoreDownError:
                return replace(place, offered=None)
        return replace(place, offered=dropped, is_unknown=False)

    async def _look_up_dropped(self, dropped: DroppedSession, cached: _Cached, call: _Call) -> DroppedSession:
        if dropped.recap and not resuming.offers_key(dropped.recap):
            return dropped
        cached.reader.use_leader()  # only the leader may say whether money moved
        tried_s = (self._clock_ms() - dropped.tried_ms) / 1_000 if dropped.tried_ms else None
        asking = resuming.look_up(dropped.inputs, tried_s, cached.phone, is_check_only=dropped.is_check_only)
        left = await self._answers(cached, dropped.origin).run(asking, call.until_s)
        return DroppedSession(
            dropped.origin, left.inputs, dropped.tried_ms if left.is_check_only else 0, left.is_check_only, left.recap
        )

    async def _sent_before_store_loss(
        self, place: SessionPosition, cached: _Cached, call: _Call
    ) -> DroppedSession | None:
        try:
            lost_ms = await self._store_loss.lost_ms(cached.reader.paid_times_ns())
        except StoreDownError:
            return None
        if not lost_ms:
            return None
        answers = self._answers(cached, place.origin)
        until_s = min(call.until_s, self._loop.time() + limits.STORE_LOSS_DEADLINE_S)
        recap = await answers.run(resuming.recap_after_store_loss(lost_ms, call.words), until_s)
        return DroppedSession(place.origin, (), is_check_only=True, recap=recap) if recap else None

    def _menu_screen(self, place: SessionPosition, cached: _Cached, call: _Call) -> Awaitable[Screen]:
        answers = cached.answers
        if answers is None or (answers.origin is not place.origin and answers.origin != place.origin):
            answers, cached.progress = self._answers(cached, place.origin), Progress()
            cached.answers = answers
        run = run_menu_in_stages if (in_stages := call.step.phase is _PATH) else run_menu
        asking = run(place.inputs, cached.phone, place.is_resumed, cached.progress)
        return answers.run(asking, call.until_s, in_stages=in_stages)

    async def _first_screen(
        self, place: SessionPosition, dropped: DroppedSession, cached: _Cached, call: _Call
    ) -> Screen:
        if CONTINUE in map(text_of, place.inputs):
            dropped = await self._look_up_dropped(dropped, cached, call)
        asking = resuming.first_screen(dropped.recap, place.inputs, cached.phone)
        return await self._answers(cached, place.origin).run(asking, call.until_s)

    def _answers(self, cached: _Cached, origin: Origin) -> LedgerAnswers:
        return LedgerAnswers(cached.reader, self._records, origin, self._deadlines, self._institutions)

    # --- storing the session ----------------------------------------------------------------------------------------

    async def _store_by_path(self, place: SessionPosition, screen: Screen, call: _Call, cached: _Cached) -> None:
        """Store a session's start, or that it reached a PIN or ended, for a gateway that sends all inputs."""
        before = call.stored
        if place.is_unknown:
            stored = StoredSession(place.origin, (), self._clock_ms())
        elif before is not None and before.origin.begun_ms != UNIQUE_ID_MS:
            stored = replace(
                before, at_ms=self._clock_ms(), ended=screen.ends,
                decided_inputs=max(before.decided_inputs, len(call.step.inputs)),
                decided_ns=max(before.decided_ns, cached.reader.decided_ns),
            )  # fmt: skip
        else:
            return
        try:
            await self._records.put(call.context, stored, SHOWN_SCREEN_S_MAX)
        except StoreDownError:
            return

    async def _store_for_next_step(self, place: SessionPosition, screen: Screen, call: _Call) -> str:
        """Store the session for the next step, and return the token for a gateway that carries one.

        An ended session is stored without its last input, so that a retry of that input is the same step.
        """
        gateway, step, context = call.gateway, call.step, call.context
        if screen.ends and gateway.carries_token:
            return ""
        drops_input = screen.ends and step.phase is Phase.INPUT and not call.is_input_ignored
        path = screen.path[:-1] if drops_input else screen.path
        last = self._last_input(place, screen, call) if gateway.repeats_are_ambiguous else None
        stored = StoredSession(
            place.origin,
            path,
            self._clock_ms(),
            place.offered,
            ended=screen.ends,
            is_repeated=place.is_repeated,
            last=last,
        )
        if gateway.carries_token:
            return self._records.sealer.seal(stored, *context)
        if screen.ends:
            with contextlib.suppress(StoreDownError):  # a final screen is shown in any case
                await self._records.put(context, stored, SESSION_S_MAX)
        else:
            await self._records.put_session(context, stored, SESSION_S_MAX)
        return ""

    def _last_input(self, place: SessionPosition, screen: Screen, call: _Call) -> LastInput | None:
        """Return the record of this step's input, and show on the screen how it is entered again."""
        if screen.ends or not call.step.inputs:
            return call.stored.last if call.stored else None
        typed, words, doubt = call.step.inputs[0].strip(), self._words_of.get(screen.language, call.words), call.doubt
        wrong_pins = call.stored.last.wrong_pins if call.stored and call.stored.last else ()
        if doubt == Doubt.PAUSED:
            return session_position.pause_for_reading(screen, words, wrong_pins)
        if call.is_repeat_slow and place.offered is None:
            doubt = max(doubt, session_position.doubt_after_skip(typed, screen, words))
        takes_zero = session_position.offer_again(
            screen, typed, words, call.gateway.screen_septets_max, explains=place.is_repeated or call.is_repeat_slow
        )
        digest = session_position.digest_of(typed, screen, self._records.sealer, call.context)
        if screen.path and type(screen.path[-1]) is WrongPin and not (call.is_input_ignored or place.is_repeated):
            wrong_pins = (*wrong_pins, digest)
        return LastInput(digest, takes_zero, doubt, wrong_pins)


def _origin_of(gateway: Gateway, step: Step, earlier: StoredSession | None, decided_ns: int) -> Origin:
    if gateway.is_unique(step.session_id):
        return Origin(gateway.name, step.session_id, UNIQUE_ID_MS)
    if earlier is not None:
        decided_ns = max(decided_ns, earlier.decided_ns, earlier.origin.after_ns)
    # Only a dial without inputs is certain to come before the session's own payment.
    return Origin(gateway.name, step.session_id, 0, earlier.at_ms if earlier else 0, 0 if step.inputs else decided_ns)


async def _has_paid_since(dropped: DroppedSession, place: SessionPosition, reader: PhoneReader) -> bool:
    """Return whether the phone has paid since the last step that this store saw.

    The session may have finished on another edge, or while the store was down, so the recap must not say that nothing
    was paid.
    """
    if place.offered is None or dropped.is_check_only or stoppable_s(dropped.inputs):
        return False
    with contextlib.suppress(KibubuError):
        return await reader.last_pay_ms() > place.offered.at_ms > 0
    return False


async def _may_have_paid(reader: PhoneReader) -> bool:
    """Return whether a path that the store has not seen may be the retry of a payment made while the store was down."""
    reader.use_leader()
    with contextlib.suppress(KibubuError):
        return bool((await reader.read_profile()).paid_lately_ns)
    return True


def _may_be_first_step(screen: Screen) -> bool:
    """Return whether the step may be the start of a session.

    A step with a PIN in its path may be a late retry instead.
    """
    return not screen.ends and all(one and isinstance(one, str) for one in screen.path)
