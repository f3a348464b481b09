"""Money as people write it, in currencies with and without cents."""

from __future__ import annotations

import pytest

from kibubu_client.currencies import CURRENCIES, Currency, currency_of, currency_of_ledger

KES, UGX = CURRENCIES["KES"], CURRENCIES["UGX"]


@pytest.mark.parametrize(
    ("text", "amount_minor"),
    [
        ("1", 100), ("500.5", 50_050), ("500.05", 50_005), ("0.01", 1), ("007", 700), ("999999999.99", 99_999_999_999),
        ("0", 0), ("0.00", 0), ("-5", 0), ("+5", 0), ("1e3", 0), ("1,000", 0), ("1.234", 0), (".5", 0), ("5.", 0),
        ("1000000000", 0), ("9" * 400, 0), ("KES 5", 0), ("5 0", 0), ("", 0), ("0x10", 0), ("1_0", 0), ("NaN", 0),
    ],
)  # fmt: skip
def test_amounts(text: str, amount_minor: int) -> None:
    assert KES.minor_of(text) == amount_minor


@pytest.mark.parametrize(
    ("text", "amount_minor"),
    [("5000", 5_000), ("1", 1), ("999999999", 999_999_999), ("500.50", 0), ("500.0", 0), ("0", 0)],
)
def test_amounts_without_cents(text: str, amount_minor: int) -> None:
    assert UGX.minor_of(text) == amount_minor


def test_money_is_written_with_its_own_decimals() -> None:
    assert [currency_of(code).text(123_450) for code in ("UGX", "TZS", "USD")] == [
        "UGX 123,450", "TZS 1,234.50", "USD 1,234.50",
    ]  # fmt: skip
    assert (KES.plain(-5), UGX.plain(-1_500)) == ("-0.05", "-1,500")


def test_an_unknown_currency_has_two_decimals() -> None:
    assert (currency_of("TND"), currency_of_ledger(788)) == (Currency("TND", 2), Currency("788", 2, 788))
    assert (currency_of("UGX"), currency_of_ledger(800)) == (UGX, UGX)
