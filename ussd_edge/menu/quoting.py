"""This module builds the screen after a payment's last field, and rebuilds an offer that the session store lacks.

The screen is either the confirmation before the PIN, or a refusal that asks for one field again and lists
alternatives. Its offer is stored before it is shown, and the first stored offer wins.
"""

from __future__ import annotations

from msgspec.structs import replace

from kibubu_client import phones
from ussd_edge.menu import asks, fields, journeys, menus, payment_texts, texts
from ussd_edge.menu.answers import NO_CASH, NOT_MADE, SESSION_LOST, UNANSWERED, Answer, Institution, Offer
from ussd_edge.menu.asks import Asking, AskOffer, AskQuote
from ussd_edge.menu.journeys import Journey
from ussd_edge.menu.orders import IN_CASH, Kind, Order
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_

INSTEAD, DISPUTE = "1", "2"
_OTHER_PROVIDER = "2"  # 1 is the released key for a voucher
# A remittance that this cluster cannot deliver. The last status is that of its PIN, for which no rate was stored.
_UNDELIVERABLE = ("payee_not_found", "currency_differs", "rate_missing", "operator_account_missing", "quote_malformed")
OF_AMOUNT = frozenset({
    "amount_outside_tariff", "amount_under_tier_minimum", "amount_over_tier_maximum", "amount_too_small_to_convert",
    "day_limit_exceeded", "week_limit_exceeded", "month_limit_exceeded", "payee_balance_limit_exceeded",
    "agent_has_not_enough_float", "reversals_exceed_original", "insufficient_funds", NO_CASH,
})  # fmt: skip
_OF_FIRST_FIELD = frozenset({
    "payee_not_found", "payee_is_no_customer", "payer_is_payee", "payee_closed", "payee_frozen", "payee_is_registered",
    "payee_is_abroad", "original_not_found", "original_is_not_reversible", "reversal_window_is_over",
    "payer_is_no_party_of_the_original", "voucher_not_found", "request_not_found", "reversals_exceed_original",
})  # fmt: skip
_IS_OF_KIND = {
    Kind.SEND_MONEY: N_("{number} is a customer's number."),
    Kind.PAY_TILL: N_("{number} is a till number."),
    Kind.PAY_BILL: N_("{number} is a business number."),
    Kind.CASH_OUT: N_("{number} is an agent's number."),
}
_ASKED_BACK = N_("{name} says {amount} was sent by mistake. We will decide by {day}.")


def shown_order(state: MenuState) -> Asking[Order | None]:
    """Return the order that the last screen showed, and load that screen's offer."""
    order = state.order()
    offer = None if order is None else (yield from state.recall(order))
    if offer is None or not offer.redirect:
        return order
    _redirect(state, offer)
    return (yield from shown_order(state))


def may_go_abroad(state: MenuState, status: str) -> bool:
    """Return whether a refused send becomes a remittance.

    A foreign number may have a local account, so money goes abroad only after the ledger has refused the local send.
    """
    is_unknown = state.place.node is journeys.SEND and status in ("payee_not_found", "payee_is_abroad")
    return is_unknown and fields.NUMBER_ABROAD.accepts(state.place.given[0], state.words.currency)


def partner_abroad(state: MenuState, status: str) -> Asking[Institution | None]:
    """Return the provider that takes over a remittance which this cluster's own ledgers cannot deliver, or None."""
    is_refused = state.place.node is journeys.SEND_ABROAD and status in _UNDELIVERABLE
    return (yield from _provider_of_payee(state)) if is_refused else None


def may_be_redirected(state: MenuState, status: str) -> Asking[bool]:
    """Return whether this refusal's screen may have shown the quote of another journey instead."""
    return may_go_abroad(state, status) or (yield from partner_abroad(state, status)) is not None


def _provider_of_payee(state: MenuState) -> Asking[Institution | None]:
    rails = (yield asks.AskRails()).rails
    return rails.wallet_of(phones.normalised(state.place.given[0], state.words.currency.letters))


