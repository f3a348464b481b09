"""This module implements the journeys that create, resume, pause and cancel standing orders.

A screen that asks for the PIN stores a digest of the payee, fee and first day that it showed, and the ledger accepts
the PIN only for that digest.
"""

from __future__ import annotations

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.amounts import typed_minor
from kibubu_client.country_clock import date_of_day
from kibubu_client.taxes import taxes_of
from ussd_edge.menu import asks, fields, menus, quoting, texts
from ussd_edge.menu import journeys as j
from ussd_edge.menu.answers import NOT_APPLIED, Answer, Offer
from ussd_edge.menu.asks import Asking
from ussd_edge.menu.journeys import Journey, Menu
from ussd_edge.menu.listings import LISTED_NAME_SEPTETS_MAX
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.orders import Kind
from ussd_edge.menu.paging import View
from ussd_edge.menu.payment_texts import included
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words
from ussd_edge.septets import to_gsm

JOURNEYS = j.STANDING_ORDERS_MENU.items
MY_SAVINGS = N_("my savings")
_IS_PAUSED, _IS_CANCELLED = N_("Standing order {number} is paused."), N_("Standing order {number} is cancelled.")
_KINDS: dict[Journey | Menu, int] = {
    j.ORDER_TO_PERSON: Kind.SEND_MONEY, j.ORDER_TO_TILL: Kind.PAY_TILL, j.ORDER_TO_BILL: Kind.PAY_BILL,
    j.ORDER_TO_SAVINGS: Kind.SAVE,
}  # fmt: skip
_FREQUENCIES = {"1": (N_("Daily"), 1, 0), "2": (N_("Weekly"), 7, 0), "3": (N_("Monthly"), 0, 1)}  # days and months
_ACTIVE, _PAUSED, _CANCELLED = pb.ORDER_STATE_ACTIVE, pb.ORDER_STATE_PAUSED, pb.ORDER_STATE_CANCELLED
_STATES = {pb.ORDER_STATE_REQUESTED: N_("(new)"), _PAUSED: N_("(paused)"), pb.ORDER_STATE_NEEDS_PIN: N_("(paused)")}
_LISTED: dict[Journey | Menu, tuple[int, ...]] = {
    j.RESUME_ORDER: tuple(_STATES), j.PAUSE_ORDER: (_ACTIVE,), j.CANCEL_ORDER: (_ACTIVE, *_STATES),
}  # fmt: skip
_OF_PAYEE = ("payee_not_found", "payee_is_no_customer", "payer_is_payee", "payee_closed", "payee_frozen")
_NONE = N_("You have no such standing order.")
_REFUSALS = {
    "too_many_orders": N_("You have too many standing orders. Cancel one first."),
    "payee_not_found": N_("This recipient was not found."),
    "request_not_found": _NONE,
    "request_expired": _NONE,
}


def view(state: MenuState) -> Asking[View]:
    words, place = state.words, state.place
    if (barred := (yield from menus.barred(state))) is not None:
        return barred
    if state.tries_left is not None:
        return state.view(words.wrong_pin(state.tries_left), words(place.field.prompt), outcome="pin_wrong")
    if place.node not in _KINDS:
        return (yield from _of_existing(state))
    if place.field is j.FREQUENCY:
        return state.view(words(j.FREQUENCY.prompt), *(f"{key} {words(one[0])}" for key, one in _FREQUENCIES.items()))
    if not place.is_last:
        return state.asking(place.field, state.notice)
    answer = yield asks.AskQuoteStandingOrder(_typed(state))
    if answer.status == "ok":
        return (yield from _confirmation(state, answer.response_as(pb.StandingOrderResponse).order))
    is_without_savings = answer.status == "payee_not_found" and place.node is j.ORDER_TO_SAVINGS
    text = words(N_("Open a savings account first.")) if is_without_savings else _refusal(words, answer)
    return last_view(text, answer.status)


def numbers(state: MenuState) -> Asking[list[int]]:
    answer = yield asks.AskStandingOrders()
    return [one.number for one in answer.standing_orders if one.state in _LISTED[state.place.node]]


def check(state: MenuState, day: str) -> Asking[Mark]:
    """Accept a new order's last field, or go back to the payee or the amount if the ledger refuses it."""
    answer, start = (yield asks.AskQuoteStandingOrder(_typed(state, day))), len(state.accepted) - len(state.place.given)
    if answer.status in quoting.OF_AMOUNT:
        before_amount = state.accepted[: start + state.place.form.index(fields.AMOUNT)]
        return InputResult(_refusal(state.words, answer), before_amount)
    if answer.status in _OF_PAYEE and state.place.node is not j.ORDER_TO_SAVINGS:
        return InputResult(_refusal(state.words, answer), state.accepted[:start])
    return InputResult(accepted=(*state.accepted, day))


def _refusal(words: Words, answer: Answer) -> str:
    return words(_REFUSALS[answer.status]) if answer.status in _REFUSALS else refused(words, answer)


def _typed(state: MenuState, *newest: str) -> pb.Terms:
    *payee, amount, frequency, day = *state.place.given, *newest
    number, reference, *_ = *payee, "", ""
    _, days, months = _FREQUENCIES[frequency]
    currency = state.words.currency
    return pb.Terms(
        kind=_KINDS[state.place.node], payee=number.replace(" ", ""), reference=reference, currency=currency.letters,
        amount_minor=typed_minor(amount, currency), every_days=days, every_months=months, day_of_month=int(day),
    )  # fmt: skip


