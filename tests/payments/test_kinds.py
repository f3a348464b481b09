"""What follows from the terms of each kind of payment, for all of them."""

from __future__ import annotations

from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS, Signer, terms_of
from node.payments.tariff_changes import reaches_floats

K = PaymentKind


def test_money_gets_into_a_float_by_kinds_that_are_for_agents_alone() -> None:
    ways = {PaymentKind(kind) for kind, terms in KINDS.items() if reaches_floats(terms)}
    assert ways == {K.CASH_OUT, K.AGENT_FLOAT, K.REDEEM_VOUCHER, K.REVERSAL, K.REFUND}


def test_what_is_handed_over_is_not_held() -> None:
    at_once = {PaymentKind(kind) for kind, terms in KINDS.items() if terms.hands_over_at_once}
    assert at_once == {K.PAY_TILL, K.BUY_AIRTIME, K.CASH_OUT, K.REDEEM_VOUCHER, K.PAY_REQUEST}
    assert not any(KINDS[kind].may_be_held for kind in at_once | {K.SEND_TO_UNREGISTERED})


def test_only_e_money_can_be_given_back() -> None:
    gone = {PaymentKind(kind) for kind, terms in KINDS.items() if not terms.stays_as_money}
    # A reversal is settled; a voucher has ways of its own; money abroad is another currency's.
    assert gone == {
        K.CASH_OUT, K.BUY_AIRTIME, K.REDEEM_VOUCHER, K.REVERSAL, K.REFUND, K.SEND_TO_UNREGISTERED, K.REMITTANCE,
    }  # fmt: skip
    assert terms_of(K.REDEEM_VOUCHER, Signer.NOBODY).stays_as_money  # paid to an account, not in cash


def test_withdrawals_and_remittances_are_reversible_though_their_payer_cannot_ask() -> None:
    others = {PaymentKind(kind) for kind, terms in KINDS.items() if terms.is_reversible and not terms.stays_as_money}
    assert others == {K.CASH_OUT, K.REMITTANCE}