def _to_provider(state: MenuState, provider: Institution) -> tuple[str, ...]:
    return (*state.words.layout.path_to(journeys.SEND_TO_WALLET), provider.id, *state.place.given[:2])


def has_cents_in_cash(state: MenuState, order: Order) -> bool:
    """Return whether a cash amount has cents. An agent cannot count out cents, so one party would lose them."""
    return order.kind in IN_CASH and order.amount_minor % 10**state.words.currency.exponent > 0


def view(state: MenuState, order: Order) -> Asking[View]:
    if state.offer is not None and state.offer.refusal:
        return _correcting(state, state.offer)
    quote = Answer(NO_CASH) if has_cents_in_cash(state, order) else (yield AskQuote(order, state.screen))
    if quote.hides_name and (locked := (yield from menus.locked(state))) is not None:
        return locked
    # A new PIN reactivates a dormant account, and is asked for after the old PIN.
    is_payable = quote.status == "ok" or (quote.status == "payer_dormant" and not order.needs_quote)
    question = _question(state, order, quote) if is_payable else None
    offer = yield from (to_pay(state, order, quote, question) if is_payable else to_correct(state, order, quote))
    kept = None if offer is None else (yield AskOffer(state.screen, order, offer)).offer
    if kept is None and offer is not None and not offer.redirect:
        kept = offer  # the session store is down, and is_input_readable reconstructs the offer
    if kept is not None and kept.redirect:
        _redirect(state, kept)
        return (yield from view(state, state.order() or order))
    if kept is not None and kept.refusal:
        return _correcting(state, kept)
    if question is None:
        return last_view(refused(state.words, quote, order), quote.status)
    return state.view(kept.text) if kept is not None and kept.choices else question


def _question(state: MenuState, order: Order, quote: Answer) -> View:
    confirmation = payment_texts.confirm(state.words, order, quote, is_agreed=state.place.is_agreed)
    return state.view(confirmation, state.words(texts.PIN))


def _redirect(state: MenuState, offer: Offer) -> None:
    state.accepted, state.place, state.offer = offer.redirect, state.words.layout.place_of(offer.redirect), None


def _correcting(state: MenuState, offer: Offer) -> View:
    if offer.disputable:
        return state.view(offer.text, outcome=offer.refusal)
    if offer.choices:
        return state.view(offer.text, state.words(N_("Or enter another number")), outcome=offer.refusal)
    is_rejected = state.screen < len(state.path) and state.notice
    # somebody typing quickly has not read the reason yet
    above = f"{offer.text}\n{state.notice}" if is_rejected else offer.text
    return state.asking(state.place.field_at(offer.field_index), above, offer.refusal)


def to_pay(state: MenuState, order: Order, quote: Answer, question: View | None = None) -> Asking[Offer | None]:
    words, pin_page = state.words, len(state.pages(question or _question(state, order, quote))) - 1
    offer = Offer(
        fee_minor=quote.fee_minor, earlier_ns=quote.earlier_ns, pin_page=pin_page, payee_account=quote.payee_account,
        hides_name=quote.hides_name, borrow_minor=quote.borrow_minor, borrow_fee_minor=quote.borrow_fee_minor,
        borrow_terms=(quote.loan.terms_number, quote.borrow_daily_fee_minor) if quote.loan else None,
    )  # fmt: skip
    if quote.earlier_ns and not state.place.is_agreed:
        text = f"{payment_texts.confirm(words, order, quote)}\n{words(fields.YES.prompt)}"
        return replace(offer, text=text, choices={INSTEAD: (*state.accepted, INSTEAD)}, pin_page=0)
    if quote.asked_name:  # the payment's outcome does not contain this name
        return replace(offer, asked_name=words.name(quote.asked_name, quote.payee_number))
    if order.kind is not Kind.REVERSAL or state.place.is_agreed:
        return offer
    give = f"{INSTEAD} " + words(N_("Return the money"))
    asking = replace(offer, choices={INSTEAD: (*state.accepted, INSTEAD)})
    return (yield from _with_dispute(state, order, asking, give)) or offer


