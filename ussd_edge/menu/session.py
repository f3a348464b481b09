"""The menu: a pure function of the inputs so far and of the answers that the ledger gives. Nothing is kept.

Every request brings all inputs of the session; they are read again from the first. Wrong inputs are passed over, `0`
takes the last accepted one back, `00` takes back all. A question to the ledger is asked only where its answer is shown,
except a wrong PIN: asked again under the same id the ledger says again that it was wrong, so three tries stay three.

A screen carries the path that led to it, with marks in place of PINs (marks.py). An edge keeps that path for gateways
that send only the last input.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kibubu_client.currencies import Currency
from ussd_edge.limits import INPUT_CHARACTERS_MAX, INPUTS_MAX
from ussd_edge.menu import questions, texts
from ussd_edge.menu.asks import (
    CHALLENGED,
    MAY_BE_STOPPED,
    NEW_QUOTE,
    NOT_APPLIED,
    REFUSED_BEFORE_PIN,
    STOPPABLE,
    UNKNOWN,
    Answer,
    Ask,
    AskAnswer,
    AskMade,
    AskPay,
    AskQuote,
    AskStop,
    AskWaiting,
    Kind,
    Order,
    Screen,
)
from ussd_edge.menu.journeys import LANGUAGE, NEW_PIN, REQUEST, RETURN, STOP, YES, Caller, Field, place_of
from ussd_edge.menu.listings import LISTINGS, listed
from ussd_edge.menu.marks import Challenged, Input, Mark, StaleQuote, Stoppable, WrongPin, text_of
from ussd_edge.menu.paging import NEXT
from ussd_edge.menu.texts import LANGUAGES, Words

Conversation = Generator[Ask, Answer, Screen]
BACK, HOME = "0", "00"
STOP_IT = "1"


def dialled_inputs(tail: Sequence[str], currency: Currency) -> tuple[str, ...] | None:
    """What was dialled behind the code, up to the first thing that is refused or wants a yes. None when it reaches the
    place of the PIN: the phone's list of calls would show it."""
    accepted: list[str] = []
    for at, raw in enumerate(tail):
        text, expected = raw.strip(), place_of(accepted).field
        if expected.is_secret:
            return None
        if expected in (YES, STOP):
            return tuple(tail[:at])
        if text in (BACK, HOME) or not expected.accepts(text, currency):
            return tuple(tail[: at + 1])
        accepted = [] if expected is LANGUAGE else [*accepted, text]
    return tuple(tail)


@dataclass(frozen=True, slots=True)
class _Question:
    """What the payer is asked, and the place of the PIN that paid."""

    number: int
    step: int


@dataclass(frozen=True, slots=True)
class _Made:
    """A payment that could be stopped when it was made, the place of its PIN, and its outcome if that is fresh."""

    order: Order
    step: int
    answer: Answer | None = None


@dataclass(slots=True)
class _Folding:
    """Where the inputs read so far have led."""

    who: Caller
    language: str
    accepted: list[str] = field(default_factory=list)
    complaint: str = ""
    wrong: Answer | None = None  # the last PIN try, when it was wrong and another is allowed
    page: int = 0  # of a list
    question: _Question | None = None  # the next input is the answer
    quoted: int = 0  # the inputs before the last screen that showed a quote, if one has
    made: _Made | None = None  # the next input stops it, or leads away from it
    path: list[Input] = field(default_factory=list)


def converse(
    inputs: Sequence[Input],
    own_number: str,
    words_of: Mapping[str, Words],
    language: str = "en",
) -> Conversation:
    """The screen for these inputs; yields what it must ask first. `own_number` is the caller's, without +; `words_of`
    holds the languages that there are, `language` is the one that the session begins in."""
    if len(inputs) > INPUTS_MAX or any(isinstance(one, str) and len(one) > INPUT_CHARACTERS_MAX for one in inputs):
        return Screen(words_of[language](texts.TOO_LONG), ends=True, outcome="too_long", language=language)
    at = _Folding(Caller(own_number, words_of[language].currency), language)
    screen = yield from _fold(inputs, at, words_of)
    if screen is None:
        screen = yield from _screen(at, words_of[at.language])
    return replace(screen, path=tuple(at.path), depth=0 if screen.ends else _depth(at, screen), language=at.language)


def left_order(
    inputs: Sequence[Input], own_number: str, words_of: Mapping[str, Words], language: str
) -> Generator[Ask, Answer, tuple[Order, int] | None]:
    """What a session was about to pay where it was left, and the place of its PIN. None = nothing."""
    at = _Folding(Caller(own_number, words_of[language].currency), language)
    ended = yield from _fold(inputs, at, words_of)
    order = place_of(at.accepted).order(at.who)
    if ended is not None or order is None:
        return None
    return order, at.question.step if at.question is not None else len(inputs)


