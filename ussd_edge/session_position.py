"""This module tracks a session's position, and tells a gateway's repeated request from the customer's next input.

It also applies the customer's choice after a dropped session.

A gateway that sends only the newest input, without a token, sends the same bytes for both. An input that equals the
one before it is therefore always read as a repeated request. A customer who means it puts a 0 in front, and the
screen shows that: after the key `1`, the next screen lists its own first line under `01`. An earlier value or wrong
PIN is treated in the same way, because a copy may arrive after a later input.

A customer who types from memory misses the 0 and is then a screen ahead. The session pauses before such inputs can
become another payment.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile

from msgspec import Struct

from ussd_edge.menu import fields, paying, texts
from ussd_edge.menu.marks import Input, InputResult, stoppable_s, text_of
from ussd_edge.menu.paging import NEXT, Screen
from ussd_edge.menu.state import BACK, CONTINUE, HOME
from ussd_edge.menu.words import Words
from ussd_edge.septets import length
from ussd_edge.sessions import Doubt, DroppedSession, LastInput, Origin, Sealer
from ussd_edge.store import Context

_KEY = re.compile("[0-9]{1,3}")
_AFTER_KEY = re.compile(r"(?m)^([0-9]+:?) ")
_BACK_AGAIN = "000"  # 00 is Home
# The screen after a stoppable payment takes only keys, so no hash of its correct PIN has to be stored.
_ANY_PIN, _PIN_CHARACTERS_MIN = "*", 3


class SessionPosition(Struct, frozen=True, gc=False):
    """A session's origin and inputs, including the newest.

    `offered` is the dropped session that the first screen recaps.
    """

    origin: Origin
    inputs: tuple[Input, ...]
    offered: DroppedSession | None = None
    pin_dialled: bool = False  # the dialled code contained a PIN, so none of it is used
    is_unknown: bool = False  # nothing is stored for this session: it is new, or its record was lost
    is_repeated: bool = False  # the store failed over, so the newest input is ignored
    is_resumed: bool = False  # the customer resumed this session with CONTINUE


def after_resume_choice(place: SessionPosition) -> SessionPosition:
    """Return the session after the first screen that recaps a dropped session.

    CONTINUE resumes the dropped session, and every other key begins a new one. Nothing changes while the customer turns
    pages or checks the payment again.
    """
    dropped = place.offered
    if dropped is None:
        return place
    for at, raw in enumerate(place.inputs):
        if text_of(raw) == CONTINUE and not dropped.is_check_only:
            stops = stoppable_s(dropped.inputs)  # then CONTINUE itself is the resumed session's next input
            return SessionPosition(
                dropped.origin, dropped.inputs + place.inputs[at if stops else at + 1 :], is_resumed=True
            )
        if text_of(raw) not in (NEXT, CONTINUE):
            # All inputs keep their positions, so that a payment has the same ID even if the offer is lost.
            return SessionPosition(place.origin, place.inputs)
    return place


def meant_input(typed: str, last: LastInput, sealer: Sealer, context: Context) -> str | None:
    """Return the input that the customer means, or None if the request repeats the last one."""
    typed = typed.strip()
    if last.digest == _ANY_PIN:
        return None if len(typed) >= _PIN_CHARACTERS_MIN else typed
    if sealer.digest(*context, typed) == last.digest:
        return None
    return _plain(typed) if last.takes_zero and is_again(typed, last, sealer, context) else typed


def is_again(typed: str, last: LastInput, sealer: Sealer, context: Context) -> bool:
    """Return whether this is the last input with a 0 in front."""
    return typed == _again(_plain(typed)) and sealer.digest(*context, _plain(typed)) == last.digest


def was_entered(typed: str, inputs: Sequence[Input]) -> bool:
    """Return whether this was entered since the last Back, Home or refusal, after which a customer retypes values."""
    since = takewhile(
        lambda one: not one.text if isinstance(one, InputResult) else one not in (BACK, HOME), inputs[::-1]
    )
    return typed in since


def is_late_copy(typed: str, screen: Screen, words: Words) -> bool:
    """Return whether an input that was entered before must be ignored, because this screen would take it as a value."""
    field = screen.expected
    is_value = field is fields.AMOUNT or len(typed) >= _PIN_CHARACTERS_MIN
    return is_value and field.accepts(typed, words.currency) and not may_be_key(typed, screen)


def doubt_after_skip(typed: str, screen: Screen, words: Words) -> Doubt:
    """Return the doubt after `typed` was ignored at this screen. There is none if it could not have led further."""
    if typed == BACK or screen.expected is fields.LANGUAGE:  # both lead out of the journey
        return Doubt.AMBIGUOUS
    is_value = not screen.expected.is_secret and screen.expected.accepts(typed, words.currency)
    return Doubt.SKIPPED if is_value or (typed not in (NEXT, HOME) and may_be_key(typed, screen)) else Doubt.NONE


def doubt_after_input(doubt: int, typed: str, screen: Screen, words: Words) -> Doubt:
    """Return the doubt after a new input at this screen, in a session that has skipped an input."""
    field = screen.expected
    if doubt == Doubt.PAUSED:
        return Doubt.NONE if typed == CONTINUE else Doubt.PAUSED
    if typed == HOME or screen.ends:
        return Doubt.NONE
    # A customer who is ahead answers the confirmation, with a key or the PIN, where the amount is asked for.
    confirms = field is fields.AMOUNT and (len(typed) == 1 or paying.may_be_pin(typed, words.currency))
    if doubt == Doubt.AMBIGUOUS or typed == BACK or confirms:
        return Doubt.PAUSED
    if field.accepts(typed, words.currency):
        return Doubt.NONE if field.is_secret else Doubt.SKIPPED
    return Doubt.SKIPPED if may_be_key(typed, screen) else Doubt.PAUSED


def pause_for_reading(screen: Screen, words: Words, wrong_pins: Sequence[str]) -> LastInput:
    """Replace the screen's text by the request to read it, and return a record that matches no input."""
    screen.text = f"{words(texts.COUNTED_ONCE)}\n{CONTINUE} {words(texts.CONTINUE)}"
    return LastInput("", takes_zero=False, doubt=Doubt.PAUSED, wrong_pins=wrong_pins)


