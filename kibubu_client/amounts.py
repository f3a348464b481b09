"""Parses amounts as people write them, such as `1,000`, `Ksh 500`, `500/=`, `500,50` and `1 000`, without floats.

Each text is parsed once with a decimal point and once with a decimal comma. Most texts have only one valid reading.
When there are two (`1.234`), the caller must choose one or ask the user.
"""

from __future__ import annotations

import re
from decimal import Decimal
from functools import cache

from kibubu_client.currencies import CURRENCIES, RELEASED_CURRENCIES, Currency
from kibubu_client.operator import EXPONENT_MAX, current_operator

AMOUNT_CHARACTERS_MAX = 40
TYPED_UNITS_MAX = 999_999_999
_SHILLINGS = ("sh", "shs", "shilling", "shillings", "shilingi", "/=", "/-", "=")
_CFA = ("fcfa", "f cfa", "cfa", "francs", "f")
_SIGNS = {
    "KES": ("ksh", "kshs", "bob", *_SHILLINGS), "UGX": ("ush", "ushs", *_SHILLINGS),
    "TZS": ("tsh", "tshs", *_SHILLINGS), "NGN": ("₦", "n", "naira"), "ZAR": ("r", "rand"), "USD": ("$", "us$"),
    "GHS": ("gh₵", "gh¢", "₵", "ghc", "cedis"), "RWF": ("frw", "rf"), "ZMW": ("zk", "k"), "MWK": ("mk", "k"),
    "MZN": ("mt", "mtn"), "LSL": ("m",), "SZL": ("e",), "EUR": ("€",), "XOF": _CFA, "XAF": _CFA,
}  # fmt: skip
_PLAIN = re.compile(r"[0-9]{1,9}")  # the common case, which the menu parses again at every step
_SPACED_OUT = re.compile(r"[0-9](?: [0-9])+", re.ASCII)  # some keypads put a space after each key


def _number(decimal_mark: str, group_mark: str) -> re.Pattern[str]:
    grouped = rf"[1-9][0-9]{{0,2}}(?P<mark>[{group_mark} '’])[0-9]{{3}}(?:(?P=mark)[0-9]{{3}})*"
    return re.compile(rf"(?P<whole>[0-9]+|{grouped})(?:[{decimal_mark}](?P<part>[0-9]*))?")


_NUMBERS = {".": _number(".", ","), ",": _number(",", ".")}


def read_minor(text: str, currency: Currency) -> int | None:
    """Parse a typed amount into minor units. Return None if the text is not a valid amount in this currency.

    `1,500` and `1.500` are ambiguous. Such an amount is accepted only if its mark separates thousands on the
    operator's own screens, or if it is not the local decimal mark and the currency has no decimals.
    """
    group_mark, decimal_mark = tuple(current_operator().marks)
    number = without_currency(text, currency.letters)
    found = readings(number)
    if currency.exponent and group_mark not in number and len(set(found.values())) > 1:
        return None
    units = found.get(decimal_mark, next(iter(found.values()), None))
    if units is None or int(units.as_tuple().exponent) < -EXPONENT_MAX:
        return None
    return whole_minor(units, currency.exponent)


def typed_minor(text: str, currency: Currency) -> int:
    """Parse an amount that was typed on a phone into minor units.

    Return 0 if it is invalid or above TYPED_UNITS_MAX.
    """
    if _PLAIN.fullmatch(text):
        return int(text) * currency.minor_per_unit
    number = without_currency(text, currency.letters)
    minor = read_minor(number.replace(" ", "") if _SPACED_OUT.fullmatch(number) else text, currency) or 0
    return minor if minor // currency.minor_per_unit <= TYPED_UNITS_MAX else 0


def without_currency(text: str, letters: str) -> str:
    """Remove this currency's code or symbol from `text`.

    The name of any other currency is kept, so that `USD 500` is never read as shillings.
    """
    if len(text) > AMOUNT_CHARACTERS_MAX:
        return text
    return _signs(letters).sub("", " ".join(text.split()))


def currencies_named(text: str) -> list[str]:
    """Return the codes of the currencies that `text` can mean: one for `kes` or `Ksh.`, three for `Shs`.

    A rarely used code must be in capitals, because `all`, `top` and `try` are also words.
    """
    word, home = text.strip(" ."), current_operator().currency
    if (sign := word.lower()) == home.lower():
        return [home]
    usual = dict.fromkeys((*RELEASED_CURRENCIES, home))
    named = [letters for letters in usual if sign == letters.lower() or sign in _SIGNS.get(letters, ())]
    return named or ([word] if word in CURRENCIES else [])


@cache
def _signs(letters: str) -> re.Pattern[str]:
    signs = sorted((letters, *_SIGNS.get(letters, ())), key=len, reverse=True)
    before = "|".join(re.escape(sign) for sign in signs if sign[:1] not in "/=")
    # 5k is not 5 kwacha, but 500F is 500 francs.
    after = "|".join(re.escape(sign) for sign in signs if len(sign) > 1 or not sign.isalpha() or sign == "f")
    # In "Ksh.500" the point ends an abbreviation. In "$.50" it is a decimal point.
    return re.compile(rf"^(?:{before})(?:(?<=[a-z]{{2}})\.)? ?| ?(?:{after})\.?$", re.IGNORECASE)


def readings(number: str) -> dict[str, Decimal]:
    """Return the value of `number` for each decimal mark ("." or ",") with which it can be parsed."""
    if len(number) > AMOUNT_CHARACTERS_MAX:
        return {}
    return {
        mark: Decimal(f"{found['whole'].replace(found['mark'] or ' ', '')}.{found['part'] or ''}")
        for mark, form in _NUMBERS.items()
        if (found := form.fullmatch(number))
    }


def whole_minor(units: Decimal, exponent: int) -> int | None:
    """Convert whole currency units to minor units. Return None if a fraction of a minor unit would remain."""
    numerator, denominator = units.as_integer_ratio()
    minor, rest = divmod(numerator * 10**exponent, denominator)
    return None if rest else int(minor)
