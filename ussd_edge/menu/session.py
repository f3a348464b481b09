"""This module is the menu's entry point: a pure function of the inputs so far and of the answers to its queries.

It checks a choice against what the ledger offers, so that a wrong choice is asked for again.

Every request is evaluated from all inputs of the session. Invalid inputs are skipped, `0` undoes the last accepted
input, and `00` undoes all of them. The ledger changes between requests. So an input whose meaning depends on the
ledger, such as a list key or a correction after a refusal, is interpreted by its screen's stored offer, and is never
guessed.

An edge that has answered an earlier step continues from that step's `Progress`. Any other edge reads the inputs from
the first one, and reaches the same screen.

A screen carries the path that led to it, with marks in place of PINs (marks.py). An edge stores that path for gateways
that send only the last input.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from kibubu_client.currencies import Currency
from ussd_edge.limits import INPUT_CHARACTERS_MAX, INPUTS_MAX
from ussd_edge.menu import (
    consents,
    fields,
    fraud_reports,
    identity,
    journeys,
    listings,
    menus,
    paging,
    paying,
    quoting,
    save_and_borrow,
    services,
    standing_orders,
    texts,
)
from ussd_edge.menu.answers import Offer
from ussd_edge.menu.asks import AskDigest, Asking, AskOffer, AskProfile
from ussd_edge.menu.journeys import Journey, Menu
from ussd_edge.menu.layouts import CLASSIC, Layout
from ussd_edge.menu.marks import Input, InputResult, Mark, WrongPin, text_of
from ussd_edge.menu.orders import Order
from ussd_edge.menu.paging import NEXT, Screen, View
from ussd_edge.menu.state import BACK, CONTINUE, HOME, MenuState, Phone, initial_state, last_view
from ussd_edge.menu.texts import N_

# The numbers that each journey's first screen lists. If the list is empty, the journey's next screen says why.
_LISTED: Mapping[Journey | Menu, Callable[[MenuState], Asking[list[int]]]] = {
    journeys.START_LOCK: save_and_borrow.lock_days,
    journeys.REFUSE_A_REQUEST: listings.request_numbers,
    **dict.fromkeys(consents.JOURNEYS, consents.numbers),
    **dict.fromkeys((journeys.RESUME_ORDER, journeys.PAUSE_ORDER, journeys.CANCEL_ORDER), standing_orders.numbers),
}
CHECKED_FIELDS = frozenset(
    {journeys.FIRST_DAY, fields.VICTIM, *(one.fields[0] for one in _LISTED if isinstance(one, Journey))}
)


_ZERO_AND_PIN = re.compile("0[0-9]{4}")
_NOT_LISTED = ((fields.REQUEST, "request_not_found"), (fields.RETURN, "original_not_found"))


def dialled_inputs(tail: Sequence[str], currency: Currency, layout: Layout = CLASSIC) -> tuple[str, ...] | None:
    """Return the inputs dialled after the service code, up to the first that is invalid, a confirmation or a list key.

    Returns None if they reach the PIN, because the phone's call log would show it.
    """
    accepted: list[str] = []
    for at, raw in enumerate(tail):
        text, place = raw.strip(), layout.place_of(accepted)
        if place.field.is_secret:
            return None
        if place.field in (fields.YES, fields.STOP) or listings.is_key(place.field, text):
            return tuple(tail[:at])
        read = layout.read(place, text, currency)
        if text in (BACK, HOME) or read is None:
            return tuple(tail[: at + 1])
        accepted = [] if place.field is fields.LANGUAGE else [*accepted, read]
    return tuple(tail)


def has_pin(dialled: Sequence[str], currency: Currency, layout: Layout) -> bool:
    """Return whether inputs that were dialled at once contain a PIN, or may contain one after a list key or a
    mistake.
    """
    known = dialled_inputs(dialled, currency, layout)
    return known is None or any(fields.OLD_PIN.accepts(one.strip(), currency) for one in dialled[len(known) :])


class Progress:
    """The state of the menu after some inputs, if no later input can change it. It holds no PIN: the inputs are
    recognised by a hash that is keyed for this process."""

    _state: MenuState | None = None
    _hash = 0

    def save(self, state: MenuState) -> None:
        self._state = replace(state, inputs=(), path=state.path.copy())
        self._hash = hash((state.may_be_resumed, *state.inputs[: len(state.path)]))

    def resume(self, inputs: Sequence[Input], phone: Phone, is_resumed: bool) -> MenuState:
        """Return the saved state if the inputs continue it, and otherwise the state before the first input."""
        saved = self._state
        if saved is not None and saved.phone is phone:
            count = len(saved.path)
            if count < len(inputs) and self._hash == hash((is_resumed, *inputs[:count])):
                return replace(saved, inputs=inputs, path=saved.path.copy())
        return initial_state(phone, inputs, is_resumed=is_resumed)


def run_menu(
    inputs: Sequence[Input], phone: Phone, is_resumed: bool = False, progress: Progress | None = None
) -> Asking[Screen]:
    """Return the screen for these inputs. The generator yields the queries that must be answered first."""
    state = yield from read_inputs(inputs, phone, is_resumed, progress)
    return screen_of(state, (yield from _view(state)))


def run_menu_in_stages(
    inputs: Sequence[Input], phone: Phone, is_resumed: bool, progress: Progress | None
) -> Generator[Any, Any, Screen]:
    """Do what `run_menu` does, and also yield None between its parts, where the caller may pause."""
    state = yield from read_inputs(inputs, phone, is_resumed, progress)
    if inputs and state.ending is None:
        yield None
    view = yield from _view(state)
    yield None
    return screen_of(state, view)


def read_inputs(
    inputs: Sequence[Input], phone: Phone, is_resumed: bool = False, progress: Progress | None = None
) -> Asking[MenuState]:
    progress = progress or Progress()
    state = progress.resume(inputs, phone, is_resumed)
    unread = inputs[len(state.path) :]
    for raw in unread:
        if len(inputs) > INPUTS_MAX or (type(raw) is str and len(raw) > INPUT_CHARACTERS_MAX):
            state, unread = initial_state(phone, inputs), inputs
            state.ending = state.end(texts.TOO_LONG, "too_long")
            break
    for raw in unread:
        if state.ending is None:
            was_provisional = state.is_provisional
            state.path.append(raw)
            yield from _read(state, raw)
            # The verdict on a wrong PIN is final, so the ledger need not be asked for it again.
            if state.is_provisional and type(state.path[-1]) is WrongPin:
                state.is_provisional = was_provisional
            if not state.is_provisional and state.ending is None:
                if state.place.is_last:
                    state.order()  # so that the PIN's step finds the order in the saved state
                progress.save(state)
        elif state.continues_after(state.ending):
            state.path.append("")
            state.page += 1
    return state


def screen_of(state: MenuState, view: View) -> Screen:
    pages, page = paging.pages(view, state.words.more, state.phone.septets_max), state.page
    outcome, ends, depth, recap, expected = view.outcome, view.ends, 0, "", fields.CHOICE
    if ends:
        page = min(page, len(pages) - 1)
        outcome, ends, recap = "continue" if page else outcome, page == len(pages) - 1, _recap(state)
    else:
        if page and len(pages) == 1 and not state.notice:
            complaint = state.words.complaint(state.place.field.complaint)
            pages, page = state.pages(replace(view, lines=(complaint, *view.lines))), page - 1
        if state.permit or state.ending is not None:
            recap = _recap(state)
        # A balance enquiry is not worth resuming. Choosing a new PIN is never resumed: somebody else may dial next.
        if (state.place.given or state.place.field is fields.OLD_PIN) and not state.permit:
            depth = len(state.accepted)
        if state.phone.repeats_need_zero:
            expected = _expected(state)
    text = pages[page % len(pages)]
    return Screen(text, ends, outcome, tuple(state.path), state.language, depth, recap, expected, text)


def _expected(state: MenuState) -> fields.Field:
    if state.permit:
        return fields.PIN
    return state.place.field_at(state.offer.field_index) if state.offer and state.offer.refusal else state.place.field


def _recap(state: MenuState) -> str:
    if state.ending is not None:
        return state.ending.recap
    return state.words(texts.NOT_PAID) if state.permit and state.order() else ""


def _read(state: MenuState, raw: Input) -> Asking[None]:
    text, page, state.page, state.paid = raw.strip() if isinstance(raw, str) else "", state.page, 0, None
    is_last = state.place.is_last
    order = None if state.permit or not is_last else (yield from quoting.shown_order(state))
    if state.phone.repeats_need_zero and _ZERO_AND_PIN.fullmatch(text) and _expected(state) is fields.PIN:
        text = text[1:]  # the screen may have asked for the 0 on an earlier page
    if not isinstance(raw, str):
        if isinstance(raw, InputResult) or state.place.field.is_secret:
            state.follow(raw)
    elif is_last and menus.acts_without_pin(state) and (yield AskProfile()).profile.is_blocked:
        state.follow(state.end(texts.LOCKED, menus.BLOCKED))
    elif text == HOME:
        state.depends_on_offer = False
        state.go(())
    elif state.is_ambiguous:
        state.reject(listings.NO_LIST)
    elif text == BACK:
        _back(state)
    elif order is not None and not (yield from quoting.is_input_readable(state, order, text)):
        state.follow(state.lost())
    elif text == NEXT and (yield from _turns_page(state)):
        state.page = page + 1
    elif order is not None and paying.is_too_early(state, text, page):
        state.page, state.path[-1] = page + 1, NEXT
    elif state.permit:
        yield from identity.take_new_pin(state, text)
    elif order is not None:
        yield from paying.take(state, order, text)
    else:
        yield from _take(state, text)


def _back(state: MenuState) -> None:
    if state.permit:
        state.go(state.accepted)
    elif state.question is not None:
        state.follow(replace(state.end(texts.NOT_PAID, "not_paid"), recap=state.words(texts.NOT_PAID)))
    elif state.is_stoppable or not state.accepted:
        state.follow(state.end(texts.GOODBYE, "exit"))
    else:
        state.go(state.accepted[:-1])


def _turns_page(state: MenuState) -> Asking[bool]:
    """Return whether `98` turns the page here. It may instead be an amount, an account number or a request's number."""
    expected = _expected(state)
    if expected is fields.REQUEST:
        return int(NEXT) not in (yield from listings.request_numbers(state))
    return not expected.accepts(NEXT, state.words.currency)


