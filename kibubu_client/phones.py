"""Converts phone numbers in any national or international form to E.164 digits, using libphonenumber's data.

The node, the menu, the commands and file imports all use this module, so two spellings of one number never become two
customers. A national number is read in the operator's country, unless the currency belongs to one other country:
0772 123 456 is Ugandan in UGX and Kenyan in KES.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from typing import Any

import phonenumbers

from kibubu_client import country_data
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import DEFAULT_OPERATOR, current_operator, depends_on_operator, issuer_of, rows_of

HOME_REGION = DEFAULT_OPERATOR.country
REGION_OF = {letters: country for letters in CURRENCIES if (country := issuer_of(letters))}
PHONE_CHARACTERS_MAX = 40
_SHORTENED_DIGITS_MIN = 9  # A shorter number could be a till's, and its national form could be a PIN.
_FORM = re.compile(r"\+?[0-9]{6,18}", re.ASCII)  # E.164 has at most 15 digits, and 000 may replace its plus sign
_EXPONENT = re.compile(r"\+?[0-9](?:[.,][0-9]+)?[Ee]\+?[0-9]+", re.ASCII)
_WHOLE_NUMBER = re.compile(r"(\+?[0-9]{8,})[.,]0{1,2}", re.ASCII)
# Spaces and dashes of every width, and the invisible marks that come along when a number is copied from the contacts.
_BETWEEN_DIGITS = re.compile(r"[ ().\-\u00a0\u2009\u200b-\u2015\u202a-\u202f\u2066-\u2069\ufeff]")
_MOBILE = (phonenumbers.PhoneNumberType.MOBILE, phonenumbers.PhoneNumberType.FIXED_LINE_OR_MOBILE)


class MsisdnError(ValueError):
    """The text is not a valid mobile number. The message gives the reason."""


@depends_on_operator
@lru_cache(maxsize=256)
def region_of(currency: str) -> str:
    """Return the country in which the national numbers of this currency's customers are read."""
    operator = current_operator()
    return operator.country if currency == operator.currency else REGION_OF.get(currency, operator.country)


def currency_of_phone(msisdn: str) -> str:
    """Return the currency of the country of these E.164 digits, or "" if Kibubu has none for that country."""
    return currency_of_country(country_of(msisdn))


def currency_of_country(country: str) -> str:
    """Return the operator's currency for its own country, and otherwise the usual one, or "" if it is unsupported."""
    operator = current_operator()
    return operator.currency if country == operator.country else _usual_currencies().get(country, "")


@cache
def _usual_currencies() -> dict[str, str]:
    return {country: letters for country, letters, _ in rows_of(country_data.COUNTRIES) if letters in CURRENCIES}


def is_abroad(msisdn: str, currency: str) -> bool:
    """Return whether the number is outside the currency's country. A second currency such as USD has no country."""
    has_country = currency in REGION_OF or currency == current_operator().currency
    return bool(msisdn) and has_country and not msisdn.startswith(_numbering(region_of(currency))[1])


def read_phone(text: str, currency: str) -> str:
    """Return the E.164 digits of a mobile number, or raise MsisdnError.

    In KES, `0712 345 678`, `+254712345678` and `254712345678` all become `254712345678`.
    """
    return normalise(text, region_of(currency))


def normalised(text: str, currency: str) -> str:
    """Return the E.164 digits of a mobile number, or "" if `text` is not one."""
    try:
        return normalise(text, region_of(currency))
    except MsisdnError:
        return ""


@lru_cache(maxsize=65_536)
def normalise(text: str, region: str = HOME_REGION) -> str:
    """Return the E.164 digits of a mobile number, or raise MsisdnError.

    Digits without a plus sign are tried first as a national number of `region`, and then as an international number.
    """
    own_mobile, own_code = _numbering(region)
    own = own_mobile.fullmatch(text) or own_mobile.fullmatch(compact := _compact(text))
    if own is not None:
        return own_code + str(own[1])
    # People dial abroad with 00 also where the country's own prefix is 000 or 009.
    international = "+" + compact.removeprefix("+").removeprefix("00")
    for digits in dict.fromkeys((compact, international)):
        number = _parsed(digits, region)
        if number is not None:
            return f"{number.country_code}{phonenumbers.national_significant_number(number)}"
    # In Côte d'Ivoire the leading zero is part of the number, and spreadsheets drop it.
    if (own := own_mobile.fullmatch(f"0{compact}")) is not None:
        return own_code + str(own[1])
    raise MsisdnError("no such mobile number")