def _with_dispute(state: MenuState, order: Order, offer: Offer, line: str) -> Asking[Offer | None]:
    """Return the offer with the other party's claim and the key that disputes it, or None if there is no claim."""
    words = state.words
    for one in (yield asks.AskReturnable()).waiting:
        if one.is_requested and one.until_ns and order.original in (one.receipt, str(one.number)):
            asked = Answer("ok", payee_name=one.name, payee_number=one.other_number, amount_minor=one.amount_minor)
            claim = payment_texts.about(words, _ASKED_BACK, order, asked, day=words.day(one.until_ns))
            keep = words(N_("No, it is mine"))
            return replace(offer, text=f"{claim}\n{line}\n{DISPUTE} {keep}", disputable=one.receipt)
    return None


def to_correct(state: MenuState, order: Order, quote: Answer) -> Asking[Offer | None]:
    """Return the offer that lets the customer correct a refused order, or None if no input would help."""
    status, form = quote.status, state.place.form
    if (provider := (yield from partner_abroad(state, status))) is not None:
        return Offer(redirect=_to_provider(state, provider))
    if status == "payer_frozen" and order.kind is Kind.REVERSAL:  # A frozen recipient cannot accept, but can dispute.
        return (yield from _with_dispute(state, order, Offer(refusal=status), refused(state.words, quote)))
    if status not in OF_AMOUNT and status not in _OF_FIRST_FIELD:
        return None
    if status == "payee_not_found" and order.kind is Kind.REDEEM_VOUCHER and not order.payee:
        return Offer(refusal=status, field_index=len(form))
    offer = Offer(refused(state.words, quote, order), refusal=status)
    if status in OF_AMOUNT and fields.AMOUNT in form:
        return replace(offer, field_index=form.index(fields.AMOUNT))
    if status not in _OF_FIRST_FIELD or form[0] is fields.AMOUNT:
        return None
    if order.institution:  # the number follows the list of institutions
        return replace(offer, field_index=1)
    if may_go_abroad(state, status):
        return Offer(redirect=(*state.words.layout.path_to(journeys.SEND_ABROAD), *state.place.given))
    if status == "payee_is_registered":
        return _or_instead(state, offer, journeys.SEND, order.payee)
    if status == "payee_not_found" and order.kind is Kind.SEND_MONEY:
        return (yield from _or_provider(state, (yield from _or_voucher(state, offer, order))))
    if status in ("payee_not_found", "payee_is_no_customer"):
        return (yield from _or_other_kind(state, offer, order))
    return offer


def _or_voucher(state: MenuState, offer: Offer, order: Order) -> Asking[Offer]:
    quote = yield AskQuote(replace(order, kind=Kind.SEND_TO_UNREGISTERED), state.screen)
    if quote.status != "ok":
        return offer
    line = state.words.say(N_("Send as voucher, fee {fee}"), fee=state.words.currency.plain(quote.fee_minor))
    return _or_instead(state, offer, journeys.SEND_VOUCHER, order.payee, line)


def _or_provider(state: MenuState, offer: Offer) -> Asking[Offer]:
    if (provider := (yield from _provider_of_payee(state))) is None:
        return offer
    line = state.words.say(N_("Send to {institution}"), institution=state.words.name(provider.name))
    choices = offer.choices | {_OTHER_PROVIDER: _to_provider(state, provider)}
    return replace(offer, text=f"{offer.text}\n{_OTHER_PROVIDER} {line}", choices=choices)


