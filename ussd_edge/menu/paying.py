"""This module handles a payment from its PIN onwards: wrong PINs, the step-up challenge, stopping, and the result."""

from __future__ import annotations

import re

from kibubu.payments.v1.payments_pb2 import DisputeReversalRequest, DisputeReversalResponse
from msgspec.structs import replace

from kibubu_client.currencies import Currency
from ussd_edge.menu import answers, asks, fields, identity, payment_texts, quoting, texts
from ussd_edge.menu.answers import (
    CHALLENGED,
    MAY_BE_STOPPED,
    NEW_QUOTE,
    NO_CASH,
    SESSION_LOST,
    STOPPABLE,
    UNKNOWN,
    Answer,
    Offer,
)
from ussd_edge.menu.asks import Asking
from ussd_edge.menu.marks import Challenged, InputResult, Mark, StaleQuote, Stoppable
from ussd_edge.menu.orders import Order
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import not_paid, refused
from ussd_edge.menu.state import CONTINUE, MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

# Step-up challenges are identified by kibubu.payments.v1.Question numbers. Only the ledger judges an answer.
CHECK_IT = "9"
_STRANGER = N_('Did a stranger, or somebody from "customer care", tell you to pay this?')
_MONEY_BACK = N_("Did somebody say that money came to you by mistake, and ask for it back?")
_RECEIVER = N_("To confirm, enter the last 3 digits of the number you are paying.")
_OLD_PAYEE = N_("Enter the last 3 digits of a number you paid long ago, not recently.")
_ID = N_("For your safety, enter the last 3 digits of your ID number.")
_YES_OR_NO = (N_("1 Yes"), N_("2 No"))
_TOLD_TO_PAY = (N_("1 A stranger or 'customer care' told me to pay"),)
_ELSE = (N_("9 Ask {brand} to check"), N_("0 Do not pay"))
_QUESTIONS: dict[int, tuple[str, tuple[str, ...]]] = {
    1: (_STRANGER, _YES_OR_NO),
    2: (_MONEY_BACK, _YES_OR_NO),
    3: (_RECEIVER, ()),
    4: (_OLD_PAYEE, _TOLD_TO_PAY),
    5: (_ID, _TOLD_TO_PAY),
}
_UNKNOWN_QUESTION = ("", ())
_WARNINGS = {  # by kibubu.payments.v1.FraudWarning number
    1: N_("This may be a scam. We never ask you to send money."),
    2: N_("Warning: this recipient was reported for fraud."),
}
_DIGITS = re.compile(r"[0-9]{3}", re.ASCII)


STOP = N_("Stop this payment")
_STOP_KEYS = (CONTINUE, "1")  # directly after the PIN, 1 is also a released key for stopping
# People type the PIN after the amount out of habit, even if the amount was refused. Asking the ledger whether four
# digits are the PIN would give a thief free attempts, so four digits are accepted as a corrected amount only if they
# are a multiple of this.
_ROUND_UNITS = 50
_REQUEST_IS_OVER = ("request_was_declined", "request_expired")
_DISPUTED = N_("You disputed the reversal. The money stays on hold. You will get an SMS by {day}.")


def challenge_accepts(question: int, text: str) -> bool:
    choices = _QUESTIONS.get(question, _UNKNOWN_QUESTION)[1]
    if text == CHECK_IT or (text == "1" and choices):
        return True
    return text == "2" if choices == _YES_OR_NO else _DIGITS.fullmatch(text) is not None


def challenge_complaint(question: int) -> str:
    is_yes_or_no = _QUESTIONS.get(question, _UNKNOWN_QUESTION)[1] == _YES_OR_NO
    return texts.NOT_A_CHOICE if is_yes_or_no else N_("Enter 3 digits.")


def shown_challenge(question: int, words: Words) -> str:
    """Return a challenge's screen.

    For a challenge that this edge does not know, it still offers a review by an analyst.
    """
    prompt, choices = _QUESTIONS.get(question, _UNKNOWN_QUESTION)
    return "\n".join(words(line) for line in (prompt, *choices, *_ELSE) if line)