def _of_existing(state: MenuState) -> Asking[View]:
    words, place, answer = state.words, state.place, (yield asks.AskStandingOrders())
    if answer.status != "ok":
        return last_view(words(texts.BUSY_READING), answer.status)
    listed = [one for one in answer.standing_orders if one.state in _LISTED[place.node]]
    if not place.given and listed:
        return state.view(*(_line(words, one) for one in listed), prompt=words(place.field.prompt))
    chosen = next((one for one in listed if (str(one.number),) == place.given), None)
    if chosen is None:
        return last_view(words(_NONE), "request_not_found" if place.given else "ok")
    if place.node is j.RESUME_ORDER:
        return (yield from _confirmation(state, chosen))
    question = N_("Pause it?") if place.node is j.PAUSE_ORDER else N_("Cancel it?")
    return state.view(described(words, chosen), words(question), words(place.field.prompt))


def _line(words: Words, order: pb.StandingOrder) -> str:
    terms = order.terms
    name = words.name(order.payee_name, terms.payee, LISTED_NAME_SEPTETS_MAX) if terms.payee else words(MY_SAVINGS)
    label = words(_STATES[order.state]) if order.state in _STATES else ""
    return f"{order.number}: {name} {words.currency.plain(terms.amount_minor)} {label}".rstrip()


def described(words: Words, order: pb.StandingOrder) -> str:
    """Return everything that the customer's PIN approves."""
    terms = order.terms
    name = words.name_and_number(order.payee_name, terms.payee) if terms.payee else words(MY_SAVINGS)
    values = {
        "name": f"{name} ({to_gsm(terms.reference)})" if terms.reference else name,
        "amount": words.currency.text(terms.amount_minor),
        "fee": words.currency.text(order.fee_minor),
        "start": f"{date_of_day(order.next_day):%d/%m/%Y}",
        "end": f"{date_of_day(terms.last_day):%d/%m/%Y}",
        "interval": terms.every_months,
        "day": terms.day_of_month,
    }
    sentences = [N_("Pay {name} {amount}, fee {fee}."), _how_often(terms)]
    if terms.every_months and terms.day_of_month != date_of_day(order.next_day).day:
        sentences.append(N_("Usually on day {day}."))
    if terms.last_day:
        sentences.append(N_("Until {end}."))
    parts = [words.say(one, **values) for one in sentences]
    if order.taxes:
        parts.insert(1, included(words, taxes_of(order.taxes)))
    return " ".join(parts)


def _how_often(terms: pb.Terms) -> str:
    if terms.every_months:
        return N_("Monthly from {start}.") if terms.every_months == 1 else N_("Every {interval} months from {start}.")
    if terms.every_days:
        return N_("Daily from {start}.") if terms.every_days == 1 else N_("Weekly from {start}.")
    return N_("Once, on {start}.")


def _about(state: MenuState) -> str:
    return "\n".join(("standing order", *state.accepted))


def _confirmation(state: MenuState, order: pb.StandingOrder) -> Asking[View]:
    offer = Offer(described(state.words, order), quote_digest=order.quote_digest)
    if (shown := (yield asks.AskOffer(state.screen, _about(state), offer)).offer) is None:
        return last_view(state.words(texts.BUSY_READING), NOT_APPLIED)
    return state.view(shown.text, prompt=state.words(state.place.field.prompt))


def do(state: MenuState, typed: str) -> Asking[Mark]:
    """Carry out the journey's last input, which is the PIN or a yes.

    A request's ID depends on the confirmation screen, so a PIN that is entered again creates no second order.
    """
    node, first = state.place.node, state.place.given[0]
    if node in (j.PAUSE_ORDER, j.CANCEL_ORDER):
        wanted = _PAUSED if node is j.PAUSE_ORDER else _CANCELLED
        change = pb.ChangeStandingOrderRequest(**state.wallet, number=int(first), state=wanted)
        answer = yield asks.AskCall(change, purpose=f"standing order {change.number}")
    elif (offer := (yield from state.recall(_about(state)))) is None:
        return state.lost()
    elif node is j.RESUME_ORDER:
        change = pb.ChangeStandingOrderRequest(
            **state.wallet, number=int(first), state=_ACTIVE, pin=typed, quote_digest=offer.quote_digest
        )
        answer = yield asks.AskCall(change, state.screen, f"standing order {change.number}")
    else:
        terms, digest = _typed(state), offer.quote_digest
        create = pb.CreateStandingOrderRequest(msisdn=state.phone.number, terms=terms, pin=typed, quote_digest=digest)
        purpose = f"standing order {digest} {terms.amount_minor} {terms.every_days} {terms.reference}"
        answer = yield asks.AskCall(create, state.screen, purpose)
    if answer.status in _REFUSALS:
        return state.end(_REFUSALS[answer.status], answer.status)
    if answer.status != "ok":
        return state.failed(answer)
    order = answer.response_as(pb.StandingOrderResponse).order
    if order.state == _ACTIVE:
        return state.done(N_("Standing order {number} is active. You will get an SMS."), number=order.number)
    is_over = order.state in (_CANCELLED, pb.ORDER_STATE_ENDED)
    return state.end(_IS_CANCELLED if is_over else _IS_PAUSED, number=order.number)
