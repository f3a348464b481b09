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


def shown_order(at: MenuState) -> Asking[Order | None]:
    """Return the order that the last screen showed, and load that screen's offer."""
    order = at.order()
    offer = None if order is None else (yield from at.recall(order))
    if offer is None or not offer.redirect:
        return order
    _redirect(at, offer)
    return (yield from shown_order(at))


def may_go_abroad(at: MenuState, status: str) -> bool:
    """Return whether a refused send becomes a remittance.

    A foreign number may have a local account, so money goes abroad only after the ledger has refused the local send.
    """
    is_unknown = at.place.node is journeys.SEND and status in ("payee_not_found", "payee_is_abroad")
    return is_unknown and fields.NUMBER_ABROAD.accepts(at.place.given[0], at.words.currency)


def partner_abroad(at: MenuState, status: str) -> Asking[Institution | None]:
    """Return the provider that takes over a remittance which this cluster's own ledgers cannot deliver, or None."""
    is_refused = at.place.node is journeys.SEND_ABROAD and status in _UNDELIVERABLE
    return (yield from _provider_of_payee(at)) if is_refused else None


def may_be_redirected(at: MenuState, status: str) -> Asking[bool]:
    """Return whether this refusal's screen may have shown the quote of another journey instead."""
    return may_go_abroad(at, status) or (yield from partner_abroad(at, status)) is not None


def _provider_of_payee(at: MenuState) -> Asking[Institution | None]:
    return (yield asks.AskRails()).rails.wallet_of(phones.normalised(at.place.given[0], at.words.currency.letters))


def _to_provider(at: MenuState, provider: Institution) -> tuple[str, ...]:
    return (*at.words.layout.path_to(journeys.SEND_TO_WALLET), provider.id, *at.place.given[:2])


def has_cents_in_cash(at: MenuState, order: Order) -> bool:
    """Return whether a cash amount has cents. An agent cannot count out cents, so one party would lose them."""
    return order.kind in IN_CASH and order.amount_minor % 10**at.words.currency.exponent > 0


def view(at: MenuState, order: Order) -> Asking[View]:
    if at.offer is not None and at.offer.refusal:
        return _correcting(at, at.offer)
    quote = Answer(NO_CASH) if has_cents_in_cash(at, order) else (yield AskQuote(order, at.screen))
    if quote.hides_name and (locked := (yield from menus.locked(at))) is not None:
        return locked
    # A new PIN reactivates a dormant account, and is asked for after the old PIN.
    is_payable = quote.status == "ok" or (quote.status == "payer_dormant" and not order.needs_quote)
    question = _question(at, order, quote) if is_payable else None
    offer = yield from (to_pay(at, order, quote, question) if is_payable else to_correct(at, order, quote))
    kept = None if offer is None else (yield AskOffer(at.screen, order, offer)).offer
    if kept is None and offer is not None and not offer.redirect:
        kept = offer  # the session store is down, and is_input_readable reconstructs the offer
    if kept is not None and kept.redirect:
        _redirect(at, kept)
        return (yield from view(at, at.order() or order))
    if kept is not None and kept.refusal:
        return _correcting(at, kept)
    if question is None:
        return last_view(refused(at.words, quote, order), quote.status)
    return at.view(kept.text) if kept is not None and kept.choices else question


def _question(at: MenuState, order: Order, quote: Answer) -> View:
    return at.view(payment_texts.confirm(at.words, order, quote, is_agreed=at.place.is_agreed), at.words(texts.PIN))


def _redirect(at: MenuState, offer: Offer) -> None:
    at.accepted, at.place, at.offer = offer.redirect, at.words.layout.place_of(offer.redirect), None


def _correcting(at: MenuState, offer: Offer) -> View:
    if offer.disputable:
        return at.view(offer.text, outcome=offer.refusal)
    if offer.choices:
        return at.view(offer.text, at.words(N_("Or enter another number")), outcome=offer.refusal)
    is_rejected = at.screen < len(at.path) and at.notice
    # somebody typing quickly has not read the reason yet
    above = f"{offer.text}\n{at.notice}" if is_rejected else offer.text
    return at.asking(at.place.field_at(offer.field_index), above, offer.refusal)


