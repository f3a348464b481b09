"""This module checks an input against what the ledger offers, so that a wrong choice is asked for again."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ussd_edge.menu import consents, fields, fraud_reports, journeys, savings, savings_menu, standing_orders, texts
from ussd_edge.menu import standing_order_journeys as orders
from ussd_edge.menu.asks import Asking, AskPaymentRequests
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.state import MenuState
from ussd_edge.menu.tree import Journey, Menu


def _requests(_: MenuState) -> Asking[list[int]]:
    return [one.number for one in (yield AskPaymentRequests()).waiting]


# The numbers that each journey's first screen lists. If there are none, the journey's next screen says why.
_LISTED: Mapping[Journey | Menu, Callable[[MenuState], Asking[list[int]]]] = {
    savings_menu.START_LOCK: savings.lock_days,
    journeys.REFUSE_A_REQUEST: _requests,
    **dict.fromkeys(consents.JOURNEYS, consents.numbers),
    **dict.fromkeys((orders.RESUME, orders.PAUSE, orders.CANCEL), standing_orders.numbers),
}
CHECKED_FIELDS = frozenset(
    {orders.FIRST_DAY, fields.VICTIM, *(one.fields[0] for one in _LISTED if isinstance(one, Journey))}
)


def take(at: MenuState, text: str) -> Asking[None]:
    """Handle a well-formed input for one of CHECKED_FIELDS."""
    accepted = (*at.accepted, text)
    if at.place.node in _LISTED:
        yield from at.settle(text, _chosen(at, text))
    elif at.place.field is orders.FIRST_DAY:
        yield from at.settle(text, standing_orders.check(at, text))
    elif at.place.field is fields.VICTIM and text == fields.USUAL:
        yield from at.settle(text, fraud_reports.choose_own_number(at))
    else:
        at.go(accepted)  # a payment's quote or the report checks it
    if at.accepted == accepted:
        at.path[-1] = text  # a mark would make the path look as if it had reached a PIN


def _chosen(at: MenuState, text: str) -> Asking[Mark]:
    """Decide on a choice. If later inputs exist, the first decision is lost and the list may have changed since."""
    accepted, currency = (*at.accepted, text), at.words.currency
    then = at.words.layout.place_of(accepted)
    if then.is_last and any(then.field.accepts(one, currency) for one in at.ahead[:1]):
        return InputResult(accepted=accepted)  # the action itself may have removed the number from the list
    listed = yield from _LISTED[at.place.node](at)
    if listed and int(text) not in listed:
        return InputResult(at.words(texts.NOT_A_CHOICE), at.accepted)
    may_be_replaced = then.is_last and any(one in map(str, listed) for one in at.ahead)
    return at.lost() if may_be_replaced else InputResult(accepted=accepted)
