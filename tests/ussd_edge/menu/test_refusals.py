"""Sentences that would mislead if they were said to the wrong party, or in nearly the same words."""

from __future__ import annotations

import pytest

from tests.ussd_edge.phone import KES
from ussd_edge.catalogues import load_words
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.payment_texts import recap_of
from ussd_edge.menu.refusals import REFUSED, not_paid, refused
from ussd_edge.menu.resuming import STILL_NOT_KNOWN
from ussd_edge.menu.texts import LANGUAGES, NOT_KNOWN


@pytest.mark.parametrize(
    ("kind", "asked_name", "status", "sentence"),
    [
        (Kind.REVERSAL, "Otieno", "payer_closed", "This payment cannot be reversed."),
        (Kind.REVERSAL, "Otieno", "payer_frozen", "This payment cannot be reversed."),
        (Kind.REVERSAL, "Otieno", "payee_frozen", "Your account is frozen."),
        (Kind.REVERSAL, "", "payer_frozen", "Your account is frozen."),
        (Kind.REVERSAL, "", "payee_closed", "This account cannot receive money."),
        (Kind.REDEEM_VOUCHER, "", "payee_frozen", "Your account is frozen."),
        (Kind.REDEEM_VOUCHER, "", "payer_frozen", "This payment was stopped"),
    ],
)
def test_a_shut_account_is_called_yours_only_to_its_holder(
    kind: Kind, asked_name: str, status: str, sentence: str
) -> None:
    """Who asks for money back is the reversal's payee, and so is an agent who pays out a voucher."""
    text = refused(load_words(KES)["en"], Answer(status, asked_name=asked_name), Order(kind, "", 0))
    assert text.startswith(sentence)


@pytest.mark.parametrize("sentence", [NOT_KNOWN, STILL_NOT_KNOWN])
def test_french_says_not_again_and_never_not_yet(sentence: str) -> None:
    """With "pas encore" people would wait for the SMS and then pay a second time."""
    assert "NE payez PAS une 2e fois" in load_words(KES)["fr"](sentence)


@pytest.mark.parametrize("language", list(LANGUAGES))
def test_who_is_sent_for_help_is_told_the_number_or_sent_to_an_agent(language: str) -> None:
    with_number, without = load_words(KES, "0800720")[language], load_words(KES)[language]
    need_help = [status for status, sentence in REFUSED.items() if "care" in sentence]
    assert {"pin_locked", "pin_wrong_and_now_locked", "payer_frozen", "refused_by_fraud_check"} < set(need_help)
    for status in need_help:
        assert refused(with_number, Answer(status)).endswith(" 0800720.")
        assert refused(without, Answer(status)).endswith(without("Ask a {brand} agent."))


def test_pending_airtime_is_never_reported_as_not_paid() -> None:
    order, answer = Order(Kind.BUY_AIRTIME, "0712000007", 5_000), Answer("provider_has_not_answered")
    words = load_words(KES)["en"]
    expected = "Your airtime is being processed. The money is on hold. You will get an SMS."
    assert (not_paid(words, answer, order), recap_of(words, order, answer)) == (expected, expected)
