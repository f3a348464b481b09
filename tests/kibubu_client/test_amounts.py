"""Amounts as people type them on a phone."""

from __future__ import annotations

import pytest

from kibubu_client.amounts import AMOUNT_CHARACTERS_MAX, TYPED_UNITS_MAX, typed_minor
from kibubu_client.currencies import CURRENCIES

MEANT = [
    ("KES", 500_00, ["500", "500/=", "500/-", "Ksh 500", "Ksh.500", "KES500", "kshs 500/=", "500.", "5 0 0"]),
    ("KES", 1_000_00, ["1,000", "1,000.00", "1 000", "1.000,00", "1\u202f000,0", "1000".ljust(AMOUNT_CHARACTERS_MAX)]),
    ("KES", 500_50, ["500.5", "500,50", "500,5"]),
    ("KES", 0, ["", "0", "-5", "1.000", "0,500", "500 50", "1,0000", "1,00,0", "5e2", "USD 5", "Ush 5", "٥", "5.505"]),
    ("KES", 0, [str(TYPED_UNITS_MAX + 1), "1000".ljust(AMOUNT_CHARACTERS_MAX + 1)]),
    ("UGX", TYPED_UNITS_MAX, [str(TYPED_UNITS_MAX)]),
    ("UGX", 5_000_000, ["5,000,000", "5.000.000", "USh 5000000/=", "5000000.00"]),
    ("UGX", 0, ["500,50", "500.50", "5.000", "Ksh 500"]),
    ("ZMW", 5_00, ["K5"]),
    ("ZMW", 0, ["5k"]),
    ("USD", 0, ["$.50"]),
]


@pytest.mark.parametrize(("letters", "minor", "texts"), MEANT)
def test_what_is_typed_is_what_was_meant_or_no_amount(letters: str, minor: int, texts: list[str]) -> None:
    assert {text: typed_minor(text, CURRENCIES[letters]) for text in texts} == dict.fromkeys(texts, minor)
