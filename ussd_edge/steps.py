"""This module answers one step of a session: it finds the earlier inputs, runs the menu, and stores what the next step
needs.

A gateway either sends all inputs each time, or the earlier ones come from its token or from the session store. Payment
IDs are derived from the session's origin and the index of the PIN among its inputs. So a repeated request is the same
payment, and so is a dropped session that is resumed.

The edge caches each live session's profile and progress through the menu. The cache only saves work: an edge without it
reads the profile again, replays the inputs, and shows the same screen.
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
from ussd_edge.menu import fields, resuming, texts
from ussd_edge.menu.answers import MAY_BE_STOPPED, SESSION_LOST
from ussd_edge.menu.marks import Input, Mark, WrongPin, stoppable_s, text_of
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.session import Progress, dialled_inputs, has_pin, run_menu
from ussd_edge.menu.state import GO_ON, Phone
from ussd_edge.menu.words import Words
from ussd_edge.session_memory import DroppedSessions
from ussd_edge.session_position import SessionPosition, after_resume_choice
from ussd_edge.sessions import EVER_MS, Doubt, DroppedSession, LastInput, Origin, StoredSession
from ussd_edge.store import Context, Records, StoreDownError, StoreLossDetector

_PATH = Phase.PATH  # Reading an enum's member is slow.


class _Live(Struct, gc=False):
    """This edge's cache of one live session."""

    holder: PhoneReader
    phone: Phone
    until_ms: int
    progress: Progress
    answers: LedgerAnswers | None = None  # bound to the origin that `progress` belongs to


