"""Other countries as the menu knows them: whose number it is, which money is paid there, how it is written. Pure."""

from __future__ import annotations

from functools import lru_cache

from kibubu_client import phones

CURRENCY_OF = {
    "KE": "KES", "UG": "UGX", "TZ": "TZS", "NG": "NGN", "ZA": "ZAR", "US": "USD", "ZW": "USD",
}  # fmt: skip
LANGUAGE_OF = {"KE": "en", "UG": "en", "TZ": "sw", "NG": "en", "ZA": "en", "US": "en", "ZW": "en"}


@lru_cache(maxsize=4_096)
def read_number(text: str, home_currency: str) -> tuple[str, str]:
    """`+256 772 000 001`, `00256772000001`, `256772000001` -> its digits and the currency of its country; both empty
    when it is no mobile number of a country that money goes to. A number in its national form says no country."""
    digits = phones.normalised(text, home_currency)
    currency = CURRENCY_OF.get(phones.country_of(digits), "")
    names_country = len("".join(filter(str.isdigit, text))) >= len(digits)
    return ("", "") if currency in ("", home_currency) or not names_country else (digits, currency)


def language_of(digits: str) -> str:
    """In which a number's country is written to, unless its owner has chosen; "" = no country that we know."""
    return LANGUAGE_OF.get(phones.country_of(digits), "")