def offer_again(screen: Screen, typed: str, words: Words, septets_max: int, *, explains: bool) -> bool:
    """Change the screen's text to show how `typed` is entered again, and return whether the 0 must then be removed.

    The pages stay as they are, because a PIN is accepted only on the page that the menu has calculated.
    """
    typed, field = typed.strip(), screen.expected
    if typed[:1] == "0" and fields.PIN.accepts(typed[1:], words.currency):  # now the PIN differs without the 0
        screen.text = re.sub(rf"\s{re.escape(words(texts.PIN_WITH_ZERO))}", "", screen.text)
    if _KEY.fullmatch(typed):
        text, count = re.subn(rf"(?m)^{typed}(?=:? )", _again(typed), screen.text)
        if count:
            excess = length(text) - septets_max
            screen.text = text if excess <= 0 else _AFTER_KEY.sub(r"\1", text, count=excess)[:septets_max]
            if explains and length(text := f"{words(texts.SAME_AGAIN)}\n{screen.text}") <= septets_max:
                screen.text = text
            return True
    may_be_pin = field is fields.AMOUNT and fields.PIN.accepts(typed, words.currency)
    hint = words(texts.MAY_BE_THE_PIN if may_be_pin else texts.SAME_AGAIN)
    explains = explains and screen.outcome == "continue" and words(texts.PIN_WITH_ZERO) not in screen.text
    if explains and field.accepts(typed, words.currency):
        without_keys = "\n".join(line for line in screen.text.split("\n") if line not in words.back)
        for text in (f"{hint}\n{screen.text}", f"{hint}\n{without_keys}"):
            if length(text) <= septets_max:
                screen.text = text
                return field is not fields.AMOUNT  # there, the 0 also says that the digits are not the PIN
    return not field.accepts(_again(typed), words.currency)


def digest_of(typed: str, screen: Screen, sealer: Sealer, context: Context) -> str:
    typed = typed.strip()
    is_pin = len(typed) >= _PIN_CHARACTERS_MIN and stoppable_s(screen.path)
    return _ANY_PIN if is_pin else sealer.digest(*context, typed)


def may_be_key(typed: str, screen: Screen) -> bool:
    """Return whether the screen lists this key, or has more pages that may."""
    return bool(_KEY.fullmatch(typed) and re.search(rf"(?m)^({typed}|{NEXT}):? ", screen.text))


def _plain(typed: str) -> str:
    return BACK if typed == _BACK_AGAIN else typed[1:]


def _again(typed: str) -> str:
    return _BACK_AGAIN if typed == BACK else f"0{typed}"
