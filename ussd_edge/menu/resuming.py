"""The first screen after a dropped session. If it dropped at a PIN, that payment is looked up in the ledger, so that
nobody pays a second time unawares."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, replace

from ussd_edge.limits import RESUME_S_MAX, UNSURE_S_MAX
from ussd_edge.menu import texts
from ussd_edge.menu.asks import (
    CHALLENGED,
    NOT_APPLIED,
    NOT_MADE,
    STOPPABLE,
    UNKNOWN,
    Answer,
    Ask,
    AskLeft,
    AskQuote,
    AskReturnable,
    Kind,
    Order,
    Screen,
)
from ussd_edge.menu.marks import Challenged, Input, Mark, Stoppable, WrongPin
from ussd_edge.menu.session import HOME, left_order
from ussd_edge.menu.texts import Words
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length, shortened

GO_ON, START_AGAIN = "1", ("2", HOME)
_MARKS: Mapping[str, Callable[[Answer], Mark]] = {  # the next input goes on behind one
    "pin_wrong": lambda answer: WrongPin(min(answer.tries_left, 9)),
    CHALLENGED: lambda answer: Challenged(min(answer.question, 9)),
    STOPPABLE: lambda answer: Stoppable(answer.left_s),
}


@dataclass(frozen=True, slots=True)
class Left:
    """A dropped session. `tried_s`: seconds since a PIN whose outcome stayed unknown, None = there was none. `looks`:
    GO_ON looks the payment up again instead of resuming."""

    inputs: tuple[Input, ...]
    tried_s: float | None = None
    looks: bool = False


Found = tuple[Order, Answer] | None


def left(session: Left, own_number: str, words_of: Mapping[str, Words], language: str) -> Generator[Ask, Answer, Left]:
    """The session, updated with what the ledger knows of its last step."""
    found = yield from _found(session, own_number, words_of, language)
    if found is None:
        return session
    order, answer = found
    if answer.status in _MARKS:
        mark = _MARKS[answer.status](answer)
        is_marked = session.inputs[-1:] == (mark,)
        return Left(session.inputs if is_marked else (*session.inputs, mark))
    has_outcome = not _is_unmade(answer) and order.kind is not Kind.SEND_TO_UNREGISTERED
    return replace(session, looks=has_outcome or _is_unsure(session, answer))


def offer(
    session: Left, complaint: str, own_number: str, words_of: Mapping[str, Words], language: str
) -> Generator[Ask, Answer, Screen]:
    words = words_of[language]
    found = yield from _found(session, own_number, words_of, language)
    title, is_unsure = words(texts.RESUME), False
    if found is not None:
        order, answer = found
        is_unsure = _is_unsure(session, answer)
        if is_unsure or (session.tried_s is not None and _is_unmade(answer)):
            title = yield from _unmade(order, words, is_unsure=is_unsure)
        elif not _is_unmade(answer) and answer.status not in _MARKS:
            title = words.made_before(order, answer)
    keys = words.look_again(is_unsure=is_unsure) if session.looks else words.resume_keys
    return Screen(words.complaint(complaint) + title + keys, ends=False, outcome="resume_offered")


def _unmade(order: Order, words: Words, *, is_unsure: bool) -> Generator[Ask, Answer, str]:
    """Describes a payment that was not made, or may not be. Name and amount come from a quote, since the order for a
    request or a return has neither."""
    quote = Answer(NOT_APPLIED) if order.to_currency else (yield AskQuote(order))
    if not order.amount_minor and not quote.amount_minor:
        return words(texts.NOT_KNOWN if is_unsure else texts.NOT_PAID)
    return words.about(texts.STILL_NOT_KNOWN if is_unsure else texts.NOT_PAID_TO, order, quote)


def lately(shown: Screen, lost_ms: int, words: Words) -> Generator[Ask, Answer, Screen]:
    """The menu with the last thing above it that this phone sent in the minutes before the store lost its memory."""
    answer = yield AskReturnable()
    from_ns, until_ns = (lost_ms - RESUME_S_MAX * 1_000) * 1_000_000, lost_ms * 1_000_000
    sent = [one for one in answer.waiting if from_ns < one.time_ns < until_ns and not one.is_requested]
    if not sent:
        return shown
    line = shortened(words.sent_at(sent[0]), SCREEN_SEPTETS_MAX - length(shown.text) - 1)
    return replace(shown, text=f"{line}\n{shown.text}")


def _found(
    session: Left, own_number: str, words_of: Mapping[str, Words], language: str
) -> Generator[Ask, Answer, Found]:
    at_pin = yield from left_order(session.inputs, own_number, words_of, language)
    if at_pin is None:
        return None
    return at_pin[0], (yield AskLeft(*at_pin))


def _is_unmade(answer: Answer) -> bool:
    return answer.status in (NOT_MADE, NOT_APPLIED, UNKNOWN)


def _is_unsure(session: Left, answer: Answer) -> bool:
    """Whether the payment may have been made after all: it could still be under way, or the ledger did not answer."""
    if session.tried_s is None or not _is_unmade(answer):
        return False
    return answer.status != NOT_MADE or session.tried_s < UNSURE_S_MAX
