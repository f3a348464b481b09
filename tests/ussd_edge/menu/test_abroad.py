"""Numbers abroad in the forms that people type, and the money of each country."""

from __future__ import annotations

import pytest

from ussd_edge.menu.fields import language_of_number, read_number_abroad


@pytest.mark.parametrize(
    ("typed", "digits", "currency"),
    [
        ("+256772000001", "256772000001", "UGX"),
        ("256772000001", "256772000001", "UGX"),
        ("00256772000001", "256772000001", "UGX"),
        ("000256772000001", "256772000001", "UGX"),
        ("+256 (0) 772 000-001", "256772000001", "UGX"),  # as it stands on cards
        ("256 772-000 001", "256772000001", "UGX"),
        ("+255754000001", "255754000001", "TZS"),
        ("+2348031234567", "2348031234567", "NGN"),
        ("+27821234567", "27821234567", "ZAR"),
        ("+12025550123", "12025550123", "USD"),
        ("+263771234567", "263771234567", "USD"),
    ],
)
def test_a_number_says_its_country_and_its_money(typed: str, digits: str, currency: str) -> None:
    assert read_number_abroad(typed, "KES") == (digits, currency)


@pytest.mark.parametrize(
    "typed",
    [
        "", "0772000001", "+254712000001", "254712000001", "+21620123456", "+25677", "+2567720000010000000",
        "+256312000001",  # a landline of Uganda
        "2567720OOOO1", "٢٥٦٧٧٢٠٠٠٠٠١", "++256772000001", "1*2", "+1", "-", "256772000001#",
    ],
)  # fmt: skip
def test_what_is_no_mobile_number_abroad(typed: str) -> None:
    assert read_number_abroad(typed, "KES") == ("", "")


def test_money_goes_to_every_country_but_the_own() -> None:
    assert read_number_abroad("+2250707123456", "GHS") == ("2250707123456", "XOF")
    assert read_number_abroad("+254712000001", "UGX") == ("254712000001", "KES")
    assert read_number_abroad("+256772000001", "UGX") == ("", "")


def test_a_number_says_in_which_language_it_is_written_to() -> None:
    assert [language_of_number(number) for number in ("255754000001", "256772000001", "4915112345678", "x")] == [
        "sw", "en", "", "",
    ]  # fmt: skip