def example_phone(currency: str) -> str:
    """Return a mobile number of the currency's country in national form, or "" if libphonenumber has none."""
    return national(example_msisdn(currency), currency)


def example_msisdn(currency: str) -> str:
    """Return the number of `example_phone` as E.164 digits."""
    found = phonenumbers.example_number_for_type(region_of(currency), phonenumbers.PhoneNumberType.MOBILE)
    return f"{found.country_code}{phonenumbers.national_significant_number(found)}" if found else ""


def masked(number: str) -> str:
    """Hide the five digits before a number's last three, as in 07*****002."""
    return f"{number[:-8]}*****{number[-3:]}" if number else ""


def national(msisdn: str, currency: str) -> str:
    """Format E.164 digits for people in the currency's country, as in 0712345678.

    A foreign number keeps its country code, because two countries can have the same national number. Text that is not a
    phone number is returned unchanged.
    """
    if len(msisdn) < _SHORTENED_DIGITS_MIN or not msisdn.isdecimal():
        return msisdn
    own_mobile, own_code = _numbering(region := region_of(currency))
    # a fast path, because one screen may list several numbers
    if (own := own_mobile.fullmatch(msisdn)) and own_code + own[1] == msisdn:
        return _national_prefix(region) + own[1]
    if len(msisdn) < 10 and not (msisdn.startswith(own_code) and _parsed(f"+{msisdn}", region)):
        return msisdn
    try:
        number = phonenumbers.parse(f"+{msisdn}")
    except phonenumbers.NumberParseException:
        return msisdn
    if number.country_code != phonenumbers.country_code_for_region(region):
        return f"+{msisdn}"
    return "".join(filter(str.isdigit, phonenumbers.format_number(number, phonenumbers.PhoneNumberFormat.NATIONAL)))


def typed_as_national(text: str, currency: str) -> str:
    """Return the `national` form of a mobile number in any format, or "" if `text` is not one."""
    region = region_of(currency)
    if own := _numbering(region)[0].fullmatch(text):
        return _national_prefix(region) + own[1]
    return national(normalised(text, currency), currency)


def country_of(msisdn: str) -> str:
    """Return the ISO 3166 country code of these E.164 digits, such as KE, or "" if it is unknown."""
    try:
        return phonenumbers.region_code_for_number(phonenumbers.parse(f"+{msisdn}")) or ""
    except phonenumbers.NumberParseException:
        return ""


@cache
def _national_prefix(region: str) -> str:
    return phonenumbers.ndd_prefix_for_region(region, True) or ""


@cache
def _numbering(region: str) -> tuple[re.Pattern[str], str]:
    """Return a pattern for the unambiguous forms of a country's mobile numbers, and the country's calling code.

    libphonenumber takes 30 us for a number and this pattern takes 1 us. With millions of customers, a cache rarely
    helps.
    """
    known: Any = phonenumbers.PhoneMetadata.metadata_for_region(region)
    prefixes = rf"\+?{known.country_code}|{known.national_prefix or ''}"
    pattern = rf"(?:{prefixes})?(?=[0-9]{{8}})({known.mobile.national_number_pattern})"
    return re.compile(pattern, re.ASCII), str(known.country_code)


def _compact(text: str) -> str:
    if len(text) > PHONE_CHARACTERS_MAX:
        raise MsisdnError(f"a phone number has at most {PHONE_CHARACTERS_MAX} characters")
    text = text.strip()
    if _EXPONENT.fullmatch(text):
        raise MsisdnError("a spreadsheet has rounded this number: format the column as text and type it again")
    whole = _WHOLE_NUMBER.fullmatch(text)  # in 254712000003.0, the last zero is not part of the number
    compact = whole[1] if whole else _BETWEEN_DIGITS.sub("", text)
    if not _FORM.fullmatch(compact):
        raise MsisdnError("a phone number has 6 to 15 digits")
    return compact


def _parsed(digits: str, region: str) -> phonenumbers.PhoneNumber | None:
    """Parse `digits` as dialled in `region`. Return None if the result is not a mobile number."""
    try:
        number = phonenumbers.parse(digits, region)
    except phonenumbers.NumberParseException:
        return None
    return number if phonenumbers.number_type(number) in _MOBILE else None
