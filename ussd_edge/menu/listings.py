"""This module builds the screens that offer a list of choices.

Payment requests and stoppable payments are listed under the ledger's own numbers. All other lists count from 1, so the
meaning of their keys is stored before they are shown.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from itertools import takewhile

from ussd_edge.menu import asks, fields, journeys, menus, texts
from ussd_edge.menu.answers import NOT_APPLIED, Answer, Institution, Offer, Rails
from ussd_edge.menu.asks import Ask, Asking
from ussd_edge.menu.fields import Field
from ussd_edge.menu.identity import id_kind_name
from ussd_edge.menu.orders import Kind
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import REFUSED
from ussd_edge.menu.state import HOME, MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.septets import abridged, to_gsm

LISTED_NAME_SEPTETS_MAX = 14
_KEYS = tuple(str(number) for number in range(1, 11))
_INSTITUTION_KEYS = tuple(str(number) for number in range(1, 98))  # 98 and 99 have other meanings
# Valid inputs of these fields cannot be an amount or a PIN, so one that follows a list key must replace that key.
_RETYPABLE = (fields.PAYEE, fields.RETURN)
NO_LIST = N_("The list is not available now.")
_TYPE_IT = N_("Go to Home and enter the full number.")
OR_CHOOSE = N_("{prompt}, or choose:")
Choices = Iterator[tuple[str, tuple[str, ...]]]  # each line, with the accepted inputs that it stands for


@dataclass(frozen=True, slots=True)
class _Listing:
    ask: Ask
    choices: Callable[[MenuState, Answer], Choices] | None  # None if the list uses the ledger's numbers
    title: str = ""  # a list without a title is only a shortcut, and the field works without it
    prompt: str = ""  # replaces the field's prompt
    none: str = ""  # shown if the list is empty; if this is "", the customer can type a value instead
    keys: tuple[str, ...] = _KEYS


def _payees(state: MenuState, answer: Answer) -> Choices:
    for one in answer.past_payees.tills if state.place.field is fields.TILL else answer.past_payees.payees:
        payee = one.order.payee
        yield state.words.name_and_number(one.name, payee, LISTED_NAME_SEPTETS_MAX), (*state.accepted, payee)


def _billers(state: MenuState, answer: Answer) -> Choices:
    for one in answer.past_payees.billers:
        paybill, reference = one.order.payee, one.order.reference
        given = (paybill, reference) if state.place.field is fields.PAYBILL else (f"{paybill} {reference}",)
        yield f"{_name(state, one.name, paybill)} {to_gsm(reference)}", (*state.accepted, *given)


def _last_payment(state: MenuState, answer: Answer) -> Choices:
    if (last := answer.past_payees.last) is not None:
        order, amount = last.order, state.words.currency.plain(last.order.amount_minor)
        journey = journeys.OF_KIND[order.kind]
        given = (order.payee, order.reference, amount) if order.kind is Kind.PAY_BILL else (order.payee, amount)
        what = state.words((journeys.AIRTIME if order.kind is Kind.BUY_AIRTIME else journey).item)
        yield f"{what}: {amount} {_name(state, last.name, order.payee)}", (*state.words.layout.path_to(journey), *given)


def _returnable(state: MenuState, answer: Answer) -> Choices:
    for one in answer.waiting:
        amount, name = state.words.currency.plain(one.amount_minor), _name(state, one.name, one.other_number)
        line = f"{amount} {name} {state.words.day(one.time_ns)}" if one.time_ns else f"{amount} {name}"
        if one.is_requested:
            line = state.words.say(N_("{name} requests {amount} back"), name=name, amount=amount)
        elif one.is_received:
            line = state.words.say(N_("Return {amount} to {name}"), name=name, amount=amount)
        yield line, (*state.accepted, one.receipt or str(one.number))


def _id_kinds(state: MenuState, answer: Answer) -> Choices:
    for kind in answer.profile.id_kinds:
        yield id_kind_name(state.words, kind), (*state.accepted, kind)


def _institutions(title: str, listed: Callable[[Rails], tuple[Institution, ...]]) -> _Listing:
    """Return a list whose keys stand for the institutions' IDs, so that a later change of the list cannot move them."""

    def choices(state: MenuState, answer: Answer) -> Choices:
        for one in listed(answer.rails):
            yield state.words.name(one.name), (*state.accepted, one.id)

    return _Listing(asks.AskRails(), choices, title, none=REFUSED["tariff_missing"], keys=_INSTITUTION_KEYS)


def _purchases(state: MenuState, answer: Answer) -> Choices:
    for one in answer.purchases:
        amount = state.words.currency.plain(one.amount_minor)
        account = abridged(one.account, LISTED_NAME_SEPTETS_MAX)
        yield f"{state.words.day(one.pay_time_ns)} {amount} {account}", (*state.accepted, one.receipt)