def _or_other_kind(state: MenuState, offer: Offer, order: Order) -> Asking[Offer]:
    """Offer the right journey if the number is of another kind.

    People often confuse till, bill, agent and phone numbers.
    """
    if order.kind is Kind.AGENT_FLOAT:
        journey_of = {Kind.CASH_OUT: journeys.SEND_FLOAT}
    elif order.kind in _IS_OF_KIND:
        journey_of = journeys.OF_KIND
    else:
        return offer
    for kind, number in (yield asks.AskIdentity(order.payee)).payable_as:
        # A customer who wants cash at a counter is never led to send money to a private phone.
        if kind in journey_of and (order.kind, kind) != (Kind.CASH_OUT, Kind.SEND_MONEY):
            text = state.words.say(_IS_OF_KIND[kind], number=state.words.number(order.payee))
            return _or_instead(state, replace(offer, text=text), journey_of[kind], number)
    return offer


def _or_instead(state: MenuState, offer: Offer, journey: Journey, payee: str, line: str = "") -> Offer:
    """Return the offer with a key that leads to another journey, and carries over the inputs that fit it."""
    given = state.place.given[: len(state.place.form)]
    amount = () if journey is journeys.PAY_BILL else given[-1:]
    rest = given[1:] if journey is state.place.node else amount
    text = f"{offer.text}\n{INSTEAD} {line or state.words(journey.item)}"
    return replace(offer, text=text, choices={INSTEAD: (*state.words.layout.path_to(journey), payee, *rest)})


def is_input_readable(state: MenuState, order: Order, text: str) -> Asking[bool]:
    """Return whether the input can be interpreted safely. Sets `state.offer`, unless the screen only asked for a PIN.

    The session store lacks the offer if another edge showed the screen, the store is down, or the whole path came in
    one request. It is then reconstructed from the ledger, which records whether it refused that screen's quote, and
    which inputs were tried as a PIN.
    """
    if state.is_stoppable or state.question is not None:
        return True
    if state.offer is None and (state.depends_on_offer or state.may_be_resumed):
        return not text
    if state.tries_left is not None:
        return True
    is_pin, quote = fields.PIN.accepts(text, state.words.currency), Answer(NOT_MADE)
    if state.offer is None:
        quote = yield asks.AskFirstQuote(order, state.screen)
        if quote.status == SESSION_LOST:
            return False
        if quote.status in UNANSWERED:
            return is_pin and state.is_newest  # a corrected amount would count as a wrong PIN, and pay nothing
        if (yield from may_be_redirected(state, quote.status)):
            return False  # the exchange rate is only in the session store
        state.offer = yield from to_correct(state, order, quote)
    if is_pin and not state.is_newest:
        return (yield from _earlier_pin(state, order, quote))
    if state.offer is None and text in (INSTEAD, DISPUTE):
        state.offer = yield from _rebuilt_offer(state, order, quote)
    return True


def _earlier_pin(state: MenuState, order: Order, first: Answer) -> Asking[bool]:
    """Interpret a replayed PIN as the first edge did, and return whether that could be determined.

    An edge that has the offer skips a PIN that comes too early, and an edge without the offer pays.
    """
    if state.offer is not None and (state.offer.refusal or not _defers_pin(state.offer)):
        return True
    tried = yield asks.AskDroppedPayment(order, state.step)
    if tried.status == NOT_MADE:
        state.offer = state.offer or (yield from _rebuilt_offer(state, order, first))
    elif state.offer is not None:
        state.offer = replace(state.offer, choices={}, pin_page=0)
    return tried.status not in UNANSWERED


def _rebuilt_offer(state: MenuState, order: Order, first: Answer) -> Asking[Offer | None]:
    """Rebuild an offer that defers the PIN. Its keys stay within this payment, so a current quote can replace a missing
    first one.
    """
    if order.needs_quote:
        return None
    quote = first if first.status == "ok" else (yield AskQuote(order))
    offer = (yield from to_pay(state, order, quote)) if quote.status == "ok" else None
    # The screen may have shown another draw or none, so a rebuilt offer borrows nothing.
    return replace(offer, borrow_minor=0) if offer is not None and _defers_pin(offer) else None


def _defers_pin(offer: Offer) -> bool:
    return bool(offer.choices or offer.pin_page)
