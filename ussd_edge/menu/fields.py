"""This module defines the input fields of the menu, each with its prompt, validation and error message.

It also maps foreign phone numbers to their country's currency and default language.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import lru_cache

from kibubu_client import phones
from kibubu_client.amounts import typed_minor
from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator, depends_on_operator
from ussd_edge.menu import texts
from ussd_edge.menu.texts import LANGUAGES, N_

_PAID_IN_DOLLARS = "ZW"
LANGUAGE_OF = {"KE": "en", "UG": "en", "TZ": "sw", "NG": "en", "ZA": "en", "US": "en", "ZW": "en"}


@depends_on_operator
@lru_cache(maxsize=4_096)
def read_number_abroad(text: str, home_currency: str) -> tuple[str, str]:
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


def language_of_number(digits: str) -> str:
    """Return the default language of a number's country, or "" for an unknown country."""
    return LANGUAGE_OF.get(phones.country_of(digits), "")


Accepts = Callable[[str, Currency], bool]
_ACCOUNT = re.compile("[0-9A-Za-z][0-9A-Za-z-]{4,33}")


@dataclass(frozen=True, slots=True, eq=False)
class Field:
    prompt: str
    accepts: Accepts
    complaint: str
    is_secret: bool = False  # the input is never stored


def payee_of(text: str, currency: Currency) -> str:
    """Return the payee's number as digits.

    The typed form is kept wherever it names the same phone, because payment IDs are derived from it.
    """
    if text.isdigit():
        return text
    digits, msisdn = re.sub(r"[^0-9]", "", text), phones.normalised(text, currency.letters)
    return digits if phones.normalised(digits, currency.letters) == msisdn else msisdn


def matches(pattern: str) -> Accepts:
    compiled = re.compile(pattern, re.ASCII)
    return lambda text, _: compiled.fullmatch(text) is not None


def _is_phone(text: str, currency: Currency) -> bool:
    return bool(phones.normalised(text, currency.letters))


def _or_phone(pattern: str) -> Accepts:
    """Return a validator that accepts the pattern or a phone number.

    People often enter the phone number of a shop or an agent, and the ledger resolves it.
    """
    accepts = matches(pattern)
    return lambda text, currency: accepts(text.replace(" ", ""), currency) or _is_phone(text, currency)


CHOICE = Field("", lambda *_: False, texts.NOT_A_CHOICE)  # accepts only a key of the screen's list
LAST_PAYMENT, SAVED_BILLER, ID_KIND = replace(CHOICE), replace(CHOICE), replace(CHOICE)
BILLER, PROVIDER, BANK, PURCHASE = (replace(CHOICE) for _ in range(4))
LANGUAGE = Field("", matches(rf"[1-{len(LANGUAGES)}]"), texts.NOT_A_CHOICE)
YES = Field(N_("1 Yes"), matches("1"), texts.NOT_A_CHOICE)

NUMBER = Field(texts.NUMBER, _is_phone, texts.NOT_A_NUMBER)
PAYEE = replace(NUMBER)  # shown with a list of recent payees
NEW_NUMBER = replace(NUMBER, prompt=N_("Enter the customer's phone number"))
RECEIVER_NUMBER = replace(NUMBER, prompt=N_("Enter the recipient's phone number"))
LOST_NUMBER = replace(NUMBER, prompt=N_("Enter the number of YOUR lost phone"))
NUMBER_ABROAD = Field(
    N_("Enter number abroad with its country code"),
    lambda text, home: bool(read_number_abroad(text, home.letters)[0]),
    N_("We cannot send to this number or country."),
)
TILL = Field(N_("Enter till number"), _or_phone("[0-9]{5,7}"), N_("A till has 5 to 7 digits."))
PAYBILL = Field(N_("Enter business number"), _or_phone("[0-9]{5,7}"), N_("A business number has 5 to 7 digits."))
AGENT = Field(N_("Enter agent number"), _or_phone("[0-9]{4,7}"), N_("An agent number has 4 to 7 digits."))
REFERENCE = Field(
    N_("Enter account number (without *)"),  # gateways that send whole paths treat * as the end of an input
    matches("[0-9A-Za-z #/._-]{1,20}"),
    N_("An account number has 1 to 20 letters or digits."),
)
# These numbers are sent to a partner, so four digits, which may be the PIN, are never accepted.
BANK_ACCOUNT = Field(
    N_("Enter bank account number"),
    lambda text, _: _ACCOUNT.fullmatch(text.replace(" ", "")) is not None,
    N_("This number must have 5 to 34 letters or digits."),
)
METER = replace(BANK_ACCOUNT, prompt=N_("Enter meter or account number"))
AMOUNT = Field(N_("Enter amount in {currency}"), lambda text, money: typed_minor(text, money) > 0, texts.NOT_AN_AMOUNT)
RECEIPT = Field(
    N_("Enter receipt number"), matches("[0-9A-Za-z]{10}"), N_("A receipt number has 10 letters and digits.")
)
SECRET = Field(N_("Enter withdrawal code"), matches("[0-9]{6}"), N_("A withdrawal code has 6 digits."))
REQUEST = Field(N_("Enter a number from the list"), matches("[1-9][0-9]{0,4}"), N_("Invalid request number."))
RETURN = Field(RECEIPT.prompt, matches("[1-9][0-9]{2}|[0-9A-Za-z]{10}"), N_("Invalid choice or receipt number."))
STOP = Field(N_("Enter a number from the list"), matches("[1-9][0-9]{2}"), N_("That number is not in the list."))
CONSENT = replace(STOP, accepts=matches("[1-9][0-9]{2,7}"))

USUAL = "1"  # in a fraud report, the key for the calling phone and for the last payment
VICTIM = Field(
    N_("Enter YOUR phone number"), lambda text, home: text == USUAL or _is_phone(text, home), texts.NOT_A_NUMBER
)
FRAUD_PAYMENT = Field(
    N_("Enter the number you paid or the receipt"), _or_phone(f"{USUAL}|{_ACCOUNT.pattern}"), RETURN.complaint
)
FRAUD_PERIOD = Field(N_("When did it start?"), matches("[1-4]"), texts.NOT_A_CHOICE)

PIN = Field(texts.PIN, matches("[0-9]{4}"), texts.NOT_A_PIN, is_secret=True)
LOST_PIN = replace(PIN, prompt=N_("Enter the PIN of {number}"))
# The old PIN, the new PIN and its repetition may also arrive as one input of twelve digits.
OLD_PIN = replace(PIN, prompt=N_("Enter old PIN"), accepts=matches(r"[0-9]{4}(?:([0-9]{4})\1)?"))

# The ledger validates these fields more strictly.
NAMES = Field(N_("Enter full name as on the ID"), matches("[^0-9?]{3,}"), N_("Enter at least two names, in letters."))
ID_NUMBER = Field(N_("Enter ID number"), matches("[0-9A-Za-z ./-]{4,30}"), N_("Invalid ID number."))
SHOWN_ID_NUMBER = replace(
    ID_NUMBER, prompt=N_("Check the photo on the ID. If it is this customer, enter the ID number")
)
OWN_ID_NUMBER = replace(ID_NUMBER, prompt=N_("Enter your ID number"), is_secret=True)
PIN_OR_ID = replace(OWN_ID_NUMBER, prompt=N_("Enter PIN (or ID number, if PIN fails)"), complaint=texts.NOT_A_PIN)
BIRTH_DATE = Field(N_("Enter date of birth, e.g. 31121990"), matches("[0-9 ./-]{6,10}"), N_("Invalid date of birth."))