def challenge_view(question: int, warning: int, notice: str, words: Words) -> View:
    """Return a challenge below its warning, if it has one. Every page of a warning has the key for not paying."""
    text = shown_challenge(question, words)
    if warning not in _WARNINGS:
        return View((notice, text), outcome="question")
    text, _, way_out = text.rpartition("\n")
    return View((notice, words(_WARNINGS[warning]), text), (way_out,), outcome="question")


def may_be_pin(amount: str, currency: Currency) -> bool:
    return fields.PIN.accepts(amount, currency) and int(amount) % _ROUND_UNITS != 0


def is_too_early(state: MenuState, text: str, page: int) -> bool:
    """Return whether a PIN was typed before the last page of the quote was shown. That page may contain the fee."""
    is_first_try = state.tries_left is None and state.question is None and not state.is_stoppable
    has_more = state.offer is not None and page < state.offer.pin_page
    return is_first_try and has_more and fields.PIN.accepts(text, state.words.currency)


def take(state: MenuState, order: Order, text: str) -> Asking[None]:
    offer = state.offer or Offer()
    if state.is_stoppable or state.question is not None:
        yield from _take_after_pin(state, order, text)
    elif text in offer.choices:
        _choose(state, order, offer.choices[text])
    elif offer.disputable and text == quoting.DISPUTE:
        yield from state.settle(text, _dispute(state, offer.disputable))
    elif offer.refusal:
        _correct(state, offer.field_index, text)
    elif fields.PIN.accepts(text, state.words.currency) and not offer.asks_again:
        yield from state.settle(text, _pay(state, order, text))
    else:
        if state.tries_left is None:
            state.go(state.accepted)  # request a new quote
        state.reject(texts.NOT_A_CHOICE if offer.choices else texts.NOT_A_PIN)


def view(state: MenuState, order: Order) -> Asking[View]:
    words = state.words
    if state.is_stoppable:
        answer = state.paid or (yield asks.AskPaymentState(order, state.paid_step))
        if answer.status != STOPPABLE:
            state.ending = _ending(state, order, answer)
            return last_view(state.ending.text, state.ending.outcome)
        lines = (state.notice, payment_texts.waits(words, order, answer))
        return View(lines, words.back[1:], f"{CONTINUE} {words(STOP)}", MAY_BE_STOPPED)
    if state.question is not None:
        return challenge_view(state.question, state.warning, state.notice, words)
    if state.tries_left is None:
        return (yield from quoting.view(state, order))
    # a request made through the API allows one PIN attempt
    if order.request and (yield asks.AskQuote(order, len(state.path))).status in _REQUEST_IS_OVER:
        ended = refused(words, Answer("request_expired"))
        return last_view(f"{words.wrong_pin(state.tries_left)} {ended}", "pin_wrong")
    # If the offer is no longer stored, the digits may have been a corrected amount. So say what the next PIN will pay.
    is_shown = state.offer or not order.payee
    what = "" if is_shown else payment_texts.about(words, payment_texts.NOT_PAID_YET, order, Answer(""))
    return state.view(words.wrong_pin(state.tries_left), what, words(texts.PIN), outcome="pin_wrong")


def stopped(state: MenuState, answer: Answer) -> InputResult:
    words = state.words
    if answer.status in answers.UNANSWERED:
        return state.end(texts.STOP_UNKNOWN, answer.status)
    if answer.status != "ok":
        text = refused(words, answer)
        return InputResult(text, outcome=answer.status, recap=text if answer.status == "too_late_to_stop" else "")
    recap = payment_texts.stopped(words, answer)
    balance = words.say(texts.BALANCE_AFTER, balance=words.currency.plain(answer.balance_minor))
    return InputResult(f"{recap} {balance} {answer.receipt}", outcome="stopped", recap=recap)


def _choose(state: MenuState, order: Order, accepted: tuple[str, ...]) -> None:
    """Follow a key of the offer.

    Whether another journey was offered depends on the ledger, but a PIN directly after the key proves that it was.
    """
    state.go(accepted)
    is_signed = any(fields.PIN.accepts(text, state.words.currency) for text in state.ahead[:1])
    state.depends_on_offer |= state.order() != order and not (is_signed and state.place.is_last)


def _correct(state: MenuState, index: int, text: str) -> None:
    """Replace the refused field with the new input, and keep the other fields."""
    expected, place = state.place.field_at(index), len(state.accepted) - len(state.place.given) + index
    if expected is fields.AMOUNT and may_be_pin(text, state.words.currency):
        state.reject(texts.MAY_BE_THE_PIN)
    elif expected.accepts(text, state.words.currency):
        state.go((*state.accepted[:place], text, *state.filled_in[place + 1 :]))
    else:
        state.reject(expected.complaint)