def to_pay(at: MenuState, order: Order, quote: Answer, question: View | None = None) -> Asking[Offer | None]:
    words, pin_page = at.words, len(at.pages(question or _question(at, order, quote))) - 1
    offer = Offer(
        fee_minor=quote.fee_minor, earlier_ns=quote.earlier_ns, pin_page=pin_page, payee_account=quote.payee_account,
        hides_name=quote.hides_name, borrow_minor=quote.borrow_minor, borrow_fee_minor=quote.borrow_fee_minor,
        borrow_terms=(quote.loan.terms_number, quote.borrow_daily_fee_minor) if quote.loan else None,
    )  # fmt: skip
    if quote.earlier_ns and not at.place.is_agreed:
        text = f"{payment_texts.confirm(words, order, quote)}\n{words(fields.YES.prompt)}"
        return replace(offer, text=text, choices={INSTEAD: (*at.accepted, INSTEAD)}, pin_page=0)
    if quote.asked_name:  # the payment's outcome does not contain this name
        return replace(offer, asked_name=words.name(quote.asked_name, quote.payee_number))
    if order.kind is not Kind.REVERSAL or at.place.is_agreed:
        return offer
    give = f"{INSTEAD} " + words(N_("Return the money"))
    asking = replace(offer, choices={INSTEAD: (*at.accepted, INSTEAD)})
    return (yield from _with_dispute(at, order, asking, give)) or offer


def _with_dispute(at: MenuState, order: Order, offer: Offer, line: str) -> Asking[Offer | None]:
    """Return the offer with the other party's claim and the key that disputes it, or None if there is no claim."""
    words = at.words
    for one in (yield asks.AskReturnable()).waiting:
        if one.is_requested and one.until_ns and order.original in (one.receipt, str(one.number)):
            asked = Answer("ok", payee_name=one.name, payee_number=one.other_number, amount_minor=one.amount_minor)
            claim = payment_texts.about(words, _ASKED_BACK, order, asked, day=words.day(one.until_ns))
            keep = words(N_("No, it is mine"))
            return replace(offer, text=f"{claim}\n{line}\n{DISPUTE} {keep}", disputable=one.receipt)
    return None


def to_correct(at: MenuState, order: Order, quote: Answer) -> Asking[Offer | None]:
    """Return the offer that lets the customer correct a refused order, or None if no input would help."""
    status, form = quote.status, at.place.form
    if (provider := (yield from partner_abroad(at, status))) is not None:
        return Offer(redirect=_to_provider(at, provider))
    if status == "payer_frozen" and order.kind is Kind.REVERSAL:  # A frozen recipient cannot accept, but can dispute.
        return (yield from _with_dispute(at, order, Offer(refusal=status), refused(at.words, quote)))
    if status not in OF_AMOUNT and status not in _OF_FIRST_FIELD:
        return None
    if status == "payee_not_found" and order.kind is Kind.REDEEM_VOUCHER and not order.payee:
        return Offer(refusal=status, field_index=len(form))
    offer = Offer(refused(at.words, quote, order), refusal=status)
    if status in OF_AMOUNT and fields.AMOUNT in form:
        return replace(offer, field_index=form.index(fields.AMOUNT))
    if status not in _OF_FIRST_FIELD or form[0] is fields.AMOUNT:
        return None
    if order.institution:  # the number follows the list of institutions
        return replace(offer, field_index=1)
    if may_go_abroad(at, status):
        return Offer(redirect=(*at.words.layout.path_to(journeys.SEND_ABROAD), *at.place.given))
    if status == "payee_is_registered":
        return _or_instead(at, offer, journeys.SEND, order.payee)
    if status == "payee_not_found" and order.kind is Kind.SEND_MONEY:
        return (yield from _or_provider(at, (yield from _or_voucher(at, offer, order))))
    if status in ("payee_not_found", "payee_is_no_customer"):
        return (yield from _or_other_kind(at, offer, order))
    return offer


def _or_voucher(at: MenuState, offer: Offer, order: Order) -> Asking[Offer]:
    quote = yield AskQuote(replace(order, kind=Kind.SEND_TO_UNREGISTERED), at.screen)
    if quote.status != "ok":
        return offer
    line = at.words.say(N_("Send as voucher, fee {fee}"), fee=at.words.currency.plain(quote.fee_minor))
    return _or_instead(at, offer, journeys.SEND_VOUCHER, order.payee, line)


