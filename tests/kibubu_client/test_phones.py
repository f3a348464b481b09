"""Phone numbers as people write them, from many countries, and what is none."""

from __future__ import annotations

import random
import re

import phonenumbers
import pytest

from kibubu_client import phones
from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.phones import (
    REGION_OF,
    MsisdnError,
    example_msisdn,
    national,
    normalise,
    normalised,
    read_phone,
    typed_as_national,
)

KENYAN = [
    "0712345678", "0712 345 678", "0712-345-678", "712345678", "254712345678", "+254712345678", "+254 712 345 678",
    "+254-712-345678", "(0712) 345.678", "+254 (0)712 345678", "00254712345678", "000254712345678", "254712345678.0",
    "712345678,00", "\u202a+254\u00a0712\u2011345678\u202c",
]  # fmt: skip


def test_the_quick_reading_says_what_the_library_says(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of numbers near the operator's own ones, in every form: each prefix of a range, and lengths around the right."""
    chance = random.Random(1)
    texts = [
        form + f"{prefix:03d}" + "".join(chance.choices("0123456789", k=length))
        for prefix in range(1_000) for form in ("", "0", "254", "+254", "00254", "+0") for length in (5, 6, 7)
    ]  # fmt: skip
    quick = [said(text) for text in texts]
    monkeypatch.setattr(phones, "_numbering", lambda _: (re.compile("(never)"), ""))
    normalise.cache_clear()
    assert quick == [said(text) for text in texts]
    assert len(set(quick)) > 500


def said(text: str) -> str:
    try:
        return normalise(text)
    except MsisdnError as error:
        return str(error)


@pytest.mark.parametrize("text", KENYAN)
def test_every_national_form_is_one_number(text: str) -> None:
    assert normalise(text) == "254712345678"


@pytest.mark.parametrize(
    "text",
    ["0701234567", "0733123456", "0753123456", "0780123456", "0772123456", "0110123456", "0100123456", "0112345678"],
)
def test_every_kenyan_range_is_known_also_those_with_01(text: str) -> None:
    assert normalise(text) == "254" + text[1:]


@pytest.mark.parametrize(
    "digits",
    [
        "2348031234567",  # Nigeria, ten national digits
        "233241234567",  # Ghana
        "255754123456",  # Tanzania
        "256772123456",  # Uganda
        "250781234567",  # Rwanda
        "263771234567",  # Zimbabwe
        "260971234567",  # Zambia
        "265991234567",  # Malawi
        "27711234567",  # South Africa
        "258841234567",  # Mozambique, no trunk 0
        "26658123456",  # Lesotho, eight digits and no trunk 0
    ],
)
def test_a_foreign_number_keeps_its_country(digits: str) -> None:
    """E.164 digits without the plus are what the API speaks; with it is what a person types."""
    assert normalise("+" + digits) == digits
    assert normalise(digits) == digits


@pytest.mark.parametrize(
    ("text", "region", "expected"),
    [
        ("0772123456", "UG", "256772123456"),
        ("0803 123 4567", "NG", "2348031234567"),
        ("58123456", "LS", "26658123456"),
        ("841234567", "MZ", "258841234567"),
        ("+254712345678", "UG", "254712345678"),
        ("254712345678", "UG", "254712345678"),
    ],
)
def test_national_forms_follow_the_operators_country(text: str, region: str, expected: str) -> None:
    assert normalise(text, region) == expected


@pytest.mark.parametrize(
    "text",
    [
        "", " ", "+", "0", "12345", "07123456789", "071234567", "0712345678x", "++254712345678", "254 712", "1" * 16,
        "0202123456",  # a landline has no wallet and no airtime
        "0800720000",  # free of charge
        "٠٧١٢٣٤٥٦٧٨",  # Arabic-Indic digits
        "\uff10\uff17\uff11\uff12\uff13\uff14\uff15\uff16\uff17\uff18",  # full-width digits
        "\N{PILE OF POO}", "0712345678\n1", "0712345678;ext=5", "tel:0712345678",
    ],
)  # fmt: skip
def test_what_is_no_mobile_number(text: str) -> None:
    with pytest.raises(MsisdnError):
        normalise(text)


@pytest.mark.parametrize("text", ["2.54712E+11", "2,54712E+11", "7.12e8"])
def test_a_number_that_a_spreadsheet_rounded_is_refused_with_the_reason(text: str) -> None:
    with pytest.raises(MsisdnError, match="a spreadsheet has rounded"):
        normalise(text)


def test_a_decimal_zero_never_completes_a_number_that_is_too_short() -> None:
    assert said("25471234567.0") == "no such mobile number"


def test_the_longest_spelling() -> None:
    assert said("0712345678".ljust(phones.PHONE_CHARACTERS_MAX)) == "254712345678"
    assert "at most 40" in said("0712345678".ljust(phones.PHONE_CHARACTERS_MAX + 1))


@pytest.mark.parametrize("currency", COUNTRY_CLOCKS)
def test_a_national_form_is_of_the_currencys_country_and_a_stored_number_is_itself_in_all(currency: str) -> None:
    example = phonenumbers.example_number_for_type(REGION_OF[currency], phonenumbers.PhoneNumberType.MOBILE)
    assert example is not None
    stored = f"{example.country_code}{example.national_number}"
    assert len(phones.national(stored, currency)) < len(stored)
    assert read_phone(phones.national(stored, currency), currency) == stored
    assert {read_phone(stored, other) for other in (*COUNTRY_CLOCKS, "USD")} == {stored}


@pytest.mark.parametrize(("currency", "region"), [(one, one[:2]) for one in COUNTRY_CLOCKS])
def test_a_mobile_number_at_home_is_written_as_the_library_writes_it(currency: str, region: str) -> None:
    number = phonenumbers.example_number_for_type(region, phonenumbers.PhoneNumberType.MOBILE)
    written = phonenumbers.format_number(number, phonenumbers.PhoneNumberFormat.NATIONAL)
    assert phones.national(f"{number.country_code}{number.national_number}", currency) == re.sub(r"\D", "", written)


def test_the_national_form_of_a_typed_number_is_that_of_its_digits():
    for currency in REGION_OF:
        digits = example_msisdn(currency)
        for text in (digits, f"+{digits}", f" {digits}", national(digits, currency), "256772000001", "123456", ""):
            assert typed_as_national(text, currency) == national(normalised(text, currency), currency)