def _depth(at: _Folding, screen: Screen) -> int:
    """How many inputs would be lost if the session dropped here. 0 in a menu and after a refusal: neither is worth
    resuming."""
    place = place_of(at.accepted)
    if place.journey is None or screen.outcome in REFUSED_BEFORE_PIN:
        return 0
    is_last = len(place.given) == len(place.journey.fields)
    return len(at.accepted) if place.given or is_last else 0


def _fold(
    inputs: Sequence[Input], at: _Folding, words_of: Mapping[str, Words]
) -> Generator[Ask, Answer, Screen | None]:
    """None = the session goes on."""
    for step, raw in enumerate(inputs):
        text, expected = text_of(raw), place_of(at.accepted).field
        at.complaint, last_wrong, at.wrong = "", at.wrong, None
        last_page, at.page = at.page, 0
        at.path.append(raw)
        if at.made is not None and text != HOME:
            screen = yield from _after(at, text, words_of[at.language])
            if screen is not None:
                return screen
        elif at.question is not None and text != HOME:
            screen = yield from _answered(at, text, words_of[at.language])
            if screen is not None:
                return screen
        elif text == HOME:
            at.accepted, at.question, at.made = [], None, None
        elif text == BACK:
            if not at.accepted:
                return Screen(words_of[at.language](texts.GOODBYE), ends=True, outcome="exit")
            at.accepted.pop()
        elif text == NEXT and (yield from _has_next(expected, last_page, words_of[at.language])):
            at.page = last_page + 1
        elif expected.is_secret and not isinstance(raw, str):
            _restore(at, raw, step)
        elif not expected.accepts(text, at.who.currency):
            at.complaint, at.wrong, at.page = expected.complaint, last_wrong, last_page
            at.path[-1] = "" if expected.is_secret else raw  # it may be a PIN that was mistyped
        elif expected is LANGUAGE:
            chosen = list(LANGUAGES)[int(text) - 1]
            at.language, at.accepted = chosen if chosen in words_of else at.language, []
        elif expected not in (YES, STOP) and not expected.is_secret:
            at.accepted.append(text)
        else:
            at.path[-1] = "" if expected.is_secret else raw
            screen = yield from _done(at, text, step, words_of[at.language], is_last=step + 1 == len(inputs))
            if screen is not None:
                return screen
        if at.wrong is None and at.question is None:
            at.quoted = step + 1
    return None


def _restore(at: _Folding, mark: Mark, step: int) -> None:
    """Sets the state that the PIN at this step led to."""
    match mark:
        case WrongPin(tries_left):
            at.wrong = Answer("pin_wrong", tries_left=tries_left)
        case Challenged(question):
            at.question = _Question(question, step)
        case StaleQuote():
            at.complaint = _new_quote(at)
        case Stoppable():
            at.made = _made(at, step)


def _done(at: _Folding, text: str, step: int, words: Words, *, is_last: bool) -> Generator[Ask, Answer, Screen | None]:
    """The last field was typed: what it asks for is done. None = the session goes on, and the path says how."""
    ask = place_of(at.accepted).ask(at.who, text, step)
    if isinstance(ask, AskPay):
        ask = replace(ask, screen=at.quoted)
    answer = yield ask
    if answer.status == CHALLENGED:
        at.question, at.path[-1] = _Question(answer.question, step), Challenged(min(answer.question, 9))
    elif isinstance(ask, AskPay) and answer.status in NEW_QUOTE:
        at.complaint, at.path[-1] = _new_quote(at), StaleQuote()
    elif answer.stop_s and (answer.status == STOPPABLE or not is_last):
        at.made, at.path[-1] = _made(at, step, answer), Stoppable(answer.stop_s)
    elif answer.status == "pin_wrong":
        at.wrong, at.path[-1] = answer, WrongPin(min(answer.tries_left, 9))
    else:
        return _ending(at, answer, words)
    return None


def _new_quote(at: _Folding) -> str:
    order = place_of(at.accepted).order(at.who)
    return texts.RATE_CHANGED if order is not None and order.to_currency else texts.PRICE_CHANGED


def _has_next(expected: Field, page: int, words: Words) -> Generator[Ask, Answer, bool]:
    """Whether `98` is a wish for the next page: among requests, it may be the number of one."""
    if expected in (STOP, RETURN):
        return True
    if expected is not REQUEST:
        return page + 1 < len(expected.shown(words))
    answer = yield AskWaiting()
    return all(one.number != int(NEXT) for one in answer.waiting)


