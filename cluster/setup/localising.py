"""Moves the demo's accounts and sample documents, which are written for Kenya, to the operator's country."""

from __future__ import annotations

import re
from dataclasses import replace

import phonenumbers

from cluster.setup.first_accounts import FirstAccount
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import minor_like
from kibubu_client.operator import DEFAULT_OPERATOR as KENYA
from kibubu_client.operator import current_operator


def is_kenya() -> bool:
    return (current_operator().country, current_operator().currency) == (KENYA.country, KENYA.currency)


def local_minor(kes_minor: int) -> int:
    return minor_like(kes_minor, CURRENCIES[current_operator().currency])


def local_units(shillings: int) -> int:
    return max(1, local_minor(shillings * 100) // CURRENCIES[current_operator().currency].minor_per_unit)


def local_phone(kenyan: str) -> str:
    """Map a number or a routing prefix into the range of libphonenumber's example mobile number for the country.

    The fifth digit, which distinguishes the demo's networks, and the last three digits are kept.
    """
    example = phonenumbers.example_number_for_type(current_operator().country, phonenumbers.PhoneNumberType.MOBILE)
    if is_kenya() or not kenyan or example is None:
        return kenyan
    stem = phonenumbers.national_significant_number(example)[:-4] if kenyan[3:] else ""
    return f"{example.country_code}{stem}{kenyan[4:5]}{kenyan[9:]}"


def local_account(one: FirstAccount) -> FirstAccount:
    operator = current_operator()
    value = local_phone(one.value) if one.key == "msisdn" else one.value.replace(KENYA.currency, operator.currency)
    return replace(
        one, name=one.name.replace(KENYA.brand, operator.brand), value=value, phone=local_phone(one.phone),
        ledger=CURRENCIES[operator.currency].number, opening_minor=local_minor(one.opening_minor),
    )  # fmt: skip


def local_document(body: bytes) -> bytes:
    text = body.decode().replace('"KES"', f'"{current_operator().currency}"')
    text = re.sub(r'(?<=")254[0-9]*(?=")', lambda found: local_phone(found[0]), text)
    return re.sub(r"(?<=_minor = )[0-9_]+", lambda found: str(local_minor(int(found[0]))), text).encode()