def _take(state: MenuState, text: str) -> Asking[None]:
    """Handle an input anywhere but at a payment's confirmation screen."""
    place = state.place
    read = state.words.layout.read(place, text, state.words.currency)
    if read is None:
        yield from _take_other(state, text)
    elif place.field is fields.LANGUAGE:
        chosen = state.words.layout.languages[int(read) - 1]
        state.set_language(chosen if chosen in state.phone.words_of else state.language)
        state.go(())
    elif place.is_last:
        yield from state.settle(read, services.do(state, read))
    elif state.digest and (yield AskDigest(read)).digest == state.digest:
        warning = texts.MAY_BE_THE_PIN if place.field is fields.AMOUNT else N_("Do not enter your PIN here.")
        state.follow(InputResult(state.words(warning), state.accepted, digest=state.digest))
    elif place.node in identity.REGISTRATION_JOURNEYS:
        yield from state.settle(read, identity.check_registration(state, read))
    elif place.field in CHECKED_FIELDS:
        yield from _take_choice(state, read)
    else:
        state.go((*state.accepted, read))


def _take_choice(state: MenuState, text: str) -> Asking[None]:
    """Handle a well-formed input for one of CHECKED_FIELDS."""
    accepted = (*state.accepted, text)
    if state.place.node in _LISTED:
        yield from state.settle(text, _chosen(state, text))
    elif state.place.field is journeys.FIRST_DAY:
        yield from state.settle(text, standing_orders.check(state, text))
    elif state.place.field is fields.VICTIM and text == fields.USUAL:
        yield from state.settle(text, fraud_reports.choose_own_number(state))
    else:
        state.go(accepted)  # a payment's quote or the report checks it
    if state.accepted == accepted:
        state.path[-1] = text  # a mark would make the path look as if it had reached a PIN


