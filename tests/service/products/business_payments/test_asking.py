"""A business asks a customer to pay."""

from __future__ import annotations

import asyncio
from operator import attrgetter

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, PaymentKind
from node.outputs.feed.events import FeedReader
from node.service.operations.operation_limits import (
    ANSWER_S_DEFAULT,
    REFERENCE_CHARACTERS_MAX,
    REQUESTS_OF_BUSINESS_MAX,
)
from node.service.payments.stages.intake import order_of
from node.service.rpc.errors import NotAppliedError, QueueFullError
from node.storage.archive.catalog import ArchiveError
from tests.service.one_node import PIN, raw
from tests.service.operations.instruments import asking, notices, recycle
from tests.service.operations.shop import Context, Shop, SlowPayee, by_phone, ending, pay
from tests.service.town import KES, UGX


async def waiting(shop: Shop) -> list[int]:
    request = payments_pb2.ListWaitingRequest(msisdn=shop.customer.phone, currency="KES")
    return [one.number for one in (await shop.requests.ListWaiting(request, Context("edge"))).requests]


@pytest.mark.parametrize("shop", [KES, UGX], indirect=True)
async def test_it_is_paid_with_the_pin_and_once(shop: Shop) -> None:
    reference = "é" * REFERENCE_CHARACTERS_MAX
    operation = await shop.run(pay(shop.customer, shop.till, 5_000, reference=reference))
    assert (operation.wait, shop.gained(shop.till)) == (pb.WAIT_CUSTOMER, 0)
    outcome = await shop.enter_pin(operation)
    done = await shop.later(operation)
    assert (ending(done), done.transaction.receipt) == ("completed", outcome.receipt)
    assert done.transaction.balance_minor == shop.town.available(shop.till.account)
    assert (await shop.enter_pin(operation)).status_name == "request_already_paid"
    assert shop.gained(shop.till) == 5_000

    reader = FeedReader(shop.store, shop.leader.view)
    notice, paid, again = reader.read(
        1, 0, shop.store.applied_position, payments=True, transfers=False, notices=True
    ).events
    assert notice.pay_request.request.merchant_name == done.transaction.payee.name
    assert paid.payment.payment.reference == reference
    assert paid.payment.payment.original_payment_id == again.payment.payment.original_payment_id == done.operation_id


@pytest.mark.parametrize("is_read_together", [True, False])
async def test_requests_answered_in_one_entry_each_get_their_own_payment(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, is_read_together: bool
) -> None:
    def unreadable(*_: object) -> None:
        raise ArchiveError("unreadable")

    payers = shop.town.parties([AccountKind.CUSTOMER] * 4, shillings=1_000)
    amounts_minor = 10_000, 60_000, 500_000, 70_000
    asked = [await shop.run(pay(one, shop.paybill, minor)) for one, minor in zip(payers, amounts_minor, strict=True)]
    unused = "payments.history.PaymentHistory.payment_of" if is_read_together else "operations.posted._posted_in"
    monkeypatch.setattr(f"node.service.{unused}", unreadable)
    outcomes = await asyncio.gather(*map(shop.enter_pin, asked, ["0000", PIN, PIN, PIN], strict=True))
    done = [await shop.later(one) for one in asked]
    assert len({one.position for one in outcomes}) == 1
    assert [*map(ending, done)] == ["wrong_pin", "completed", "insufficient_funds", "completed"]
    facts = attrgetter("receipt", "amount_minor", "fee_minor", "payee_fee_minor")
    assert [facts(one.transaction) for one in done[1::2]] == [*map(facts, outcomes[1::2])]


@pytest.mark.parametrize("reason", ["declined", "wrong_pin", "insufficient_funds", "expired", "cancelled", "refused"])
async def test_what_has_failed_can_never_be_paid(shop: Shop, reason: str) -> None:
    operation = await shop.run(pay(shop.customer, shop.till, 2_000_000 if reason == "insufficient_funds" else 100))
    assert await waiting(shop) == [1]
    shop.town.check.decision = FraudDecision.REFUSE
    if reason == "declined":
        await shop.decline(operation)
    elif reason == "cancelled":
        await shop.decide(operation, pb.DECISION_CANCEL, shop.credential)
    elif reason == "expired":
        assert ending(await shop.later(operation, ANSWER_S_DEFAULT - 1)) == "pending"
    else:
        await shop.enter_pin(operation, "0000" if reason == "wrong_pin" else PIN)
    assert ending(await shop.later(operation, 1)) == reason

    shop.town.check.decision = FraudDecision.ALLOW
    shop.town.fund([(shop.customer.account, 5_000_000)])
    shop.elect()
    shop.leader.now_ns -= 10**9  # a new leader's clock may be behind
    assert (await shop.enter_pin(operation)).status_name in ("request_was_declined", "request_expired")
    assert (shop.gained(shop.till), await waiting(shop)) == (0, [])


