"""The currencies that Kibubu keeps books in, with their ISO 4217 letters, number and exponent. Pure.

The number is also the number of the currency's ledger. The methods here read only the strict forms of APIs and
configuration. amounts.py reads what people type.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache

from kibubu_client.country_clock import HOME, Clock, clock_of

_API_DIGITS_MAX = 9
_AMOUNT = re.compile(r"(-?[0-9]{1,15})(?:\.([0-9]{1,4}))?", re.ASCII)


@lru_cache(maxsize=4_096)  # fees and usual amounts come again and again
def _plain(minor: int, exponent: int) -> str:
    unit = 10**exponent
    whole, part = divmod(abs(minor), unit)
    digits = f"{whole:,}.{str(unit + part)[1:]}" if exponent else f"{whole:,}"
    return f"-{digits}" if minor < 0 else digits


@dataclass(frozen=True, slots=True)
class Currency:
    letters: str
    exponent: int  # a shilling of Uganda has no cents
    number: int = 0  # 0 for a currency that this release does not know

    @property
    def clock(self) -> Clock:
        return clock_of(self.letters)

    @property
    def minor_per_unit(self) -> int:
        return int(10**self.exponent)

    def minor_of(self, text: str) -> int:
        """Reads an amount of an API request, such as `500` or `500.50`. Returns minor units, or 0 if it is invalid."""
        found = _AMOUNT.fullmatch(text)
        decimals = (found[2] or "") if found else ""
        if found is None or len(decimals) > self.exponent or len(found[1]) > _API_DIGITS_MAX or text[0] == "-":
            return 0
        return int(found[1] + decimals.ljust(self.exponent, "0"))

    def minor(self, amount: object) -> int:
        """Reads an amount of a configuration: whole units, or a text such as "0.50". Raises ValueError."""
        if isinstance(amount, bool) or not isinstance(amount, int | str):
            raise ValueError(f'must be whole {self.letters} or a text such as "0.50", is {amount!r}')
        form = _AMOUNT.fullmatch(str(amount))
        if form is None:
            raise ValueError(f"must be an amount in {self.letters}, is {amount!r}")
        whole, decimals = form[1], form[2] or ""
        if len(decimals) > self.exponent:
            raise ValueError(f"{self.letters} has {self.exponent} decimals, is {amount!r}")
        return int(whole + decimals.ljust(self.exponent, "0"))

    def plain(self, minor: int) -> str:
        """`1,234.50`."""
        return _plain(minor, self.exponent)

    def text(self, minor: int) -> str:
        """`KES 1,234.50`."""
        return f"{self.letters} {_plain(minor, self.exponent)}"


CURRENCIES = {
    letters: Currency(letters, exponent, number)
    for letters, number, exponent in (
        ("KES", 404, 2), ("UGX", 800, 0), ("TZS", 834, 2), ("NGN", 566, 2), ("ZAR", 710, 2),
        ("USD", 840, 2), ("GHS", 936, 2), ("RWF", 646, 0), ("ZMW", 967, 2), ("MWK", 454, 2),
        ("MZN", 943, 2), ("LSL", 426, 2), ("SZL", 748, 2), ("EUR", 978, 2),
    )
}  # fmt: skip
BY_NUMBER = {currency.number: currency for currency in CURRENCIES.values()}


def currency_of(letters: str) -> Currency:
    """A currency that only newer nodes know is assumed to have two decimals, as nearly all do."""
    return CURRENCIES.get(letters) or Currency(letters, 2)


def currency_of_ledger(ledger: int) -> Currency:
    """The currency of a ledger number. An unknown one has its number in place of letters."""
    return BY_NUMBER.get(ledger) or Currency(str(ledger), 2, ledger)


def clock_of_ledger(ledger: int) -> Clock:
    currency = BY_NUMBER.get(ledger)
    return currency.clock if currency is not None else HOME
