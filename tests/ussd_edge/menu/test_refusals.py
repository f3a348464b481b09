"""Sentences that would mislead if they were said to the wrong party, or in nearly the same words."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import KES
from ussd_edge.catalogues import load_words
from ussd_edge.menu.asks import Answer, Kind, Order
from ussd_edge.menu.texts import NOT_KNOWN, STILL_NOT_KNOWN


@pytest.mark.parametrize(
    ("kind", "asked_name", "status", "sentence"),
    [
        (Kind.REVERSAL, "Otieno", "payer_closed", "This payment cannot be returned."),
        (Kind.REVERSAL, "Otieno", "payer_frozen", "This payment cannot be returned."),
        (Kind.REVERSAL, "Otieno", "payee_frozen", "Your account is blocked."),
        (Kind.REVERSAL, "", "payer_frozen", "Your account is blocked."),
        (Kind.REVERSAL, "", "payee_closed", "This account cannot receive money."),
        (Kind.REDEEM_VOUCHER, "", "payee_frozen", "Your account is blocked."),
        (Kind.REDEEM_VOUCHER, "", "payer_frozen", "This payment was stopped"),
    ],
)
def test_a_shut_account_is_called_yours_only_to_its_holder(
    kind: Kind, asked_name: str, status: str, sentence: str
) -> None:
    """Who asks for money back is the reversal's payee, and so is an agent who pays out a voucher."""
    text = load_words(KES)["en"].refused(Answer(status, asked_name=asked_name), Order(kind, "", 0))
    assert text.startswith(sentence)


@pytest.mark.parametrize("sentence", [NOT_KNOWN, STILL_NOT_KNOWN])
def test_french_says_not_again_and_never_not_yet(sentence: str) -> None:
    """With "pas encore" people would wait for the SMS and then pay a second time."""
    assert "NE payez PAS une 2e fois" in load_words(KES)["fr"](sentence)
