"""Parses amounts from the command line, and formats amounts for output."""

from __future__ import annotations

from kibubu_client.amounts import read_minor
from kibubu_client.currencies import Currency, currency_of

AMOUNT_MINOR_MAX = (1 << 63) - 1


class AmountError(ValueError):
    """The text is not a valid amount of money. The message describes the expected form."""


def parse_amount_minor(text: str, currency: Currency) -> int:
    amount_minor = read_minor(text, currency)
    if amount_minor is None:
        decimals = f"with at most {currency.exponent} decimals, such as 500 or 49.50"
        form = decimals if currency.exponent else "without decimals, such as 500"
        raise AmountError(f"{text!r} is not an amount: write {currency.letters} {form}")
    if amount_minor == 0:
        raise AmountError("the amount must be more than zero")
    if amount_minor > AMOUNT_MINOR_MAX:
        raise AmountError(f"the amount {text} is more than the ledger can hold")
    return amount_minor


def plain(amount_minor: int, currency: Currency) -> str:
    """Format an amount without currency or separators, such as 1234.50."""
    return currency.decimal(amount_minor)


def money(letters: str, amount_minor: int) -> str:
    """Format an amount for people, such as KES 1,234.50."""
    return currency_of(letters).text(amount_minor)