def _chosen(state: MenuState, text: str) -> Asking[Mark]:
    """Decide on a choice. If later inputs exist, the first decision is lost and the list may have changed since."""
    accepted, currency = (*state.accepted, text), state.words.currency
    then = state.words.layout.place_of(accepted)
    if then.is_last and any(then.field.accepts(one, currency) for one in state.ahead[:1]):
        return InputResult(accepted=accepted)  # the action itself may have removed the number from the list
    listed = yield from _LISTED[state.place.node](state)
    if listed and int(text) not in listed:
        return InputResult(state.words(texts.NOT_A_CHOICE), state.accepted)
    may_be_replaced = then.is_last and any(one in map(str, listed) for one in state.ahead)
    return state.lost() if may_be_replaced else InputResult(accepted=accepted)


def _take_other(state: MenuState, text: str) -> Asking[None]:
    """Handle an input that the field rejects, but that its screen may have offered as a key."""
    place = state.place
    if listings.is_key(place.field, text):
        yield from listings.choose(state, text)
    elif not state.accepted and fields.OWN_ID_NUMBER.accepts(text, state.words.currency):
        yield from state.settle(text, identity.first_pin_by_id(state, text))
    elif place.node is journeys.PIN_FORGOTTEN and text == identity.CANCEL_PIN_RESET:
        # Confirm first, because cancelling a reset bars the next one.
        state.go(state.words.layout.path_to(journeys.NOT_ME))
    elif text == CONTINUE and all(text_of(one) == NEXT for one in state.path[:-1]):
        yield from _refuse_continue(state)
    else:
        state.reject(place.field.complaint)


