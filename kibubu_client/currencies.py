"""How people write and read the money of a currency: its letters and how many decimals its unit has (ISO 4217)."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache

_AMOUNT = re.compile(r"([0-9]{1,9})(?:\.([0-9]{1,4}))?", re.ASCII)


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

    def minor_of(self, text: str) -> int:
        """`500`, `500.50` -> minor units; 0 = not an amount of this currency."""
        found = _AMOUNT.fullmatch(text)
        decimals = (found[2] or "") if found else ""
        if found is None or len(decimals) > self.exponent:
            return 0
        return int(found[1] + decimals.ljust(self.exponent, "0"))

    def plain(self, minor: int) -> str:
        """`1,234.50`."""
        return _plain(minor, self.exponent)

    def text(self, minor: int) -> str:
        """`KES 1,234.50`."""
        return f"{self.letters} {_plain(minor, self.exponent)}"


CURRENCIES = {
    letters: Currency(letters, 0 if letters in ("UGX", "RWF") else 2)
    for letters in (
        "KES", "UGX", "TZS", "NGN", "ZAR", "USD", "GHS", "RWF", "ZMW", "MWK", "MZN", "LSL", "SZL", "EUR",
    )
}  # fmt: skip


def currency_of(letters: str) -> Currency:
    """Also of one that only newer nodes know: nearly all have two decimals."""
    return CURRENCIES.get(letters) or Currency(letters, 2)
