"""Amounts as people write them in whole units of a currency, and as the ledger counts them; never a float between."""

from __future__ import annotations

import re

from node.ledger.currencies import BY_NUMBER, CURRENCIES, Currency

AMOUNT_MINOR_MAX = (1 << 63) - 1
_UNITS = re.compile(r"(\d{1,19})(?:\.(\d+))?", re.ASCII)


class AmountError(ValueError):
    """The text is no amount of money; the message says what an amount looks like."""


def currency_named(letters: str) -> Currency:
    """Also one that a newer node knows and this program does not; most have cents."""
    return CURRENCIES.get(letters) or Currency(letters, 0, 2)


def currency_of(ledger: int) -> Currency:
    return BY_NUMBER.get(ledger) or Currency(str(ledger), ledger, 2)


def parse_amount_minor(text: str, currency: Currency) -> int:
    match = _UNITS.fullmatch(text.strip())
    if match is None or len(match[2] or "") > currency.exponent:
        decimals = f"with at most {currency.exponent} decimals, such as 500 or 49.50"
        form = decimals if currency.exponent else "without decimals, such as 500"
        raise AmountError(f"{text!r} is no amount: write {currency.letters} {form}")
    amount_minor = int(match[1] + (match[2] or "").ljust(currency.exponent, "0"))
    if amount_minor == 0:
        raise AmountError("the amount must be more than zero")
    if amount_minor > AMOUNT_MINOR_MAX:
        raise AmountError(f"{text} is more than the ledger can hold")
    return amount_minor


def plain(amount_minor: int, currency: Currency) -> str:
    """For programs: 1234.50."""
    return currency.text(amount_minor).replace(",", "")


def money(letters: str, amount_minor: int) -> str:
    """KES 1,234.50."""
    return f"{letters} {currency_named(letters).text(amount_minor)}"
