"""This module maps foreign phone numbers to their country's currency and default language."""

from __future__ import annotations

from functools import lru_cache

from kibubu_client import phones
from kibubu_client.operator import current_operator, depends_on_operator

_PAID_IN_DOLLARS = "ZW"
LANGUAGE_OF = {"KE": "en", "UG": "en", "TZ": "sw", "NG": "en", "ZA": "en", "US": "en", "ZW": "en"}


@depends_on_operator
@lru_cache(maxsize=4_096)
def read_number(text: str, home_currency: str) -> tuple[str, str]:
    """Return the digits and the currency of a foreign number, such as `+256 772 000 001` or `00256772000001`.

    Both are empty unless the text is a mobile number, with its country code, of a country with another currency.
    """
    digits = phones.normalised(text, home_currency)
    country = phones.country_of(digits)
    currency = phones.currency_of_country(country)
    if country == _PAID_IN_DOLLARS != current_operator().country:
        currency = "USD"
    names_country = len("".join(filter(str.isdigit, text))) >= len(digits)
    return ("", "") if currency in ("", home_currency) or not names_country else (digits, currency)


def language_of(digits: str) -> str:
    """Return the default language of a number's country, or "" for an unknown country."""
    return LANGUAGE_OF.get(phones.country_of(digits), "")