LISTED: Mapping[Field, _Listing] = {
    fields.BILLER: _institutions(N_("Choose a biller"), lambda rails: rails.billers),
    fields.PROVIDER: _institutions(N_("Choose a provider"), lambda rails: rails.wallets),
    fields.BANK: _institutions(N_("Choose a bank"), lambda rails: rails.banks),
    fields.PURCHASE: _Listing(asks.AskTokens(), _purchases, journeys.TOKENS.item, none=texts.NO_TOKENS),
    fields.PAYEE: _Listing(asks.AskPastPayees(Kind.SEND_MONEY), _payees),
    fields.TILL: _Listing(asks.AskPastPayees(Kind.PAY_TILL), _payees),
    fields.PAYBILL: _Listing(asks.AskPastPayees(Kind.PAY_BILL), _billers),
    fields.SAVED_BILLER: _Listing(
        asks.AskPastPayees(Kind.PAY_BILL), _billers, journeys.FORGET_BILLER.item, none=N_("You have no saved bills.")
    ),
    fields.LAST_PAYMENT: _Listing(
        asks.AskPastPayees(), _last_payment, journeys.PAY_AGAIN.item, none=N_("There is no payment to repeat.")
    ),
    fields.ID_KIND: _Listing(asks.AskProfile(), _id_kinds, N_("Which ID?"), none=texts.BUSY_READING),
    fields.RETURN: _Listing(
        asks.AskReturnable(), _returnable, N_("Choose a payment"), N_("Or enter its receipt number")
    ),
    fields.REQUEST: _Listing(
        asks.AskPaymentRequests(), None, N_("Payment requests"), none=N_("You have no payment requests.")
    ),
    fields.STOP: _Listing(
        asks.AskStoppable(),
        None,
        N_("Choose a payment to stop"),
        none=N_("There is no payment that can still be stopped."),
    ),
}


def is_key(field: Field, text: str) -> bool:
    return field in LISTED and text in LISTED[field].keys and LISTED[field].choices is not None


def choose(state: MenuState, key: str) -> Asking[None]:
    field, offer = state.place.field, (yield from state.recall(_about(state)))
    if field in _RETYPABLE and any(field.accepts(text, state.words.currency) for text in state.ahead[:1]):
        state.reject(NO_LIST)  # every edge does this, whether or not it has the stored list
    elif offer is None:
        yield from _choose_without_list(state, key)
    elif key in offer.choices:
        state.depends_on_offer = True
        state.go(offer.choices[key])
    else:
        state.reject(state.place.field.complaint)


def _choose_without_list(state: MenuState, key: str) -> Asking[None]:
    """Handle a list key when the list that was shown is no longer stored.

    The current list may have another payee under that key, so it is used only to recognise a key that is out of range.
    A list with a title loses the chosen line, so it cannot be used even for that.
    """
    listing = LISTED[state.place.field]
    if listing.choices is not None and not listing.title:
        answer = yield listing.ask
        if answer.status == "ok" and int(key) > len(list(listing.choices(state, answer))):
            state.reject(state.place.field.complaint)
            return
    since = takewhile(lambda text: text != HOME, state.ahead)
    may_have_paid = any(not text or fields.PIN.accepts(text, state.words.currency) for text in since)
    if may_have_paid or state.place.field in (fields.ID_KIND, fields.SAVED_BILLER):
        state.follow(state.lost())
    else:
        state.is_list_lost, state.is_ambiguous = True, not (state.is_newest and state.place.field in _RETYPABLE)
        state.reject(NO_LIST)


def view(state: MenuState) -> Asking[View]:
    words, field = state.words, state.place.field
    listing = LISTED[field]
    if state.is_ambiguous:  # an edge that has the list would read a till number as the amount
        return View((state.notice, words(_TYPE_IT)), words.back[1:])
    answer = yield listing.ask
    if listing.title and answer.status != "ok":  # a failed read must not look like an empty list
        return last_view(words(texts.BUSY_READING), answer.status)
    if listing.choices:
        text = yield from _stored_lines(state, listing.choices(state, answer))
    else:
        text = _numbered(state, answer)
    if text and not listing.title:
        return state.view(words.say(OR_CHOOSE, prompt=words.say(field.prompt)), text)
    if text:
        return state.view(words.say(listing.title), text, prompt=words.say(listing.prompt or field.prompt))
    if answer.status == "ok" and (barred := (yield from menus.barred(state))) is not None:
        return barred
    # the ledger's own numbers work without the session store
    if text is None and field is fields.RETURN and answer.waiting:
        return state.view(words(listing.title), _numbered(state, answer), prompt=words(listing.prompt))
    if not listing.none:
        return state.asking(field, state.notice)
    return last_view(words(texts.BUSY_READING), NOT_APPLIED) if text is None else last_view(words(listing.none), "ok")


def request_numbers(_: MenuState) -> Asking[list[int]]:
    return [one.number for one in (yield asks.AskPaymentRequests()).waiting]


def request_line(state: MenuState, number: int) -> Asking[str]:
    """Return the line with the requester and the amount of one payment request."""
    waiting = (yield asks.AskPaymentRequests()).waiting
    return _numbered(state, Answer("ok", waiting=tuple(one for one in waiting if one.number == number)))


def _stored_lines(state: MenuState, choices: Choices) -> Asking[str | None]:
    """Store the list, and return the lines that this screen showed first.

    Returns None if the list cannot be stored, because its keys could then not be interpreted.
    """
    if state.is_list_lost:
        return None
    lines, keyed = [], {}
    for key, (line, accepted) in zip(LISTED[state.place.field].keys, choices, strict=False):
        lines.append(f"{key} {line}")
        keyed[key] = accepted
    offer = Offer("\n".join(lines), keyed)
    kept = (yield asks.AskOffer(state.screen, _about(state), offer)).offer
    return None if kept is None else kept.text


def _numbered(state: MenuState, answer: Answer) -> str:
    return "\n".join(
        f"{one.number}: {state.words.currency.plain(one.amount_minor)} {_name(state, one.name, one.other_number)} "
        f"{abridged(one.reference, LISTED_NAME_SEPTETS_MAX)}".rstrip()
        for one in answer.waiting
    )


def _name(state: MenuState, name: str, number: str) -> str:
    return state.words.name(name, number, LISTED_NAME_SEPTETS_MAX)


def _about(state: MenuState) -> str:
    return " ".join(("list", *state.accepted))