def _refuse_continue(state: MenuState) -> Asking[None]:
    """Handle CONTINUE at the main menu when no offer to resume is known.

    The offer may have been accepted and then lost from the store, and the following inputs would then be an amount or a
    PIN, not menu keys. So the session continues only if the main menu is known to have been shown again.
    """
    refused = yield AskOffer(state.step, CONTINUE, Offer() if state.is_newest else None)
    if state.is_newest or refused.offer is not None:
        state.may_be_resumed = True
        state.reject(texts.NOT_A_CHOICE)
    else:
        state.follow(state.lost())


def _view(state: MenuState) -> Asking[View]:
    place = state.place
    if state.ending is not None:
        return last_view(state.ending.text, state.ending.outcome)
    if state.permit:
        return identity.view_new_pin(state)
    # A send reads no profile for this check. It is checked only if it gets no list of payees, or a quote without a
    # name.
    if place.node is not journeys.SEND and (locked := (yield from menus.locked(state))) is not None:
        return locked
    if isinstance(place.node, Menu):
        return (yield from menus.view(state, place.node))
    if place.is_last and (order := state.order()) is not None:
        return (yield from _payment_view(state, order))
    if place.node in standing_orders.JOURNEYS:
        return (yield from standing_orders.view(state))
    if place.node in consents.JOURNEYS:
        return (yield from consents.view(state))
    if place.node in save_and_borrow.SAVINGS_JOURNEYS:
        return (yield from save_and_borrow.savings_view(state))
    if place.field in listings.LISTED:
        return (yield from listings.view(state))
    if place.node in fraud_reports.JOURNEYS:
        return (yield from fraud_reports.view(state))
    barred = None if place.given else (yield from menus.barred(state))  # This saves a call on later screens.
    return barred or ((yield from services.view(state)) if place.is_last else state.asking(place.field, state.notice))


def _payment_view(state: MenuState, order: Order) -> Asking[View]:
    view = yield from paying.view(state, order)
    if view.ends or (state.place.form[0], view.outcome) not in _NOT_LISTED:
        return view
    # The customer cannot know the right number without the list, so show it again. A correction accepts the ledger's
    # numbers, not list keys.
    place = state.words.layout.place_of(state.filled_in[:-1])
    before = replace(state, place=place, notice=view.lines[0], is_list_lost=not order.request)
    return replace((yield from listings.view(before)), outcome=view.outcome)
