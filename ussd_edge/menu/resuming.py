"""This module builds the first screen after a dropped session.

It is the main menu with its usual keys, below a recap that says whether money moved. One extra key continues the
payment, checks it again or stops it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile

from msgspec import Struct
from msgspec.structs import replace

from ussd_edge.limits import INPUTS_MAX, RESUME_S_MAX, UNSURE_S_MAX
from ussd_edge.menu import journeys, menus, paying, payment_texts, quoting, texts
from ussd_edge.menu.answers import CHALLENGED, NOT_APPLIED, NOT_MADE, STOPPABLE, UNANSWERED, Answer
from ussd_edge.menu.asks import AskDroppedPayment, Asking, AskProfile, AskQuote, AskReturnable
from ussd_edge.menu.journeys import Journey
from ussd_edge.menu.marks import Challenged, Input, Mark, Stoppable, WrongPin, text_of
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import NEXT, Screen
from ussd_edge.menu.session import read_inputs, run_menu, screen_of
from ussd_edge.menu.state import CONTINUE, MenuState, Phone, initial_state
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

STILL_NOT_KNOWN = N_("We still do not know if {amount} for {name} was paid. Do NOT pay it again.")
_DONE_ONCE = N_("Already paid at {time}: {amount} to {name}.")
_LAST_PAID = N_("Your last payment was at {time}.")
_CHECK_AGAIN = N_("Check again")
_MARKS: Mapping[str, Callable[[Answer], Mark]] = {  # the resumed session continues after this mark
    "pin_wrong": lambda answer: WrongPin(min(answer.tries_left, 9)),
    CHALLENGED: lambda answer: Challenged(min(answer.question, 9), answer.warning),
    STOPPABLE: lambda answer: Stoppable(max(answer.left_s, 1)),
}


class DroppedState(Struct, frozen=True):
    """The state of a dropped session according to the ledger.

    `recap` is shown above the menu. If `is_check_only` is true, CONTINUE looks the payment up again instead of
    continuing after `inputs`.
    """

    inputs: tuple[Input, ...]
    recap: str
    is_check_only: bool = False


def look_up(
    inputs: tuple[Input, ...], tried_s: float | None, phone: Phone, *, is_check_only: bool = False
) -> Asking[DroppedState]:
    """Return the state of a dropped session.

    `tried_s` is the number of seconds since a last input with an unknown outcome, or None if there was no such input.
    `is_check_only` means that CONTINUE was already offered as "Check again", and must keep that meaning.
    """
    state, words = (yield from read_inputs(inputs, phone)), phone.words_of[phone.language]
    if state.ending is not None:
        return DroppedState(inputs, state.ending.recap or words(texts.LOST), is_check_only=True)
    order = yield from quoting.shown_order(state)
    if order is None or state.permit:
        recap = yield from _unfinished(state, words, was_tried=tried_s is not None)
        return DroppedState(inputs, _with_key(words, recap, texts.CONTINUE))
    pin_step = state.paid_step if state.is_stoppable or state.question is not None else len(inputs)
    answer = yield AskDroppedPayment(order, pin_step)
    may_still_come = answer.status in (NOT_MADE, CHALLENGED) and tried_s is not None and tried_s < UNSURE_S_MAX
    if answer.status in UNANSWERED or (may_still_come and (answer.status == NOT_MADE or state.question)):
        recap = _about(words, STILL_NOT_KNOWN, texts.NOT_KNOWN, order, (yield from _quote(order)))
        return DroppedState(inputs, _with_key(words, recap, _CHECK_AGAIN), is_check_only=True)
    if answer.status in _MARKS:
        inputs = (*inputs, _MARKS[answer.status](answer))
    elif answer.status != NOT_MADE:
        return DroppedState(inputs, payment_texts.recap_of(words, order, answer), is_check_only=True)
    if answer.status == STOPPABLE:
        recap, key = payment_texts.waits(words, order, answer), paying.STOP
    else:
        sentence = payment_texts.NOT_PAID_TO if is_check_only else payment_texts.NOT_PAID_YET
        recap, key = yield from _unpaid(words, sentence, order)
    return DroppedState(inputs, recap if is_check_only else _with_key(words, recap, key), is_check_only)


def first_screen(recap: str, inputs: Sequence[Input], phone: Phone) -> Asking[Screen]:
    """Return the main menu below the recap. `inputs` holds only keys that turned its pages or checked again."""
    if len(inputs) > INPUTS_MAX:
        return (yield from run_menu(inputs, phone))
    page = len(list(takewhile(lambda one: text_of(one) == NEXT, reversed(inputs))))
    state = replace(initial_state(phone), path=list(inputs), page=page, notice=recap)
    outcome = "resume_offered" if offers_key(recap) else "continue"
    return screen_of(state, replace((yield from menus.home(state)), outcome=outcome))


def recap_after_store_loss(lost_ms: int, words: Words) -> Asking[str]:
    """Return the recap of this phone's last send in the minutes before the session store lost its data, or ""."""
    from_ns, until_ns = (lost_ms - RESUME_S_MAX * 1_000) * 1_000_000, lost_ms * 1_000_000
    for one in (yield AskReturnable()).waiting:
        if from_ns < one.time_ns < until_ns and not (one.is_requested or one.is_received):
            order = Order(Kind.SEND_MONEY, one.other_number, one.amount_minor)
            return payment_texts.recap_of(words, order, Answer("ok", one.name, time_ns=one.time_ns))
    return ""