def _answered(at: _Folding, text: str, words: Words) -> Generator[Ask, Answer, Screen | None]:
    """None = that was no answer, and it is asked again."""
    question, order = at.question, place_of(at.accepted).order(at.who)
    if question is None or order is None or text == BACK:
        return Screen(words(texts.NOT_PAID), ends=True, outcome="not_paid")
    if not questions.accepts(question.number, text):
        at.complaint, at.path[-1] = questions.complaint(question.number), ""  # it may be the PIN once more
        return None
    answer = yield AskAnswer(order, text, question.step, at.quoted)
    if answer.status == STOPPABLE:
        at.question, at.made = None, _Made(order, question.step, answer)
        return None
    return _ending(at, answer, words)


def _made(at: _Folding, step: int, answer: Answer | None = None) -> _Made | None:
    """The payment of this step, for a session that goes on after it."""
    order = place_of(at.accepted).order(at.who)
    return _Made(order, step, answer) if order is not None else None


def _after(at: _Folding, text: str, words: Words) -> Generator[Ask, Answer, Screen | None]:
    """Behind a payment that may still be stopped; None = neither a stop nor a way out, and it is shown again."""
    made = at.made
    if made is None or text == BACK:
        return Screen(words(texts.GOODBYE), ends=True, outcome="exit")
    if text != STOP_IT:
        at.made = replace(made, answer=None)
        at.complaint, at.path[-1] = texts.NOT_A_CHOICE, ""  # it may be the PIN once more
        return None
    answer = yield AskStop(made.order, made.step)
    if answer.status == "ok":
        return Screen(words.stopped(answer), ends=True, outcome="stopped")
    return Screen(words.not_stopped(answer.status), ends=True, outcome=answer.status)


def _screen(at: _Folding, words: Words) -> Conversation:
    place = place_of(at.accepted)
    complaint = words.complaint(at.complaint)
    if at.made is not None:
        answer = at.made.answer or (yield AskMade(at.made.order, at.made.step))
        if answer.status != STOPPABLE:
            return _ending(at, answer, words)
        return Screen(complaint + words.waits(at.made.order, answer), ends=False, outcome=MAY_BE_STOPPED)
    if at.question is not None:
        return Screen(complaint + questions.shown(at.question.number, words), ends=False, outcome="question")
    if at.wrong is not None:
        prompt = texts.NEW_PIN if place.field is NEW_PIN else texts.PIN
        return Screen(complaint + words.wrong_pin(at.wrong.tries_left, prompt), ends=False, outcome="pin_wrong")
    if place.field in LISTINGS:
        return (yield from listed(place.field, at.page, complaint, words))
    if place.journey is not None and place.journey.confirm and (place.field is YES or place.field.is_secret):
        text = words.confirm_act(place.journey.confirm, place.given, texts.YES if place.field is YES else texts.PIN)
        return Screen(complaint + text, ends=False, outcome="continue")
    order = place.order(at.who)
    if order is None:
        return Screen(complaint + place.field.shown(words)[at.page], ends=False, outcome="continue")
    quote = yield AskQuote(order, at.quoted)
    if quote.status in REFUSED_BEFORE_PIN:
        return Screen(words.refused(quote, order) + words.back, ends=False, outcome=quote.status)
    if quote.status != "ok":
        return Screen(words.refused(quote, order), ends=True, outcome=quote.status)
    return Screen(complaint + words.confirm(order, quote), ends=False, outcome="continue")


def _ending(at: _Folding, answer: Answer, words: Words) -> Screen:
    place = place_of(at.accepted)
    if place.field is STOP:
        text = words.stopped(answer) if answer.status == "ok" else words.not_stopped(answer.status)
        return Screen(text, ends=True, outcome="stopped" if answer.status == "ok" else answer.status)
    order = place.order(at.who)
    is_voucher = order is not None and order.kind is Kind.SEND_TO_UNREGISTERED and answer.status == "voucher_waits"
    if answer.status in (NOT_APPLIED, UNKNOWN):
        acts = place.journey is not None and place.journey.act is not None
        text = words.unanswered(answer.status, pays=order is not None, acts=acts)
        return Screen(text, ends=True, outcome=answer.status)
    if answer.status != "ok" and not is_voucher:
        return Screen(words.refused(answer, order), ends=True, outcome=answer.status)
    if order is not None:
        return Screen(words.done(order, answer), ends=True, outcome="ok")
    if place.journey is not None and place.journey.done:
        return Screen(words(place.journey.done), ends=True, outcome="ok")
    return Screen(words.statement(answer) if place.recent else words.balance(answer), ends=True, outcome="ok")
