"""A refusal keeps its status name, and explains it in words."""

from kibubu_shared.admin.status_texts import explanation, refusal_text


def test_a_refused_payment_gives_meaning_remedy_and_that_no_money_moved() -> None:
    assert refusal_text("insufficient_funds", "PaymentStatus", moves_money=True) == (
        "refused: insufficient_funds. The available balance does not cover the amount and the fee. "
        "Deposit money, or pay less. This request moved no money."
    )


def test_a_name_that_several_enums_share_is_explained_for_the_given_one() -> None:
    assert "kind of payment" in explanation("kind_unknown", "PaymentStatus")
    assert "kind of account" in explanation("kind_unknown", "CommandStatus")


def test_a_status_of_another_enum_is_still_explained() -> None:
    assert "cannot be closed" in explanation("account_has_balance", "CustomerStatus")


def test_nothing_is_claimed_about_the_money_of_a_pending_or_unknown_status() -> None:
    assert "moved no money" not in refusal_text("held_for_review", "Status", moves_money=True)
    assert refusal_text("of_a_newer_node", "Status", "why", moves_money=True) == "refused: of_a_newer_node (why)"
