"""Money that goes in a circle: what the sample's prices leave of it, and that others are found."""

from __future__ import annotations

from dataclasses import replace

import pytest

import node.installed  # noqa: F401 (it adds the products' kinds)
from node.ledger.statuses import PaymentKind
from node.payments.kinds import KINDS
from node.payments.tariff_changes import best_circle, best_ring
from node.storage.tariff_files import load_tariffs

K = PaymentKind
(SAMPLE,) = load_tariffs().dated


def test_nobody_earns_with_the_samples_prices() -> None:
    """Through a bank, the fee at best equals the commission. A deposit and withdrawal of 100 cost 11 and earn 9."""
    assert best_circle(SAMPLE) == (0, 25_000_000, (K.CASH_IN, K.SEND_TO_BANK))
    inside = {kind: table for kind, table in SAMPLE.tables.items() if kind not in (K.SEND_TO_BANK, K.SEND_TO_WALLET)}
    assert best_circle(replace(SAMPLE, tables=inside))[:2] == (-200, 10_000)


@pytest.mark.parametrize("kind", [K.SEND_MONEY, K.PAY_TILL, K.PAY_BILL, K.MERCHANT_PAYOUT])
def test_a_kind_that_reached_floats_would_earn(kind: PaymentKind, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(KINDS, int(kind), replace(KINDS[kind], payee_kinds=frozenset()))
    earned_minor, _, kinds = best_circle(SAMPLE)
    assert (earned_minor > 0, kinds) == (True, (K.CASH_IN, kind))


def test_vouchers_that_cost_no_more_than_a_send_earn() -> None:
    """The greatest amount: 190 for the deposit and 65 for paying it out, where the sender paid 108."""
    tables = SAMPLE.tables | {K.SEND_TO_UNREGISTERED: SAMPLE.tables[K.SEND_MONEY]}
    assert best_circle(replace(SAMPLE, tables=tables)) == (
        14_700, 25_000_000, (K.CASH_IN, K.SEND_TO_UNREGISTERED, K.REDEEM_VOUCHER),
    )  # fmt: skip


def test_without_deposits_there_is_no_circle() -> None:
    tables = {kind: table for kind, table in SAMPLE.tables.items() if kind is not K.CASH_IN}
    assert best_circle(replace(SAMPLE, tables=tables)) == (0, 0, ())


def test_a_ring_of_accounts_earns_although_no_single_circle_does() -> None:
    """Ten deposits earn 8 each and are passed on by free sends. Withdrawing the sum costs 29 and earns 12."""
    assert best_ring(SAMPLE) == (6_300, 10_001, (K.CASH_IN, K.SEND_MONEY, K.CASH_OUT))


def test_no_ring_earns_without_a_commission_for_deposits() -> None:
    commissions = {kind: table for kind, table in SAMPLE.commissions.items() if kind is not K.CASH_IN}
    assert best_ring(replace(SAMPLE, commissions=commissions)) == (0, 0, ())