@pytest.mark.parametrize(
    ("end", "expected"), [(TransferFlag.POST, "completed"), (TransferFlag.VOID, "refused"), (None, "expired")]
)
async def test_what_is_held_outlasts_its_time_to_answer(shop: Shop, end: TransferFlag | None, expected: str) -> None:
    shop.town.check.decision = FraudDecision.HOLD
    held = await shop.collect(pay(shop.customer, shop.paybill))
    assert (await shop.later(held, 3_600)).wait == pb.WAIT_RESERVED
    assert ending(await shop.decide(held, pb.DECISION_CANCEL, shop.credential)) == "wrong_state"
    if end is not None:
        assert await shop.town.end(shop.leader, int.from_bytes(held.transaction.payment_id, "big"), end)
    assert ending(await shop.later(held, 0 if end else 86_400)) == expected
    assert (shop.gained(shop.paybill) > 0) == (expected == "completed")


async def test_a_question_of_the_fraud_check_does_not_end_it(shop: Shop) -> None:
    operation = await shop.run(pay(shop.customer, shop.paybill))
    payment = payments_pb2.Payment(
        kind=payments_pb2.PAYMENT_KIND_PAY_REQUEST,
        payer_msisdn=shop.customer.phone,
        currency="KES",
        pay_request_number=1,
    )
    shop.town.check.decision = FraudDecision.CHALLENGE
    for answer, wait in (("", pb.WAIT_CUSTOMER), ("9", pb.WAIT_RESERVED)):
        await shop.leader.pipeline.decide(order_of(shop.leader.view, 777, payment, answer=answer), PIN)  # type: ignore[arg-type]
        assert (await shop.later(operation)).wait == wait
    await shop.town.end(shop.leader, 777, TransferFlag.POST)
    done = await shop.later(operation)
    assert (ending(done), done.transaction.payment_id) == ("completed", raw(777))
    assert ending(await shop.run(pb.Order(reverse=pb.Reverse(operation_id=done.operation_id)))) == "completed"
    assert (await shop.get(operation_id=done.operation_id)).operation.transaction.returned_minor == 15_000


async def test_an_old_leader_does_not_pay_what_the_next_has_put_a_question_to(shop: Shop) -> None:
    await shop.run(pay(shop.customer, shop.paybill))
    fields = {"kind": int(PaymentKind.PAY_REQUEST), "payer_msisdn": shop.customer.phone, "pay_request_number": 1}
    queued = asyncio.create_task(shop.leader.pay(777, amount_minor=0, **fields))
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.paybill)
    await payee.until_asked(1)
    shop.town.check.decision, shop.node.term = FraudDecision.CHALLENGE, 2
    assert (await shop.town.leader().pay(777, amount_minor=0, **fields)).status_name == "payment_challenged"
    shop.town.check.decision, shop.node.term = FraudDecision.ALLOW, 3
    payee.may_answer.set()
    with pytest.raises(NotAppliedError):
        await queued
    assert (shop.gained(shop.customer), await waiting(shop)) == (0, [1])


async def test_it_does_not_expire_while_its_payment_is_on_the_way(shop: Shop) -> None:
    operation = await shop.run(pay(shop.customer, shop.till))
    shop.node.immediate = False
    paying = asyncio.create_task(shop.enter_pin(operation))
    await shop.node.until_waiting()
    shop.node.immediate = True
    assert ending(await shop.later(operation, ANSWER_S_DEFAULT)) == "pending"
    shop.node.apply_next()
    assert ((await paying).status_name, ending(await shop.later(operation))) == ("ok", "completed")


async def test_it_is_not_paid_while_its_end_is_on_the_way(shop: Shop) -> None:
    operation = await shop.run(pay(shop.customer, shop.till))
    shop.node.immediate = False
    cancelling = asyncio.create_task(shop.decide(operation, pb.DECISION_CANCEL, shop.credential))
    await shop.node.until_waiting()
    shop.node.immediate = True
    with pytest.raises(QueueFullError):
        await shop.enter_pin(operation)
    shop.node.apply_next()
    assert (ending(await cancelling), shop.gained(shop.till)) == ("cancelled", 0)


async def test_requests_by_phone_and_by_api_share_one_limit(shop: Shop) -> None:
    for number in range(1, REQUESTS_OF_BUSINESS_MAX):
        by_phone = payments_pb2.RequestPaymentRequest(
            pay_request_id=raw(number), merchant=shop.till.number, payer_msisdn=shop.customer.phone, amount_minor=100,
            currency="KES",
        )  # fmt: skip
        await shop.requests.RequestPayment(by_phone, Context("operator"))
    assert [ending(await shop.submit(pay(shop.customer, shop.till))) for _ in range(2)] == ["pending", "payer_busy"]


