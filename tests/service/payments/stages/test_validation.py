"""Rules that are judged before a payment is proposed: who may be paid, and at what price."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountKind, Column
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN, OneNode, raw

_P = payments_pb2
IN, OUT, SEND = _P.PAYMENT_KIND_CASH_IN, _P.PAYMENT_KIND_CASH_OUT, _P.PAYMENT_KIND_SEND_MONEY
BY_PHONE = {
    SEND: {},
    IN: {"payer": "20001"},
    _P.PAYMENT_KIND_MERCHANT_PAYOUT: {"payer": "123456"},
    _P.PAYMENT_KIND_REMITTANCE: {"payee_currency": "UGX"},
}
BY_NUMBER = {_P.PAYMENT_KIND_PAY_TILL: "till", _P.PAYMENT_KIND_PAY_BILL: "paybill"}


@pytest.mark.parametrize("account_kind", [kind for kind in AccountKind if kind <= AccountKind.OTHER])
async def test_only_an_agents_float_is_closed_to_what_people_pay(node: OneNode, account_kind: AccountKind) -> None:
    """A shop is paid by its own phone number too, and deposits its takings."""
    people, leader = node.people() | node.agents() | node.abroad(), Leader(node)
    node.set_pin(people["till"], PIN)
    node.fund(people["till"], 100_000, people["issuance"])
    account = node.account("msisdn", "254712000066", kind=account_kind, name="Somebody")
    node.account("msisdn", "256712000066", kind=account_kind, name="Somebody", ledger=800)
    for key in BY_NUMBER.values():
        node.add_handle(account, key, "666")
    asks: list[dict[str, Any]] = [{"kind": kind, "payee": "0712000066"} | more for kind, more in BY_PHONE.items()]
    asks += [{"kind": kind, "payee": "666", "reference": "ACC 9"} for kind in BY_NUMBER]
    wanted = "payee_is_no_customer" if account_kind is AccountKind.AGENT else "ok"
    for number, ask in enumerate(asks, 1):
        ask |= {"amount_minor": 10_000} | ({"payer_msisdn": ""} if "payer" in ask else {})
        quote = leader.quote(**ask)
        assert quote.status_name == wanted, ask
        told = await leader.pay(number, quote=quote.quote, **ask)
        assert told.status_name in (wanted, "ok" if quote.quote else "quote_malformed"), ask


async def test_what_comes_back_into_a_float_has_cost_more_than_it_earned(node: OneNode) -> None:
    """A deposit, for which the operator pays the agent, and then every way back that there is."""
    people, leader = node.people() | node.agents(), Leader(node)
    node.fund(people["agent"], 50_000_000, people["issuance"])

    def has_minor() -> int:
        return available_minor(node, people["agent"]) + available_minor(node, people["wanjiku"])

    came_back = set()
    for number, kind in enumerate(sorted(_P.PaymentKind.values())):
        for place, payee in enumerate(("0711000001", "20001", "")):
            first, before_minor = 10 * number + 2 * place + 1, has_minor()
            deposit: dict[str, Any] = {"kind": IN, "payer_msisdn": "", "payer": "20001", "payee": "0712000001"}
            assert (await leader.pay(first, **deposit, amount_minor=300_000)).status_name == "ok"
            float_minor = available_minor(node, people["agent"])
            back = {"kind": kind, "payee": payee, "amount_minor": 300_000, "original_payment_id": raw(first)}
            await leader.pay(first + 1, **back)
            if available_minor(node, people["agent"]) > float_minor:
                came_back.add(kind)
                assert has_minor() <= before_minor, _P.PaymentKind.Name(kind)
    assert OUT in came_back


# --- the price that the payer was told --------------------------------------------------------------------------------

PRICED: list[tuple[dict[str, Any], int]] = [
    ({}, 700),
    ({"kind": _P.PAYMENT_KIND_PAY_BILL, "payee": "888880", "reference": "ACC 9"}, 500),
    ({"kind": OUT, "payee": "20001"}, 2_900),
]


@pytest.mark.parametrize(("ask", "fee_minor"), PRICED)
async def test_nothing_is_paid_that_costs_more_than_the_payer_was_told(
    node: OneNode, ask: dict[str, Any], fee_minor: int
) -> None:
    people, leader = node.people() | node.agents(), Leader(node)
    for told_minor in (0, fee_minor - 1):
        told = await leader.pay(told_minor + 1, **ask, quoted_fee_minor=told_minor, pin="1357")
        assert (told.status_name, told.gsma_code, told.fee_minor) == ("price_has_changed", "quoteHasExpired", fee_minor)
    assert available_minor(node, people["wanjiku"]) == 1_000_000
    assert not node.store.columns[people["wanjiku"], Column.PIN_TRIES]
    for number, told_minor in enumerate((fee_minor, fee_minor + 1), 5_000):
        told = await leader.pay(number, **ask, quoted_fee_minor=told_minor)
        assert (told.status_name, told.fee_minor) == ("ok", fee_minor)
    assert leader.quote(**ask, quoted_fee_minor=0).status_name == "ok"  # a new quote says what it is now