def offers_key(recap: str) -> bool:
    """Return whether the recap offers a key. A recap without a key is final."""
    return f"\n{CONTINUE} " in recap


def _with_key(words: Words, recap: str, key: str) -> str:
    return f"{recap}\n{CONTINUE} {words(key)}"


def _unfinished(state: MenuState, words: Words, *, was_tried: bool) -> Asking[str]:
    node = state.place.node
    item = (journeys.AIRTIME if node in journeys.AIRTIME.items else node).item or journeys.OPEN_ACCOUNT.item
    sentence = N_("Not confirmed yet: {what}.") if was_tried else N_("Not finished: {what}.")
    recap = words.say(sentence, what=words(item).rstrip("?"))
    if not (isinstance(node, Journey) and node.order):
        return recap
    return (yield from _with_last_payment(words, f"{recap} {words(texts.NOT_PAID)}"))


def _unpaid(words: Words, sentence: str, order: Order) -> Asking[tuple[str, str]]:
    """Return the recap of a payment that was not made, and the label of the key that resumes it."""
    quote = yield from _quote(order)
    if quote.earlier_ns:
        recap = payment_texts.about(words, _DONE_ONCE, order, quote, time=words.time(quote.earlier_ns))
        return recap, journeys.PAY_AGAIN.item
    return (yield from _with_last_payment(words, _about(words, sentence, texts.NOT_PAID, order, quote))), texts.CONTINUE


def _with_last_payment(words: Words, recap: str) -> Asking[str]:
    """Append the time of the last payment to the recap.

    The dropped session may have been a second attempt at a payment whose receipt never arrived, and "Not paid" alone
    would seem to refer to that payment.
    """
    paid_ns = (yield AskProfile()).profile.paid_lately_ns
    return f"{recap} {words.say(_LAST_PAID, time=words.time(paid_ns))}" if paid_ns else recap


def _quote(order: Order) -> Asking[Answer]:
    """Return a quote for the name and the amount, which the order for a request or a reversal does not contain."""
    return Answer(NOT_APPLIED) if order.needs_quote else (yield AskQuote(order))


def _about(words: Words, sentence: str, in_general: str, order: Order, quote: Answer) -> str:
    if quote.asked_name or not (order.payee or (quote.amount_minor and quote.payee_name)):
        return words(in_general)
    return payment_texts.about(words, sentence, order, quote)
