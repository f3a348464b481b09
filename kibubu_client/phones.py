"""The one reader of phone numbers: any national or international form -> E.164 digits, by libphonenumber's data.

Node, menu, commands and files all read through it, so two spellings of a number are never two persons. A national
form is read in the country of the currency: 0772 123 456 is Ugandan in UGX and Kenyan in KES. Pure.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from typing import Any

import phonenumbers

HOME_REGION = "KE"  # for money of no one country: USD, EUR
REGION_OF = {
    "KES": "KE", "UGX": "UG", "TZS": "TZ", "NGN": "NG", "ZAR": "ZA", "GHS": "GH", "RWF": "RW", "ZMW": "ZM",
    "MWK": "MW", "MZN": "MZ", "LSL": "LS", "SZL": "SZ",
}  # fmt: skip
PHONE_CHARACTERS_MAX = 40
_FORM = re.compile(r"\+?[0-9]{6,18}", re.ASCII)  # E.164 has 15 digits at most, and 000 may stand for its plus
_EXPONENT = re.compile(r"\+?[0-9](?:[.,][0-9]+)?[Ee]\+?[0-9]+", re.ASCII)
_WHOLE_NUMBER = re.compile(r"(\+?[0-9]{8,})[.,]0{1,2}", re.ASCII)
# Spaces and dashes of every width, and the invisible marks that come along when a number is copied from the contacts.
_BETWEEN_DIGITS = re.compile(r"[ ().\-\u00a0\u2009\u200b-\u2015\u202a-\u202f\u2066-\u2069\ufeff]")
_MOBILE = (phonenumbers.PhoneNumberType.MOBILE, phonenumbers.PhoneNumberType.FIXED_LINE_OR_MOBILE)


class MsisdnError(ValueError):
    """Not a mobile number; the message says why."""


def region_of(currency: str) -> str:
    return REGION_OF.get(currency, HOME_REGION)


def currency_of_phone(msisdn: str) -> str:
    """Of the country of these E.164 digits; "" = no currency of ours is at home there."""
    country = country_of(msisdn)
    return next((currency for currency, region in REGION_OF.items() if region == country), "")


def read_phone(text: str, currency: str) -> str:
    """`0712 345 678`, `+254712345678`, `254712345678` -> `254712345678` in KES. Raises MsisdnError."""
    return normalise(text, region_of(currency))


def normalised(text: str, currency: str) -> str:
    """The same, with "" for what is no mobile number."""
    try:
        return normalise(text, REGION_OF.get(currency, HOME_REGION))
    except MsisdnError:
        return ""


@lru_cache(maxsize=65_536)
def normalise(text: str, region: str = HOME_REGION) -> str:
    """Digits without a plus are read as a number of the region, and where that is none as E.164."""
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
    raise MsisdnError("no such mobile number")


def national(msisdn: str, currency: str) -> str:
    """E.164 digits as people in the currency's country write them, 0712345678, and those of other countries in full:
    two countries may have the same number. What is no phone number stays."""
    if len(msisdn) < 10 or not msisdn.isdecimal():
        return msisdn
    own_mobile, own_code = _numbering(region := region_of(currency))
    if (own := own_mobile.fullmatch(msisdn)) and own_code + own[1] == msisdn:  # a screen may list several
        return _national_prefix(region) + own[1]
    try:
        number = phonenumbers.parse(f"+{msisdn}")
    except phonenumbers.NumberParseException:
        return msisdn
    if number.country_code != phonenumbers.country_code_for_region(region):
        return f"+{msisdn}"
    return "".join(filter(str.isdigit, phonenumbers.format_number(number, phonenumbers.PhoneNumberFormat.NATIONAL)))


def country_of(msisdn: str) -> str:
    """Of E.164 digits, as ISO 3166 has it: KE; "" = of none."""
    try:
        return phonenumbers.region_code_for_number(phonenumbers.parse(f"+{msisdn}")) or ""
    except phonenumbers.NumberParseException:
        return ""


@cache
def _national_prefix(region: str) -> str:
    return phonenumbers.ndd_prefix_for_region(region, True) or ""


@cache
def _numbering(region: str) -> tuple[re.Pattern[str], str]:
    """A country's mobile numbers in each form that has one reading only, and its code. libphonenumber takes 30 us for
    a number, this pattern 1; and with millions of customers hardly one is still in the cache."""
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
    whole = _WHOLE_NUMBER.fullmatch(text)  # 254712000003.0: that zero is no digit of the number
    compact = whole[1] if whole else _BETWEEN_DIGITS.sub("", text)
    if not _FORM.fullmatch(compact):
        raise MsisdnError("a phone number has 6 to 15 digits")
    return compact


def _parsed(digits: str, region: str) -> phonenumbers.PhoneNumber | None:
    """None = no mobile number in this reading."""
    try:
        number = phonenumbers.parse(digits, region)
    except phonenumbers.NumberParseException:
        return None
    return number if phonenumbers.number_type(number) in _MOBILE else None
