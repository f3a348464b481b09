"""This module reconstructs the offer of a payment's confirmation screen when the session store does not have it.

That happens if another edge showed the screen, the store is down, or the whole path came in one request. The ledger
records whether it refused that screen's quote, and which inputs were tried as a PIN.
"""

from __future__ import annotations

from msgspec.structs import replace

from ussd_edge.menu import fields, quoting
from ussd_edge.menu.answers import NOT_APPLIED, NOT_MADE, SESSION_LOST, UNKNOWN, Answer, Offer
from ussd_edge.menu.asks import AskDroppedPayment, AskFirstQuote, Asking, AskQuote
from ussd_edge.menu.orders import Order
from ussd_edge.menu.state import MenuState

_UNANSWERED = (NOT_APPLIED, UNKNOWN)


def is_readable(at: MenuState, order: Order, text: str) -> Asking[bool]:
    """Return whether the input can be interpreted safely. Sets `at.offer`, unless the screen only asked for a PIN."""
    if at.is_stoppable or at.question is not None:
        return True
    if at.offer is None and (at.has_turned or at.may_be_resumed):
        return not text
    if at.tries_left is not None:
        return True
    is_pin, quote = fields.PIN.accepts(text, at.words.currency), Answer(NOT_MADE)
    if at.offer is None:
        quote = yield AskFirstQuote(order, at.screen)
        if quote.status == SESSION_LOST:
            return False
        if quote.status in _UNANSWERED:
            return is_pin and at.is_newest  # a corrected amount would count as a wrong PIN, and pay nothing
        if (yield from quoting.may_go_on(at, quote.status)):
            return False  # the exchange rate is only in the session store
        at.offer = yield from quoting.to_correct(at, order, quote)
    if is_pin and not at.is_newest:
        return (yield from _earlier_pin(at, order, quote))
    if at.offer is None and text in (quoting.INSTEAD, quoting.DISPUTE):
        at.offer = yield from _rebuilt_offer(at, order, quote)
    return True


def _earlier_pin(at: MenuState, order: Order, first: Answer) -> Asking[bool]:
    """Interpret a replayed PIN as the first edge did, and return whether that could be determined.

    An edge that has the offer skips a PIN that comes too early, and an edge without the offer pays.
    """
    if at.offer is not None and (at.offer.refusal or not _defers_pin(at.offer)):
        return True
    tried = yield AskDroppedPayment(order, at.step)
    if tried.status == NOT_MADE:
        at.offer = at.offer or (yield from _rebuilt_offer(at, order, first))
    elif at.offer is not None:
        at.offer = replace(at.offer, choices={}, pin_page=0)
    return tried.status not in _UNANSWERED


def _rebuilt_offer(at: MenuState, order: Order, first: Answer) -> Asking[Offer | None]:
    """Rebuild an offer that defers the PIN. Its keys stay within this payment, so a current quote can replace a missing
    first one.
    """
    if order.needs_quote:
        return None
    quote = first if first.status == "ok" else (yield AskQuote(order))
    offer = (yield from quoting.to_pay(at, order, quote)) if quote.status == "ok" else None
    # The screen may have shown another draw or none, so a rebuilt offer borrows nothing.
    return replace(offer, borrow_minor=0) if offer is not None and _defers_pin(offer) else None


def _defers_pin(offer: Offer) -> bool:
    return bool(offer.choices or offer.pin_page)
