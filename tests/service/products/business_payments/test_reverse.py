"""Refunds and reversals by a key."""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_PAY_OUT
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_TILL, PAYMENT_KIND_REVERSAL

from node.products.reversals.orders import RESERVED_S
from tests.service.operations.shop import Shop, ending, pay


def reverse(original: pb.Operation | None = None, **fields: Any) -> pb.Order:
    return pb.Order(reverse=pb.Reverse(operation_id=original.operation_id if original else b"", **fields))


async def test_parts_at_the_same_time_never_exceed_the_whole(shop: Shop) -> None:
    paid = await shop.leader.pay(
        900, kind=PAYMENT_KIND_PAY_TILL, payer_msisdn=shop.customer.phone, payee=shop.till.number, amount_minor=10_000
    )
    part = reverse(receipt=paid.receipt, amount_minor=4_000, is_refund=True)
    answers = await shop.submit_all([shop.submission(part) for _ in range(3)])
    assert [ending(await shop.later(one.operation)) for one in answers] == [
        "completed",
        "completed",
        "amount_too_large",
    ]
    assert (await shop.get(receipt=paid.receipt)).operation.transaction.returned_minor == 8_000
    rest = await shop.run(reverse(receipt=paid.receipt))
    assert (rest.transaction.amount_minor, rest.transaction.original_receipt) == (2_000, paid.receipt)
    assert (await shop.get(receipt=rest.transaction.receipt)).operation.operation_id == rest.operation_id
    assert (ending(await shop.run(reverse(receipt=paid.receipt))), shop.gained(shop.till)) == ("amount_too_large", 0)
    assert ending(await shop.run(reverse(rest))) == "wrong_state"


async def test_a_pay_out_comes_back_only_if_its_receiver_agrees(shop: Shop) -> None:
    paid = await shop.run(pay(shop.till, shop.customer))
    agreed, ignored = [await shop.run(reverse(paid, amount_minor=5_000)) for _ in range(2)]
    assert (agreed.wait, shop.gained(shop.customer)) == (pb.WAIT_RESERVED, 15_000)
    await shop.leader.pay(
        900, kind=PAYMENT_KIND_REVERSAL, payer_msisdn=shop.customer.phone, amount_minor=0,
        original_payment_id=agreed.transaction.payment_id,
    )  # fmt: skip
    assert ending(await shop.later(agreed)) == "completed"
    assert (ending(await shop.later(ignored, RESERVED_S + 1)), shop.gained(shop.customer)) == ("expired", 10_000)


async def test_it_waits_for_an_original_that_is_pending(shop: Shop) -> None:
    for answer, expected in ((shop.enter_pin, "completed"), (shop.decline, "wrong_state")):
        request = await shop.run(pay(shop.customer, shop.till))
        refund = await shop.run(reverse(request))
        assert ending(refund) == "pending"
        await answer(request)
        await shop.later(request)
        assert (ending(await shop.later(refund)), shop.gained(shop.till)) == (expected, 0)


async def test_what_cannot_be_taken_back(shop: Shop) -> None:
    out, bought = await shop.run(pay(shop.till, shop.customer)), await shop.run(pay(shop.till, shop.rival))
    quotation = await shop.run(pb.Order(quotation=pay(shop.customer, shop.till).pay))
    for order, key, expected in (
        (reverse(out), shop.rivals_key, "not_found"),
        (reverse(receipt=out.transaction.receipt), shop.rivals_key, "not_found"),
        (reverse(out), shop.key(rights=[RIGHT_PAY_OUT]), "forbidden"),
        (reverse(), shop.credential, "not_found"),
        (reverse(out, is_refund=True), shop.credential, "not_allowed"),
        (reverse(out, amount_minor=-1), shop.credential, "invalid"),
        (reverse(out, currency="UGX"), shop.credential, "currency_not_supported"),
        (reverse(bought), shop.credential, "wrong_state"),
        (reverse(quotation), shop.credential, "wrong_state"),
    ):
        assert ending(await shop.submit(order, credential=key)) == expected, order
