"""What follows from the terms of each kind of payment, for all of them."""

from __future__ import annotations

from collections.abc import Callable

import node.installed  # noqa: F401 (it adds the products' kinds)
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, KindTerms, Signer, terms_of
from node.payments.tariff_changes import reaches_floats

K = PaymentKind
OUTGOING = {"PAY_UTILITY", "SEND_TO_WALLET", "SEND_TO_BANK", "SETTLE_TO_BANK"}
# The product chooses the payee of these: the customer's own savings, or the lender.
WITH_FIXED_PAYEE = {"SAVE", "WITHDRAW_SAVINGS", "LOCK_SAVINGS", "OVERDRAFT_REPAYMENT"}


def names_where(holds: Callable[[KindTerms], bool]) -> set[str]:
    return {terms.kind.name for terms in KINDS.values() if holds(terms)}


def test_money_gets_into_a_float_by_kinds_that_are_for_agents_alone() -> None:
    """Money that has left for another institution can come back as an agent's float."""
    ways = names_where(reaches_floats) - WITH_FIXED_PAYEE
    assert ways == {"CASH_OUT", "AGENT_FLOAT", "REDEEM_VOUCHER", "REVERSAL", "REFUND"} | OUTGOING


def test_what_is_handed_over_is_not_held() -> None:
    at_once = names_where(lambda terms: terms.hands_over_at_once)
    assert at_once == OUTGOING | {
        "PAY_TILL", "BUY_AIRTIME", "CASH_OUT", "REDEEM_VOUCHER", "PAY_REQUEST", "WITHDRAW_SAVINGS",
    }  # fmt: skip
    assert not names_where(lambda terms: terms.may_be_held) & (at_once | {"SEND_TO_UNREGISTERED"})


def test_only_e_money_can_be_given_back() -> None:
    gone = names_where(lambda terms: not terms.stays_as_money)
    # A reversal is settled; a voucher has ways of its own; money abroad is another currency's.
    assert gone == OUTGOING | WITH_FIXED_PAYEE | {
        "CASH_OUT", "BUY_AIRTIME", "REDEEM_VOUCHER", "REVERSAL", "REFUND", "SEND_TO_UNREGISTERED", "REMITTANCE",
        "RECEIVE_FROM_PARTNER",
    }  # fmt: skip
    assert terms_of(K.REDEEM_VOUCHER, Signer.NOBODY).stays_as_money  # paid to an account, not in cash


def test_withdrawals_and_remittances_are_reversible_though_their_payer_cannot_ask() -> None:
    others = {PaymentKind(kind) for kind, terms in KINDS.items() if terms.is_reversible and not terms.stays_as_money}
    assert others == {K.CASH_OUT, K.REMITTANCE}
