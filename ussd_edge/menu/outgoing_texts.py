"""This module writes what a screen says about the recipient of a payment through a partner, and its prepaid tokens."""

from __future__ import annotations

import re

from kibubu_client.currencies import currency_of
from ussd_edge.menu.answers import Answer, PrepaidTokens
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import NAME_SEPTETS_MAX, Words
from ussd_edge.septets import shortened, to_gsm

_NOT_OF_A_NAME = re.compile(r"[^\w'&-]|_")


def partner_name(name: str) -> str:
    """Return a name that a partner supplied, with only its words and numbers.

    Without line breaks and punctuation it cannot imitate a menu key, a link, a dial code or a sentence of ours. The
    result is empty if phones cannot show the name.
    """
    gsm = to_gsm(" ".join(name.split()))
    if gsm.count("?") > name.count("?"):
        return ""
    return shortened(" ".join(_NOT_OF_A_NAME.sub(" ", gsm).split()), NAME_SEPTETS_MAX)


def recipient(words: Words, order: Order, answer: Answer, *, with_number: bool = False) -> str:
    """Return the recipient's name, or the number if there is no name. An account number is never shown as a phone's."""
    name, number = partner_name(answer.payee_name), answer.payee_number or order.payee
    if name == number:
        name = ""
    number = words.number(number) if order.kind is Kind.SEND_TO_WALLET else to_gsm(number)
    return f"{name} {number}".strip() if with_number else name or number


def arrival(words: Words, order: Order, quote: Answer) -> str:
    """Return how much arrives, and the exchange rate for another currency, or "" if the whole amount arrives."""
    home, currency = words.currency, currency_of(quote.currency or words.currency.letters)
    if not quote.gets_minor or (currency == home and quote.gets_minor == order.amount_minor):
        return ""
    sentence = N_("They get {gets} (rate {rate}).") if quote.rate else N_("They get {gets}.")
    return words.say(sentence, gets=currency.text(quote.gets_minor), rate=quote.rate)


def tokens(words: Words, purchase: PrepaidTokens) -> str:
    """Return a purchase's tokens, each on a line of its own so that no page break divides one."""
    heading = f"{to_gsm(purchase.institution_name)} {to_gsm(purchase.account)}"
    lines = [heading, *([words(N_("Enter them in this order:"))] if len(purchase.tokens) > 1 else [])]
    return "\n".join([*lines, *map(to_gsm, purchase.tokens), to_gsm(purchase.units)]).strip()
