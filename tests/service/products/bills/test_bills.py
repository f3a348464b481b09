"""Bills are presented, found by those whom they concern, and paid on any channel."""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import operations_pb2

from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, PaymentKind
from node.service import limits
from tests.service.operations.instruments import LINK, granted, order, read
from tests.service.operations.shop import Shop, ending, named, pay


def bill(shop: Shop, **fields: Any) -> operations_pb2.Order:
    return order(present_bill={"customer": named(shop.customer), "reference": "INV-1", "amount_minor": 90_000} | fields)


async def test_what_has_moved_and_stayed_is_paid(shop: Shop) -> None:
    async def by_phone(number: int, amount_minor: int, reference: str = "inv-1") -> None:
        await shop.leader.pay(
            number, kind=int(PaymentKind.PAY_BILL), payer_msisdn=shop.friend.phone, payee=shop.paybill.number,
            reference=reference, amount_minor=amount_minor,
        )  # fmt: skip

    await shop.run(bill(shop))
    first = await shop.collect(pay(shop.customer, shop.paybill, 30_000, reference="INV-1"))
    await shop.run(order(reverse={"operation_id": first.operation_id, "amount_minor": 5_000, "is_refund": True}))
    for _ in range(2):
        await by_phone(901, 20_000)
    await by_phone(902, 7_000, "INV-2")
    await by_phone(903, 5_000_000)
    shop.town.check.decision = FraudDecision.HOLD
    await by_phone(904, 10_000)
    for paid_minor, amounts in ((45_000, [20_000, 30_000]), (55_000, [10_000, 20_000, 30_000])):
        assert [one.paid_minor for one in (await read(shop, "ListBills")).bills] == [paid_minor]
        assert [
            one.amount_minor for one in (await read(shop, "ListBillPayments", reference="INV-1")).entries
        ] == amounts
        await shop.town.end(shop.leader, 904, TransferFlag.POST)
    assert (await read(shop, "ListBillPayments")).available == 4


async def test_another_business_needs_the_customers_link(shop: Shop) -> None:
    await shop.run(bill(shop))
    customer = named(shop.customer)
    assert (await read(shop, "ListBills", account=customer)).available == 1
    shop.credential = shop.rivals_key
    assert [one.party.number for one in (await read(shop, "ListBillers")).billers] == [shop.paybill.number]
    assert ending(await shop.submit(bill(shop, biller=named(shop.paybill)))) == "forbidden"
    for available in (0, 1):
        assert (await read(shop, "ListBillers", account=customer)).available == available
        for reference in ("", "INV-1"):
            assert (await read(shop, "ListBills", account=customer, reference=reference)).available == available
            assert not (await read(shop, "ListBills", account=named(shop.paybill), reference=reference)).available
        await granted(shop, LINK, may_read=True)


async def test_bills_by_time_and_corrections(shop: Shop) -> None:
    start_ns = shop.town.now_ns
    for number in range(40):
        shop.town.pass_time(shop.leader, 1)
        await shop.run(bill(shop, reference=str(number)))
    await shop.run(bill(shop, reference="29", amount_minor=1))
    page = await read(
        shop, "ListBills", window={"from_time_ns": start_ns + 3 * 10**9, "to_time_ns": start_ns + 31 * 10**9}
    )
    assert ([int(one.reference) for one in page.bills], page.bills[0].amount_minor) == ([*range(29, 1, -1)], 1)
    assert ending(await shop.run(bill(shop, reference="29", customer=named(shop.friend)))) == "wrong_state"
    for field, most in (("reference", 20), ("description", limits.BILL_DESCRIPTION_CHARACTERS_MAX)):
        assert ending(await shop.run(bill(shop, **{field: "x" * most}))) == "completed"
        assert (await shop.submit(bill(shop, **{field: "x" * (most + 1)}))).refusal.field == field


async def test_a_paybill_that_was_paid_before_its_first_bill(shop: Shop) -> None:
    await shop.collect(pay(shop.customer, shop.paybill, 10_000, reference="INV-1"))
    await shop.run(bill(shop))
    await shop.collect(pay(shop.customer, shop.paybill, 30_000, reference="INV-1"))
    assert [one.paid_minor for one in (await read(shop, "ListBills")).bills] == [30_000]


async def test_a_longer_reference_with_the_same_beginning_does_not_pay_a_bill(shop: Shop) -> None:
    reference = "WATER-20262114665345"
    await shop.run(bill(shop, reference=reference))
    for amount_minor, paid_as in ((30_000, f"{reference}7"), (20_000, reference)):
        assert (
            ending(await shop.collect(pay(shop.friend, shop.paybill, amount_minor, reference=paid_as))) == "completed"
        )
    assert [one.paid_minor for one in (await read(shop, "ListBills")).bills] == [20_000]
    assert [one.amount_minor for one in (await read(shop, "ListBillPayments", reference=reference)).entries] == [20_000]
