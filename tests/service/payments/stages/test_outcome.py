"""What a signer is told of a payment: the own balance after it, and whose money was missing."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.statuses import PaymentStatus
from node.payments.kinds import KINDS, Signer
from node.products.pay_requests.records import PayRequests
from node.products.reversals.orders import propose_reversal
from tests.service.leader import Leader
from tests.service.one_node import PIN, OneNode, raw

_P = payments_pb2
WANJIKU, OTIENO, ACHIENG = "254712000001", "254712000002", "254712000003"
CUSTOMER, AGENT, TILL = {"payer_msisdn": WANJIKU}, {"payer": "20001"}, {"payer": "123456"}


class Market:
    """Everybody who signs payments, and the operator's accounts with money of their own, which is nobody's business."""

    def __init__(self, node: OneNode) -> None:
        self.node, self.leader = node, Leader(node)
        self.people = node.people() | node.agents() | node.abroad()
        for name in ("till", "paybill"):
            node.set_pin(self.people[name], PIN)
            node.fund(self.people[name], 400_000, self.people["issuance"])
        for name, minor in (("fees", 888_888), ("excise", 777_777), ("commissions", 666_666)):
            node.fund(self.people[name], minor, self.people["issuance"])
        self.signed: set[tuple[int, int]] = set()

    async def pay(
        self, number: int, kind: int, who: dict[str, str], whom: str = "", minor: int = 0, **more: Any
    ) -> Any:
        asked = {"kind": kind, "payer_msisdn": "", "payee": whom, "amount_minor": minor} | who | more
        if kind == _P.PAYMENT_KIND_REMITTANCE:
            asked["quote"] = self.leader.quote(**asked).quote
        told = await self.leader.pay(number, **asked)
        assert not told.gsma_code, (asked, told)
        self.check(number, told)
        self.check(number, await self.leader.pay(number, **asked))
        return told

    def check(self, number: int, told: payments_pb2.Outcome) -> None:
        """Against the row of the account, as it is right after the payment."""
        stored = self.leader.view.history.payment(number)
        assert stored is not None
        kind, signer = int(stored.record["kind"]), int(stored.record["signer"])
        self.signed.add((kind, signer))
        row = self.node.store.columns[int(stored.record["payee_account" if signer else "payer_account"])]
        balance_minor = int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])
        assert (told.payer_balance_minor, told.payer_available_minor) == (
            balance_minor, balance_minor - int(row[Column.DEBITS_PENDING]),
        ), KINDS[kind]  # fmt: skip


@pytest.fixture
async def market(node: OneNode) -> Market:
    return Market(node)


async def test_whoever_signs_is_told_the_own_balance(market: Market) -> None:
    pay = market.pay
    await pay(1, _P.PAYMENT_KIND_SEND_MONEY, CUSTOMER, OTIENO, 100_000)
    await pay(2, _P.PAYMENT_KIND_PAY_TILL, CUSTOMER, "123456", 50_000)
    await pay(3, _P.PAYMENT_KIND_PAY_BILL, CUSTOMER, "888880", 200_000, reference="ACC 9")
    await pay(4, _P.PAYMENT_KIND_BUY_AIRTIME, CUSTOMER, WANJIKU, 10_000)
    await pay(5, _P.PAYMENT_KIND_CASH_OUT, CUSTOMER, "20001", 100_000)
    await pay(6, _P.PAYMENT_KIND_REMITTANCE, CUSTOMER, "256772000001", 10_000, payee_currency="UGX")
    await pay(7, _P.PAYMENT_KIND_CASH_IN, AGENT, OTIENO, 300_000)
    await pay(8, _P.PAYMENT_KIND_AGENT_FLOAT, AGENT, "20002", 300_000)
    await pay(9, _P.PAYMENT_KIND_MERCHANT_PAYOUT, TILL, OTIENO, 30_000)
    await pay(10, _P.PAYMENT_KIND_REFUND, TILL, minor=20_000, original_payment_id=raw(2))

    voucher: Any = (_P.PAYMENT_KIND_SEND_TO_UNREGISTERED, CUSTOMER, "254712000077", 60_000)
    secret = (await pay(11, *voucher)).voucher_secret
    await pay(12, _P.PAYMENT_KIND_REDEEM_VOUCHER, AGENT, original_payment_id=raw(11), secret=secret)
    await pay(13, *voucher)
    await pay(14, _P.PAYMENT_KIND_REVERSAL, CUSTOMER, original_payment_id=raw(13))  # nobody has taken it

    await pay(15, _P.PAYMENT_KIND_REVERSAL, CUSTOMER, original_payment_id=raw(1))  # a wrong number; who has it agrees
    await pay(16, _P.PAYMENT_KIND_REVERSAL, {"payer_msisdn": OTIENO}, original_payment_id=raw(15))

    new = PayRequests(market.leader.view).checked(
        _P.RequestPaymentRequest(
            pay_request_id=raw(99), merchant="123456", payer_msisdn=WANJIKU, amount_minor=5_000, currency="KES"
        )
    )
    assert isinstance(new, _P.PayRequest)
    for command in PayRequests(market.leader.view).commands(new, market.people["wanjiku"]):
        market.node.command(put_document=command.put_document)
    await pay(17, _P.PAYMENT_KIND_PAY_REQUEST, CUSTOMER, original_payment_id=raw(99))

    by_somebody = {(int(kind), int(terms.signer)) for kind, terms in KINDS.items() if terms.signer is not Signer.NOBODY}
    # Later kinds need a partner or a product's set-up. tests/service/every_kind checks the balance for each of them.
    of_the_core = {(kind, signer) for kind, signer in by_somebody if kind <= _P.PAYMENT_KIND_BULK_PAYOUT}
    assert of_the_core | {(_P.PAYMENT_KIND_REVERSAL, Signer.PAYEE)} == market.signed


async def test_the_receiver_who_agrees_is_not_told_what_the_operator_has(market: Market) -> None:
    """The fee comes back with it, out of the operator's accounts, which are the last legs."""
    await market.pay(1, _P.PAYMENT_KIND_SEND_MONEY, CUSTOMER, OTIENO, 100_000)
    order = propose_reversal(market.leader.view, 2, 1, 0, b"amina", return_fee=True)
    assert not isinstance(order, PaymentStatus)
    assert (await market.leader.pipeline.decide(order, "")).status_name == "reversal_is_reserved"
    told = await market.pay(3, _P.PAYMENT_KIND_REVERSAL, {"payer_msisdn": OTIENO}, original_payment_id=raw(2))
    assert told.payer_balance_minor == 1_000_000