def _take_after_pin(state: MenuState, order: Order, text: str) -> Asking[None]:
    if state.question is None and text in _STOP_KEYS:
        yield from state.settle(text, _stop(state, order))
    elif state.question is None:
        state.reject(texts.NOT_A_CHOICE)
    elif challenge_accepts(state.question, text):
        yield from state.settle(text, _answer(state, order, text))
    else:
        state.reject(challenge_complaint(state.question))


def _pay(state: MenuState, order: Order, pin: str) -> Asking[Mark]:
    if quoting.has_cents_in_cash(state, order):
        return _ending(state, order, Answer(NO_CASH))
    answer = yield asks.AskPay(order, pin, state.step, state.screen, state.offer, state.is_newest)
    if answer.status == CHALLENGED:
        return Challenged(min(answer.question, 9), answer.warning)
    if state.offer is None and (yield from quoting.may_be_redirected(state, answer.status)):
        return state.lost()  # an earlier request with this PIN may have sent the money abroad
    if answer.status in NEW_QUOTE:
        return StaleQuote(is_of_payee=answer.status == "quote_has_expired" and not order.needs_quote)
    if answer.status == "pin_wrong":
        return state.failed(answer)
    if answer.status in identity.MUST_CHANGE_PIN:
        return (yield from identity.change_pin_here(state, pin)) or _ending(state, order, answer)
    if answer.status == "same_payment_was_just_made":
        return InputResult(refused(state.words, answer), state.filled_in)
    is_of_amount = answer.status in quoting.OF_AMOUNT and state.place.form[-1] is fields.AMOUNT
    if (is_of_amount or answer.status == "voucher_secret_wrong") and (state.offer is not None or not state.is_newest):
        text = f"{state.words(texts.NOT_PAID)} {refused(state.words, answer, order)}"
        return InputResult(text, state.filled_in[:-1], digest=(yield asks.AskDigest(pin)).digest)
    return _mark_of_payment(state, order, answer)


def _answer(state: MenuState, order: Order, text: str) -> Asking[Mark]:
    return _mark_of_payment(
        state, order, (yield asks.AskAnswerChallenge(order, text, state.paid_step, state.screen, state.offer))
    )


def _mark_of_payment(state: MenuState, order: Order, answer: Answer) -> Mark:
    if answer.stop_s and (answer.status == STOPPABLE or not state.is_newest):
        state.paid = answer
        return Stoppable(answer.stop_s)
    return _ending(state, order, answer)


def _stop(state: MenuState, order: Order) -> Asking[Mark]:
    return stopped(state, replace((yield asks.AskStop(order, state.paid_step)), payee_number=order.payee))


def _dispute(state: MenuState, receipt: str) -> Asking[Mark]:
    answer = yield asks.AskCall(DisputeReversalRequest(**state.wallet, receipt=receipt))
    until_ns = answer.response_as(DisputeReversalResponse).reversal.expire_time_ns
    return state.end(_DISPUTED, day=state.words.day(until_ns)) if answer.status == "ok" else state.failed(answer)


def _ending(state: MenuState, order: Order, answer: Answer) -> InputResult:
    words, status = state.words, answer.status
    if status == SESSION_LOST:
        return state.lost()
    if status in answers.UNANSWERED:  # an earlier request with the same ID may have paid
        return state.end(texts.NOT_KNOWN if status == UNKNOWN else texts.NOT_TAKEN, status)
    if payment_texts.is_done(order, answer):
        text, recap = payment_texts.done(words, order, answer)
        return InputResult(text, outcome="ok", recap=recap)
    if status == "reversal_is_reserved":
        answer = replace(answer, asked_name=state.offer.asked_name if state.offer else "")
        text = payment_texts.asked_back(words, order, answer)
    else:
        text = not_paid(words, answer, order)
        if state.offer is None or state.offer.hides_name:  # otherwise, payments that fail on purpose would reveal names
            answer = replace(answer, payee_name="")
    return InputResult(text, outcome=status, recap=payment_texts.recap_of(words, order, answer))