class _Call(Struct, gc=False):
    """The state of one step, which determines the screen to show if the store is down or time runs out."""

    gateway: Gateway
    step: Step
    context: Context
    until_s: float  # the deadline of ledger calls, by the event loop's clock
    words: Words
    # All inputs, once the session is found. Until then, the step may be the retry of one that paid.
    inputs: tuple[Input, ...] | None = None
    kept: StoredSession | None = None  # the session's record before this step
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
        text = texts.BROKEN if may_have_paid else texts.BUSY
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
        self._live: OrderedDict[Context, _Live] = OrderedDict()
        self._deadlines = Deadlines()
        self._loop = self._deadlines.loop

    async def take(self, gateway: Gateway, step: Step, within_s: float) -> tuple[Screen, str]:
        """Return the screen, and the token for a gateway that carries one. It returns within `within_s`, even if the
        store or the ledger hangs."""
        context = ("session", gateway.name, step.session_id, step.msisdn)
        call = _Call(gateway, step, context, self._loop.time() + within_s - limits.KEEPING_S_MAX, self._words)
        try:
            if not self._records.store.is_remote:
                return await self._taken(call)
            async with asyncio.timeout(within_s):
                return await self._taken(call)
        except (StoreDownError, TimeoutError):
            return call.fallback(), ""

    async def _taken(self, call: _Call) -> tuple[Screen, str]:
        gateway, step = call.gateway, call.step
        live = self._live.pop(call.context, None)  # so two concurrent steps of a session never share it
        is_whole = step.phase is _PATH
        is_dial = not step.inputs if is_whole else step.tail is not None
        if live is None or is_dial or live.until_ms < self._clock_ms():
            live = await self._read_phone(gateway, step)
        live.holder.begin_step()
        words = call.words = self._words_of[live.phone.language]
        place = await (self._whole if is_whole else self._stepwise)(call, live)
        if place is None or (place.pin_dialled and is_whole and await _may_have_paid(live.holder)):
            return Screen(words(texts.LOST), ends=True, outcome=SESSION_LOST), ""
        if place.pin_dialled:
            return Screen(words(texts.PIN_DIALLED), ends=True, outcome="pin_dialled"), ""
        if not place.inputs:
            place = await self._offering(place, live, call)
        if place.offered is not None:
            place = after_resume_choice(place)
        call.inputs = place.inputs
        if place.offered is None:
            screen = await self._converse(place, live, call)
        else:
            screen = await self._first_screen(place, place.offered, live, call)
        if place.is_unknown:
            place = self._begun_now(place) if _begins(screen) else replace(place, is_unknown=False)
        if screen.ends or screen.recap or screen.outcome == MAY_BE_STOPPED:
            call.screen = screen
        elif screen.language not in ("", live.phone.language):
            await self._languages.choose(step.msisdn, screen.language)
        else:
            self._live[call.context] = live
            if len(self._live) > limits.LIVE_SESSIONS_MAX:
                self._live.popitem(last=False)
        if place.offered is None and (step.inputs or step.tail):  # a first screen does not replace the dropped session
            await self._dropped.remember(step.msisdn, place.origin, screen)
        if not is_whole:
            return screen, await self._kept_for_next(place, screen, call)
        if place.is_unknown or screen.ends or (screen.path and type(screen.path[-1]) is not str):
            await self._keep_whole(place, screen, call, live)
        return screen, ""

    async def _read_phone(self, gateway: Gateway, step: Step) -> _Live:
        holder = PhoneReader(self._client, step.msisdn, self._currency.letters)
        phone = Phone(
            step.msisdn,
            self._words_of,
            await self._languages.language_of(holder),
            gateway.screen_septets_max,
            gateway.repeats_look_new,
        )
        return _Live(holder, phone, self._clock_ms() + LIVE_SESSION_MS_MAX, Progress())

    # --- finding the session ----------------------------------------------------------------------------------------

    async def _stepwise(self, call: _Call, live: _Live) -> SessionPosition | None:
        """Return the session for a gateway that sends only the last input, or None if it is lost."""
        gateway, step, context = call.gateway, call.step, call.context
        if step.phase is Phase.BEGIN:
            return await self._begun(call)
        if gateway.carries_token:
            sealer, age_ms_max = self._records.sealer, SESSION_S_MAX * 1_000
            kept = sealer.open(step.token, *context, now_ms=self._clock_ms(), age_ms_max=age_ms_max)
            may_be_stale = False
        else:
            kept, may_be_stale = await self._records.get_session(context, SESSION_S_MAX)
        if step.tail is not None and (kept is None or kept.ended or not (kept.inputs or kept.offered)):
            return await self._begun(call)  # a gateway that does not say which request is the first
        call.doubt = kept.last.doubt if kept and kept.last and not kept.ended else Doubt.NONE
        # An ended session has no later step to lose, unless the next session may have the same number.
        is_final = kept is not None and kept.ended and step.session_id and not gateway.numbers_come_again
        is_stale = may_be_stale and not is_final
        if is_stale and (kept is None or kept.ended):  # the fail-over may have lost this session's first screen
            return await self._begun(call)
        if kept is None:
            return None
        # The phone may be answering a later screen than the stored one, so neither the input nor its retry is used.
        if is_stale or (kept.is_repeated and not kept.ended and self._clock_ms() - kept.at_ms < REPLAY_MS_MAX):
            return SessionPosition(kept.origin, kept.inputs, kept.offered, is_repeated=True)
        if not await self._is_late_copy(step.inputs[0].strip(), kept, call, live):
            typed = await self._new_input(step.inputs[0], kept, call, live)
        elif kept.ended:
            return None  # The session must not return to the screen before its payment.
        else:
            typed, call.is_repeat_slow = None, True
        call.kept, call.is_input_ignored = kept, typed is None
        return SessionPosition(kept.origin, kept.inputs if typed is None else (*kept.inputs, typed), kept.offered)

    async def _is_late_copy(self, sent: str, kept: StoredSession, call: _Call, live: _Live) -> bool:
        """Return whether a request must be read as a copy of one from before the session's last input."""
        if (last := kept.last) is None or not (last.wrong_pins or sent in kept.inputs):
            return False
        digest = self._records.sealer.digest(*call.context, sent)
        if digest == last.digest and not kept.ended:
            return False
        if digest not in last.wrong_pins and not session_position.was_entered(sent, kept.inputs):
            return False
        shown = await self._converse(SessionPosition(kept.origin, kept.inputs), live, call)
        if kept.ended:
            return shown.expected.is_secret and not session_position.may_be_key(sent, shown)
        return session_position.is_late_copy(sent, shown, call.words)

    async def _new_input(self, sent: str, kept: StoredSession, call: _Call, live: _Live) -> str | None:
        """Return the input that the customer means, or None if the request is a repeat or the session is paused."""
        if kept.last is None:
            return None if self._is_replay(kept, sent) else sent
        sealer, doubt = self._records.sealer, call.doubt
        typed = session_position.meant_input(sent, kept.last, sealer, call.context)
        if typed is None:
            call.is_repeat_slow = self._clock_ms() - kept.at_ms >= REPLAY_MS_MAX
        elif doubt and not session_position.is_again(sent.strip(), kept.last, sealer, call.context):
            shown = await self._converse(SessionPosition(kept.origin, kept.inputs), live, call)
            call.doubt = session_position.doubt_after_input(doubt, typed, shown, call.words)
        else:
            call.doubt = Doubt.NONE
        return None if Doubt.PAUSED in (doubt, call.doubt) else typed

    async def _whole(self, call: _Call, live: _Live) -> SessionPosition | None:
        """Return the session for a gateway that sends all inputs. This also works without the store."""
        gateway, step = call.gateway, call.step
        try:
            kept = await self._records.get(call.context, StoredSession, SHOWN_SCREEN_S_MAX)
            if kept is not None and not self._is_earlier_session(kept, step):
                if kept.decided_inputs and self._may_begin_again(kept, step):
                    kept = replace(kept, origin=self._doubted(kept.origin))
                    await self._records.put(call.context, kept, SHOWN_SCREEN_S_MAX)
                call.kept = kept
                return SessionPosition(kept.origin, step.inputs, kept.offered)
            origin = _origin_of(gateway, step, kept, live.holder.decided_ns)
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

    def _is_earlier_session(self, kept: StoredSession, step: Step) -> bool:
        """Return whether the stored record is from an earlier session with the same ID. A dial counts as a retry only
        for a short time.
        """
        is_new_dial = not step.inputs and kept.origin.begun_ms != EVER_MS
        return self._clock_ms() - kept.at_ms > (RETRY_MS_MAX if is_new_dial else SESSION_S_MAX * 1_000)

    def _may_begin_again(self, kept: StoredSession, step: Step) -> bool:
        """Return whether a request after the session's PIN may be the first of another session."""
        if self._refuses_dialled_pin and kept.ended and self._clock_ms() - kept.at_ms > RETRY_MS_MAX:
            return True
        return len(step.inputs) < kept.decided_inputs

    def _doubted(self, origin: Origin) -> Origin:
        """Return the origin for what is either a repeated session or a new one.

        It keeps its payment IDs, so it cannot pay twice, and it shows no result that the ledger already had.
        """
        return replace(origin, doubted_ms=self._clock_ms() + limits.DAY_S * 1_000)

    async def _begun(self, call: _Call) -> SessionPosition:
        gateway, step, context = call.gateway, call.step, call.context
        tail = dialled_inputs(step.tail or (), self._currency, self._layout)
        if tail is None:
            return SessionPosition(Origin(gateway.name, step.session_id), (), pin_dialled=True)
        now_ms = self._clock_ms()
        origin = Origin(gateway.name, f"{step.session_id}.{secrets.token_hex(8)}", EVER_MS)
        if step.session_id and not gateway.carries_token:
            kept = await self._records.get(context, StoredSession, SESSION_S_MAX)
            if kept is not None and not kept.ended and now_ms - kept.at_ms < REPLAY_MS_MAX:
                return SessionPosition(kept.origin, kept.inputs, kept.offered)
            retry_ms_max = REPLAY_MS_MAX if gateway.numbers_come_again else RETRY_MS_MAX
            if kept is not None and now_ms - kept.at_ms < retry_ms_max:
                # The gateway may be repeating the whole session.
                origin = self._doubted(kept.origin) if kept.ended or kept.inputs != tail else kept.origin
        return SessionPosition(origin, tail, None if tail else await self._dropped.before(step.msisdn, origin))

    def _begun_now(self, place: SessionPosition) -> SessionPosition:
        return replace(place, origin=replace(place.origin, begun_ms=place.origin.begun_ms or self._clock_ms()))

    def _is_replay(self, kept: StoredSession, typed: str) -> bool:
        """Return whether an input is the gateway's retry, if the session's record has no last input.

        Within a second, nobody types the same number again, or reads that a PIN was wrong and types another.
        """
        if (
            not kept.inputs
            or len(typed) < limits.REPLAY_CHARACTERS_MIN
            or self._clock_ms() - kept.at_ms >= REPLAY_MS_MAX
        ):
            return False
        return kept.inputs[-1] == typed or isinstance(kept.inputs[-1], Mark)

    # --- the screen -------------------------------------------------------------------------------------------------

    async def _offering(self, place: SessionPosition, live: _Live, call: _Call) -> SessionPosition:
        """Find the first screen's recap of the last session, and store it if the gateway sends whole paths."""
        if place.offered is not None:
            dropped: DroppedSession | None = await self._looked_up(place.offered, live, call)
        else:
            dropped = await self._sent_before_store_loss(place, live, call)
        if dropped is None or await _is_overtaken(dropped, place, live.holder):
            return replace(place, offered=None)
        if call.step.phase is _PATH:
            place = self._begun_now(place)
            try:
                await self._records.put(
                    call.context, StoredSession(place.origin, (), self._clock_ms(), dropped), SHOWN_SCREEN_S_MAX
                )
            except StoreDownError:
                return replace(place, offered=None)
        return replace(place, offered=dropped, is_unknown=False)

    async def _looked_up(self, dropped: DroppedSession, live: _Live, call: _Call) -> DroppedSession:
        if dropped.recap and not resuming.offers_key(dropped.recap):
            return dropped
        live.holder.use_leader()  # only the leader may say whether money moved
        tried_s = (self._clock_ms() - dropped.tried_ms) / 1_000 if dropped.tried_ms else None
        asking = resuming.look_up(dropped.inputs, tried_s, live.phone, only_looks=dropped.looks)
        left = await self._answers(live, dropped.origin).run(asking, call.until_s)
        return DroppedSession(
            dropped.origin, left.inputs, dropped.tried_ms if left.looks else 0, left.looks, left.recap
        )

    async def _sent_before_store_loss(self, place: SessionPosition, live: _Live, call: _Call) -> DroppedSession | None:
        try:
            lost_ms = await self._store_loss.lost_ms(live.holder.paid_times_ns())
        except StoreDownError:
            return None
        if not lost_ms:
            return None
        answers = self._answers(live, place.origin)
        until_s = min(call.until_s, self._loop.time() + limits.STORE_LOSS_DEADLINE_S)
        recap = await answers.run(resuming.recap_after_store_loss(lost_ms, call.words), until_s)
        return DroppedSession(place.origin, (), looks=True, recap=recap) if recap else None

    def _converse(self, place: SessionPosition, live: _Live, call: _Call) -> Awaitable[Screen]:
        answers = live.answers
        if answers is None or answers.origin != place.origin:
            answers, live.progress = self._answers(live, place.origin), Progress()
            live.answers = answers
        asking = run_menu(place.inputs, live.phone, is_resumed=place.is_resumed, progress=live.progress)
        return answers.run(asking, call.until_s)

    async def _first_screen(self, place: SessionPosition, dropped: DroppedSession, live: _Live, call: _Call) -> Screen:
        if GO_ON in map(text_of, place.inputs):
            dropped = await self._looked_up(dropped, live, call)
        asking = resuming.first_screen(dropped.recap, place.inputs, live.phone)
        return await self._answers(live, place.origin).run(asking, call.until_s)

    def _answers(self, live: _Live, origin: Origin) -> LedgerAnswers:
        return LedgerAnswers(live.holder, self._records, origin, self._deadlines, self._institutions)

    # --- storing the session ----------------------------------------------------------------------------------------

    async def _keep_whole(self, place: SessionPosition, screen: Screen, call: _Call, live: _Live) -> None:
        """Store a session's start, or that it reached a PIN or ended, for a gateway that sends all inputs."""
        before = call.kept
        if place.is_unknown:
            kept = StoredSession(place.origin, (), self._clock_ms())
        elif before is not None and before.origin.begun_ms != EVER_MS:
            kept = replace(
                before, at_ms=self._clock_ms(), ended=screen.ends,
                decided_inputs=max(before.decided_inputs, len(call.step.inputs)),
                decided_ns=max(before.decided_ns, live.holder.decided_ns),
            )  # fmt: skip
        else:
            return
        with contextlib.suppress(StoreDownError):
            await self._records.put(call.context, kept, SHOWN_SCREEN_S_MAX)

    async def _kept_for_next(self, place: SessionPosition, screen: Screen, call: _Call) -> str:
        """Store the session for the next step, and return the token for a gateway that carries one.

        An ended session is stored without its last input, so that a retry of that input is the same step.
        """
        gateway, step, context = call.gateway, call.step, call.context
        if screen.ends and gateway.carries_token:
            return ""
        drops_input = screen.ends and step.phase is Phase.INPUT and not call.is_input_ignored
        path = screen.path[:-1] if drops_input else screen.path
        last = self._last_input(place, screen, call) if gateway.repeats_look_new else None
        kept = StoredSession(
            place.origin,
            path,
            self._clock_ms(),
            place.offered,
            ended=screen.ends,
            is_repeated=place.is_repeated,
            last=last,
        )
        if gateway.carries_token:
            return self._records.sealer.seal(kept, *context)
        if screen.ends:
            with contextlib.suppress(StoreDownError):  # a final screen is shown in any case
                await self._records.put(context, kept, SESSION_S_MAX)
        else:
            await self._records.put_session(context, kept, SESSION_S_MAX)
        return ""

    def _last_input(self, place: SessionPosition, screen: Screen, call: _Call) -> LastInput | None:
        """Return the record of this step's input, and show on the screen how it is entered again."""
        if screen.ends or not call.step.inputs:
            return call.kept.last if call.kept else None
        typed, words, doubt = call.step.inputs[0].strip(), self._words_of.get(screen.language, call.words), call.doubt
        wrong_pins = call.kept.last.wrong_pins if call.kept and call.kept.last else ()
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
        return Origin(gateway.name, step.session_id, EVER_MS)
    if earlier is not None:
        decided_ns = max(decided_ns, earlier.decided_ns, earlier.origin.after_ns)
    # Only a dial without inputs is certain to come before the session's own payment.
    return Origin(gateway.name, step.session_id, 0, earlier.at_ms if earlier else 0, 0 if step.inputs else decided_ns)


async def _is_overtaken(dropped: DroppedSession, place: SessionPosition, holder: PhoneReader) -> bool:
    """Return whether the phone has paid since the last step that this store saw.

    The session may have finished on another edge, or while the store was down, so the recap must not say that nothing
    was paid.
    """
    if place.offered is None or dropped.looks or stoppable_s(dropped.inputs):
        return False
    with contextlib.suppress(KibubuError):
        return await holder.last_pay_ms() > place.offered.at_ms > 0
    return False


async def _may_have_paid(holder: PhoneReader) -> bool:
    """Return whether a path that the store has not seen may be the retry of a payment made while the store was down."""
    holder.use_leader()
    with contextlib.suppress(KibubuError):
        return bool((await holder.read_profile()).paid_lately_ns)
    return True


def _begins(screen: Screen) -> bool:
    """Return whether the step may be the start of a session.

    A step with a PIN in its path may be a late retry instead.
    """
    return not screen.ends and all(one and isinstance(one, str) for one in screen.path)