async def test_an_empty_account_of_the_operator_is_not_the_customers_lack(node: OneNode) -> None:
    people, leader = node.people() | node.agents(), Leader(node)
    node.set_flags(people["commissions"], AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    cash: dict[str, Any] = {"kind": _P.PAYMENT_KIND_CASH_OUT, "payee": "20001", "amount_minor": 100_000}
    for number in (1, 1):  # asked again it is the same
        told = await leader.pay(number, **cash)
        assert (told.status_name, told.gsma_category) == ("operator_has_not_the_money", "internal")
    assert leader.metrics.operator_lacks_money._value.get() == 1
    node.fund(people["commissions"], 1_000, people["issuance"])
    assert (await leader.pay(2, **cash)).status_name == "ok"
    assert leader.metrics.operator_lacks_money._value.get() == 1


async def test_a_payer_whose_money_goes_in_the_same_moment_lacks_it(node: OneNode) -> None:
    """Enough when the leader judged it, gone when the entry was applied."""
    people, leader = node.people() | node.agents(), Leader(node)
    node.immediate = False
    paying = asyncio.ensure_future(leader.pay(1, kind=_P.PAYMENT_KIND_CASH_OUT, payee="20001", amount_minor=100_000))
    await node.until_waiting()
    node.fund(people["issuance"], 950_000, people["wanjiku"])
    node.apply_next()
    told = await paying
    assert (told.status_name, told.transfer_status_name) == ("insufficient_funds", "debits_exceed_credits")
    assert leader.metrics.operator_lacks_money._value.get() == 0
