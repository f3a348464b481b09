"""Amounts as people write them, in currencies with cents and without."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kibubu_client.amounts import typed_minor
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.money import AMOUNT_MINOR_MAX, AmountError, money, parse_amount_minor, plain
from kibubu_shared.tables import values

KES, UGX = CURRENCIES["KES"], CURRENCIES["UGX"]


@given(st.integers(1, AMOUNT_MINOR_MAX), st.sampled_from(list(CURRENCIES.values())))
def test_what_is_written_is_read_again(amount_minor: int, currency) -> None:
    assert parse_amount_minor(plain(amount_minor, currency), currency) == amount_minor
    assert plain(-amount_minor, currency) == "-" + plain(amount_minor, currency)


@pytest.mark.parametrize(
    ("text", "minor"),
    [("500", 50_000), (" 49.5 ", 4_950), ("0.01", 1), ("007", 700), ("92233720368547758.07", AMOUNT_MINOR_MAX)],
)
def test_amounts(text: str, minor: int) -> None:
    assert parse_amount_minor(text, KES) == minor


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("", "is not an amount"), ("-5", "is not an amount"), ("1.234", "is not an amount"),
        ("1e3", "is not an amount"), ("1,00,0", "is not an amount"), (".5", "is not an amount"),
        ("USD 5", "is not an amount"), ("NaN", "is not an amount"),
        ("٥", "is not an amount"), ("1" * 41, "is not an amount"), ("0", "more than zero"), ("0.00", "more than zero"),
        ("92233720368547758.08", "more than the ledger can hold"),
    ],
)  # fmt: skip
def test_what_is_no_amount_says_why(text: str, complaint: str) -> None:
    with pytest.raises(AmountError, match=complaint):
        parse_amount_minor(text, KES)


def test_five_thousand_shillings_of_uganda_are_five_thousand() -> None:
    assert parse_amount_minor("5000", UGX) == 5_000
    assert (money("UGX", 5_000), money("RWF", -5), money("KES", 5_000)) == ("UGX 5,000", "RWF -5", "KES 50.00")
    with pytest.raises(AmountError, match="write UGX without decimals"):
        parse_amount_minor("5000.50", UGX)


@pytest.mark.parametrize(
    ("text", "minor"),
    [("1,000.50", 100_050), ("1 000,50", 100_050), ("1.000,50", 100_050), ("Ksh 1,000", 100_000), ("500/=", 50_000)],
)
def test_commands_phones_tables_and_the_console_read_an_amount_alike(text: str, minor: int) -> None:
    in_table_or_console = values.amount_minor(text, "KES", ".")
    assert parse_amount_minor(text, KES) == typed_minor(text, KES) == in_table_or_console == minor
