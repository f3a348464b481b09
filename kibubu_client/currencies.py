"""Defines the supported currencies by ISO 4217 code, number and exponent, and formats their amounts.

A currency's number also identifies its ledger. The methods here parse only the strict forms used by APIs and
configuration; amounts.py parses what people type.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache

from kibubu_client import country_data
from kibubu_client.country_clock import Clock, clock_of, home_clock
from kibubu_client.operator import EXPONENT_MAX, current_operator, rows_of

_API_DIGITS_MAX = 9
_AMOUNT = re.compile(r"(-?[0-9]{1,15})(?:\.([0-9]{1,4}))?", re.ASCII)


@lru_cache(maxsize=4_096)  # the same fees and amounts recur often
def _plain(minor: int, exponent: int, marks: str) -> str:
    unit = 10**exponent
    whole, part = divmod(abs(minor), unit)
    digits = f"{whole:,}.{str(unit + part)[1:]}" if exponent else f"{whole:,}"
    if marks != ",.":
        digits = digits.translate(str.maketrans(",.", marks))
    return f"-{digits}" if minor < 0 else digits


@dataclass(frozen=True, slots=True)
class Currency:
    letters: str
    exponent: int  # the number of decimals; 0 for the Ugandan shilling
    number: int = 0  # 0 for a currency that this release does not know

    @property
    def clock(self) -> Clock:
        return clock_of(self.letters)

    @property
    def minor_per_unit(self) -> int:
        return int(10**self.exponent)

    def minor_of(self, text: str) -> int:
        """Parse an API amount such as `500` or `500.50` into minor units. Return 0 if it is invalid."""
        found = _AMOUNT.fullmatch(text)
        decimals = (found[2] or "") if found else ""
        if found is None or len(decimals) > self.exponent or len(found[1]) > _API_DIGITS_MAX or text[0] == "-":
            return 0
        return int(found[1] + decimals.ljust(self.exponent, "0"))

    def minor(self, amount: object) -> int:
        """Convert a configured amount (whole units, or text such as "0.50") to minor units, or raise ValueError."""
        if isinstance(amount, bool) or not isinstance(amount, int | str):
            raise ValueError(f'must be whole {self.letters} or a text such as "0.50", is {amount!r}')
        form = _AMOUNT.fullmatch(str(amount))
        if form is None:
            raise ValueError(f"must be an amount in {self.letters}, is {amount!r}")
        whole, decimals = form[1], form[2] or ""
        if len(decimals) > self.exponent:
            raise ValueError(f"{self.letters} has {self.exponent} decimals, is {amount!r}")
        return int(whole + decimals.ljust(self.exponent, "0"))

    def decimal(self, minor: int) -> str:
        """Format minor units for programs, as in `1234.50` in every country."""
        return _plain(minor, self.exponent, ",.").replace(",", "")

    def plain(self, minor: int) -> str:
        """Format minor units for people in the operator's country, as in `1,234.50` or `1 234,50`."""
        return _plain(minor, self.exponent, current_operator().marks)

    def text(self, minor: int) -> str:
        """Format minor units like `plain`, with the currency code, as in `KES 1,234.50`."""
        return f"{self.letters} {_plain(minor, self.exponent, current_operator().marks)}"


RELEASED_CURRENCIES = ("KES", "UGX", "TZS", "NGN", "ZAR", "USD", "GHS", "RWF", "ZMW", "MWK", "MZN", "LSL", "SZL", "EUR")
"""The currencies that releases up to 0.3.0 know. They come first in CURRENCIES, whose order decides some lookups."""

_SUPPORTED = {
    letters: Currency(letters, int(exponent), int(number))
    for letters, number, exponent in rows_of(country_data.CURRENCIES)
    if int(exponent) <= EXPONENT_MAX
}
CURRENCIES = {letters: _SUPPORTED[letters] for letters in RELEASED_CURRENCIES} | _SUPPORTED
BY_NUMBER = {currency.number: currency for currency in CURRENCIES.values()}


def currency_of(letters: str) -> Currency:
    """Return the currency with this code. An unknown code, which a newer node may send, gets two decimals."""
    return CURRENCIES.get(letters) or Currency(letters, 2)


def currency_of_ledger(ledger: int) -> Currency:
    """Return the currency of a ledger number. An unknown currency has its number in place of a code."""
    return BY_NUMBER.get(ledger) or Currency(str(ledger), 2, ledger)


def clock_of_ledger(ledger: int) -> Clock:
    currency = BY_NUMBER.get(ledger)
    return currency.clock if currency is not None else home_clock()