def _or_provider(at: MenuState, offer: Offer) -> Asking[Offer]:
    if (provider := (yield from _provider_of_payee(at))) is None:
        return offer
    line = at.words.say(N_("Send to {institution}"), institution=at.words.name(provider.name))
    choices = offer.choices | {_OTHER_PROVIDER: _to_provider(at, provider)}
    return replace(offer, text=f"{offer.text}\n{_OTHER_PROVIDER} {line}", choices=choices)


def _or_other_kind(at: MenuState, offer: Offer, order: Order) -> Asking[Offer]:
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
            text = at.words.say(_IS_OF_KIND[kind], number=at.words.number(order.payee))
            return _or_instead(at, replace(offer, text=text), journey_of[kind], number)
    return offer


def _or_instead(at: MenuState, offer: Offer, journey: Journey, payee: str, line: str = "") -> Offer:
    """Return the offer with a key that leads to another journey, and carries over the inputs that fit it."""
    given = at.place.given[: len(at.place.form)]
    amount = () if journey is journeys.PAY_BILL else given[-1:]
    rest = given[1:] if journey is at.place.node else amount
    text = f"{offer.text}\n{INSTEAD} {line or at.words(journey.item)}"
    return replace(offer, text=text, choices={INSTEAD: (*at.words.layout.path_to(journey), payee, *rest)})


def is_input_readable(at: MenuState, order: Order, text: str) -> Asking[bool]:
    """Return whether the input can be interpreted safely. Sets `at.offer`, unless the screen only asked for a PIN.

    The session store lacks the offer if another edge showed the screen, the store is down, or the whole path came in
    one request. It is then reconstructed from the ledger, which records whether it refused that screen's quote, and
    which inputs were tried as a PIN.
    """
    if at.is_stoppable or at.question is not None:
        return True
    if at.offer is None and (at.depends_on_offer or at.may_be_resumed):
        return not text
    if at.tries_left is not None:
        return True
    is_pin, quote = fields.PIN.accepts(text, at.words.currency), Answer(NOT_MADE)
    if at.offer is None:
        quote = yield asks.AskFirstQuote(order, at.screen)
        if quote.status == SESSION_LOST:
            return False
        if quote.status in UNANSWERED:
            return is_pin and at.is_newest  # a corrected amount would count as a wrong PIN, and pay nothing
        if (yield from may_be_redirected(at, quote.status)):
            return False  # the exchange rate is only in the session store
        at.offer = yield from to_correct(at, order, quote)
    if is_pin and not at.is_newest:
        return (yield from _earlier_pin(at, order, quote))
    if at.offer is None and text in (INSTEAD, DISPUTE):
        at.offer = yield from _rebuilt_offer(at, order, quote)
    return True


def _earlier_pin(at: MenuState, order: Order, first: Answer) -> Asking[bool]:
    """Interpret a replayed PIN as the first edge did, and return whether that could be determined.

    An edge that has the offer skips a PIN that comes too early, and an edge without the offer pays.
    """
    if at.offer is not None and (at.offer.refusal or not _defers_pin(at.offer)):
        return True
    tried = yield asks.AskDroppedPayment(order, at.step)
    if tried.status == NOT_MADE:
        at.offer = at.offer or (yield from _rebuilt_offer(at, order, first))
    elif at.offer is not None:
        at.offer = replace(at.offer, choices={}, pin_page=0)
    return tried.status not in UNANSWERED


def _rebuilt_offer(at: MenuState, order: Order, first: Answer) -> Asking[Offer | None]:
    """Rebuild an offer that defers the PIN. Its keys stay within this payment, so a current quote can replace a missing
    first one.
    """
    if order.needs_quote:
        return None
    quote = first if first.status == "ok" else (yield AskQuote(order))
    offer = (yield from to_pay(at, order, quote)) if quote.status == "ok" else None
    # The screen may have shown another draw or none, so a rebuilt offer borrows nothing.
    return replace(offer, borrow_minor=0) if offer is not None and _defers_pin(offer) else None


def _defers_pin(offer: Offer) -> bool:
    return bool(offer.choices or offer.pin_page)
