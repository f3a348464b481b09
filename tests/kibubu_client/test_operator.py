"""Tests the operator's table, and the phone numbers, amounts and clocks that follow it."""

from pathlib import Path

import phonenumbers
import pytest

from kibubu_client import country_data, phones
from kibubu_client.amounts import currencies_named, typed_minor
from kibubu_client.currencies import CURRENCIES, RELEASED_CURRENCIES
from kibubu_client.operator import DEFAULT_OPERATOR, current_operator, operator_of, rows_of
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import apply_operator_in
from tests.architecture import country_data as generator


def test_the_data_is_what_the_libraries_say():
    assert Path(country_data.__file__).read_text() == generator.source()


def test_a_library_update_changes_no_currency():
    before = country_data.CURRENCIES.split()
    assert generator.currencies([("KES", 404, 0), ("NEW", 952, 2), ("ZZZ", 1, 2)]) == [*before, "ZZZ:1:2"]
    assert [(CURRENCIES[one].number, CURRENCIES[one].exponent) for one in RELEASED_CURRENCIES] == [
        (404, 2), (800, 0), (834, 2), (566, 2), (710, 2), (840, 2), (936, 2), (646, 0), (967, 2), (454, 2), (943, 2),
        (426, 2), (748, 2), (978, 2),
    ]  # fmt: skip
    assert set(phones.REGION_OF.values()) <= phonenumbers.SUPPORTED_REGIONS


def test_omitted_settings_are_derived():
    assert operator_of() == DEFAULT_OPERATOR
    assert operator_of(country="CI")[1:5] == ("CI", "XOF", "Africa/Abidjan", 0)
    assert operator_of(currency="NPR")[1:5] == ("NP", "NPR", "Asia/Kathmandu", 345)
    assert operator_of(country="HT", time_zone="UTC-04:30").offset_minutes == -270


@pytest.mark.parametrize(
    ("table", "complaint"),
    [
        ('country = "Ghana"', "country: must be an ISO 3166 code"),
        ('currency = "XOF"', "country: missing"),
        ('country = "TN"', "currency: .* at most two decimals.* is 'TND'"),
        ('country = "EG"', "time_zone: .* daylight saving.* is 'Africa/Cairo'"),
        ('country = "CD"', "time_zone: missing.* Africa/Kinshasa or Africa/Lubumbashi"),
        ('country = "SN", time_zone = "UTC+15:00"', "time_zone: must be a zone"),
        ('country = "GH", time_zone = "Africa/Lagos"', "time_zone: .* the days of GHS end"),
        ('brand = "{amount}"', "brand: must be"),
        ('zone = "UTC"', "zone: unknown"),
    ],
)
def test_a_wrong_table_changes_nothing_and_names_its_key(tmp_path, table, complaint):
    (tmp_path / "f").write_text(f"operator = {{{table}}}")
    with pytest.raises(ConfigError, match=f"operator.{complaint}"):
        apply_operator_in(tmp_path / "f")
    assert current_operator() == DEFAULT_OPERATOR


def test_every_country_reads_back_the_numbers_and_amounts_that_it_shows(as_operator):
    for country, _, _ in rows_of(country_data.COUNTRIES):
        as_operator(country=country, currency="USD", time_zone="UTC")
        example = phonenumbers.example_number_for_type(country, phonenumbers.PhoneNumberType.MOBILE)
        stored = phonenumbers.format_number(example, phonenumbers.PhoneNumberFormat.E164)[1:]
        for typed in (stored, f"+{stored}", phones.national(stored, "USD")):
            assert phones.normalised(typed, "USD") == stored, country
        assert phones.normalise(stored) == stored
        for currency in (CURRENCIES["USD"], CURRENCIES["XOF"]):
            for minor in (1_500, 150_000, 123_456_789):
                assert set(currency.plain(minor)) <= set("0123456789 ,.")
                assert (
                    typed_minor(currency.text(minor), currency) == currency.minor_of(currency.decimal(minor)) == minor
                )


def test_one_currency_has_the_numbers_of_the_operators_country(as_operator):
    as_operator(country="SN")
    assert [phones.normalised(one, "XOF") for one in ("77 123 45 67", "0507123456")] == ["221771234567", ""]
    assert (phones.national("2250507123456", "XOF"), phones.is_abroad("2250507123456", "XOF")) == (
        "+2250507123456",
        True,
    )
    as_operator(country="CI")
    assert {phones.normalised(one, "XOF") for one in ("05 07 12 34 56", "507123456")} == {"2250507123456"}
    assert (phones.national("2250507123456", "XOF"), phones.is_abroad("2250507123456", "XOF")) == ("0507123456", False)
    assert phones.normalised("0712000001", "KES") == "254712000001"
    as_operator(country="ZW", currency="USD")
    assert (phones.currency_of_phone("263771234567"), CURRENCIES["USD"].clock.offset_minutes) == ("USD", 120)


@pytest.mark.parametrize(
    ("country", "typed"),
    [
        ("KE", {"1,000": 100_000, "1.000": 0, "1,50": 150}),
        ("UG", {"1,000": 1_000, "1.000": 0}),
        ("SN", {"1,000": 0, "1.000": 1_000, "1 000 FCFA": 1_000, "500F": 500, "1,50": 0}),
        ("MZ", {"1,000": 0, "1.000": 0, "1 000": 100_000, "1,50": 150, "1.50": 150}),
        ("CO", {"1,000": 0, "1.000": 100_000, "1.000,5": 100_050}),
    ],
)
def test_an_amount_that_could_be_off_by_a_thousand_is_refused(as_operator, country, typed):
    as_operator(country=country)
    assert {text: typed_minor(text, CURRENCIES[current_operator().currency]) for text in typed} == typed


def test_words_are_not_taken_for_rare_currencies():
    assert [currencies_named(one) for one in ("all", "Bob", "ETB")] == [[], ["KES"], ["ETB"]]