async def test_a_business_leaves_room_for_others_on_a_phone(shop: Shop) -> None:
    orders = [pay(shop.customer, shop.till)] * REQUESTS_OF_BUSINESS_MAX + [pay(shop.customer, shop.paybill)]
    answers = await shop.submit_all([*map(shop.submission, orders)])
    assert [*map(ending, answers)] == ["pending"] * REQUESTS_OF_BUSINESS_MAX + ["payer_busy"]
    (third,) = shop.town.parties([AccountKind.TILL])
    by_phone = payments_pb2.RequestPaymentRequest(
        pay_request_id=raw(9), merchant=third.number, payer_msisdn=shop.customer.phone, amount_minor=100, currency="KES"
    )
    await shop.requests.RequestPayment(by_phone, Context("operator"))
    endings = [ending(await shop.submit(pay(shop.customer, shop.rival), credential=shop.rivals_key)) for _ in range(5)]
    assert endings == ["pending"] * 4 + ["payer_busy"]
    await shop.decline(answers[0].operation)
    assert ending(await shop.submit(orders[0])) == "pending"
    assert await waiting(shop) == [*range(2, 12)]


async def test_a_withdrawal_and_a_transfer_are_priced_as_on_the_phone(shop: Shop) -> None:
    for payee, purpose, kind in (
        (shop.agent, pb.PURPOSE_WITHDRAWAL, PaymentKind.CASH_OUT), (shop.friend, 0, PaymentKind.SEND_MONEY),
    ):  # fmt: skip
        phone, number = shop.customer.phone, payee.number or payee.phone
        quote = shop.leader.quote(kind=int(kind), payer_msisdn=phone, payee=number, amount_minor=100_000)
        done = await shop.collect(pay(shop.customer, payee, 100_000, purpose=purpose))
        assert (ending(done), done.transaction.kind) == ("completed", kind)
        assert done.transaction.fee_minor == quote.fee_minor > 0
        assert shop.gained(payee) == 100_000 + quote.commission_minor


async def test_a_buyer_who_gives_the_shops_own_phone_number_has_not_paid(shop: Shop) -> None:
    for order in (
        pay(by_phone(shop.till), shop.paybill, purpose=pb.PURPOSE_MERCHANT_PAYMENT),
        pay(by_phone(shop.till), shop.agent, purpose=pb.PURPOSE_WITHDRAWAL),
        pay(by_phone(shop.till), shop.friend),
        asking(by_phone(shop.paybill)),
    ):
        assert (await shop.run(order)).wait == pb.WAIT_CUSTOMER
    assert shop.gained(shop.till) == 0
    assert ending(await shop.collect(pay(by_phone(shop.till), shop.paybill))) == "completed"


async def test_a_transfer_to_a_person_is_asked_for_in_the_name_of_a_business_that_may_pay_out(shop: Shop) -> None:
    order = pay(shop.customer, shop.friend)
    assert ending(await shop.submit(order, credential=shop.key(rights=[RIGHT_COLLECT]))) == "forbidden"
    operation = await shop.run(order)
    assert notices(shop)[0].startswith(f"Till {shop.till.account} asks you to send Ksh150.00 to someone else.")
    shop.key(key_id=shop.credential.key_id, withdrawn=True)
    assert (ending(await shop.later(operation)), await waiting(shop)) == ("forbidden", [])
    shop.town.set_flags(shop.rival.account, AccountFlag.FROZEN)
    assert ending(await shop.submit(order, credential=shop.rivals_key)) == "forbidden"


@pytest.mark.parametrize("through_api", [True, False])
async def test_the_next_holder_of_a_number_gets_no_sms_about_an_earlier_request(shop: Shop, through_api: bool) -> None:
    async def ask(shillings: int) -> None:
        if through_api:
            await shop.run(pay(shop.customer, shop.till, shillings * 100))
            return
        request = payments_pb2.RequestPaymentRequest(
            pay_request_id=raw(shillings), merchant=shop.till.number, payer_msisdn=shop.customer.phone,
            amount_minor=shillings * 100, currency="KES",
        )  # fmt: skip
        assert (await shop.requests.RequestPayment(request, Context("operator"))).status_name == "ok"

    await ask(150)
    assert len(notices(shop)) == 1
    recycle(shop)
    assert notices(shop) == []
    await ask(160)  # The new holder's first request has the same number as the earlier request.
    (text,) = notices(shop)
    assert "Ksh160.00" in text


async def test_a_business_that_is_asked_by_its_phone_number_gets_the_sms(shop: Shop) -> None:
    await shop.run(pay(by_phone(shop.till), shop.friend))
    assert len(notices(shop)) == 1


async def test_who_has_sold_a_till_does_not_learn_its_balance_from_an_old_request(shop: Shop) -> None:
    operation = await shop.run(pay(shop.customer, shop.till))
    shop.key([shop.till], "soko")
    await shop.enter_pin(operation)
    assert not (await shop.later(operation)).transaction.HasField("balance_minor")
