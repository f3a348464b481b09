"""What happens between the moment at which a key's payment is accepted and the one at which it is made."""

from __future__ import annotations

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from node.service.accounts import status
from node.service.operations.operation_limits import VALIDATED_AT_ONCE_MAX
from node.service.payments import pin_orders
from node.service.payments.order import Order
from node.service.rpc import admission
from tests.service.operations.instruments import batch, granted, row
from tests.service.operations.shop import Context, Shop, SlowPayee, ending, pay


@pytest.fixture(autouse=True)
def _without_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission, "CROWD_MIN", 1 << 30)


@pytest.mark.parametrize("loss", ["key", "right", "account"])
async def test_what_waits_is_not_paid_once_its_key_could_no_longer_order_it(shop: Shop, loss: str) -> None:
    shop.credential = shop.key(approval_above_minor=15_000)
    sale = await shop.run(pay(shop.customer, shop.till))
    refund = await shop.run(pb.Order(reverse=pb.Reverse(operation_id=sale.operation_id)))
    large = [await shop.run(order) for order in (pay(shop.till, shop.friend, 15_001), batch(row(shop.friend)))]
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.rival)
    queued = (await shop.submit(pay(shop.till, shop.rival))).operation
    await payee.until_asked(1)

    if loss == "account":
        shop.key([shop.till], "soko")
    else:
        shop.key(key_id=shop.credential.key_id, withdrawn=loss == "key", rights=[RIGHT_COLLECT])
    payee.may_answer.set()
    await shop.enter_pin(sale)
    await shop.later(sale)
    for operation in large:
        await shop.decide(operation, pb.DECISION_APPROVE, Context("operator", "wafula"))
    assert [ending(await shop.later(one)) for one in (refund, queued, *large)] == ["forbidden"] * 4
    assert shop.gained(shop.till) == 15_000


async def test_a_slow_validator_is_asked_about_many_at_once_and_delays_nobody_else(shop: Shop) -> None:
    draw = pay(shop.customer, shop.till, 1_000, consent_id=(await granted(shop)).consent_id)
    shop.leader.pipeline.payee_check = payee = SlowPayee(shop.till)
    answers = await shop.submit_all([shop.submission(draw) for _ in range(VALIDATED_AT_ONCE_MAX + 1)])
    for other in (shop.customer, shop.till):
        answers.append(await shop.submit(pay(shop.rival, other), credential=shop.rivals_key))
    try:
        await payee.until_asked(VALIDATED_AT_ONCE_MAX + 1)
        assert shop.gained(shop.customer) == 15_000
    finally:
        payee.may_answer.set()
    await shop.later(answers[0].operation)
    assert {ending(await shop.later(one.operation)) for one in answers} == {"completed"}


async def test_wrong_pins_do_not_stop_a_key_and_a_block_does(shop: Shop) -> None:
    view, draw = shop.leader.view, pay(shop.customer, shop.till, consent_id=(await granted(shop)).consent_id)
    for party, is_stranger in ((shop.till, True), (shop.till, False), (shop.customer, False)):
        for _ in range(4):
            guess = pin_orders.check_balance(view, shop.town.new_id(), party.phone, "KES")
            assert isinstance(guess, Order)
            await shop.leader.pipeline.decide(
                pin_orders.from_other_phone(view, guess, "254799000001") if is_stranger else guess, "0000"
            )
        assert status.is_locked(shop.store, party.account) != is_stranger
        assert ending(await shop.run(pay(shop.till, shop.friend))) == "completed"
    assert ending(await shop.run(draw)) == "payer_not_active"
    await shop.leader.admission.submit(commands=[status.block_mark(shop.store, shop.till.account)])
    assert ending(await shop.run(pay(shop.till, shop.friend))) == "payer_not_active"


async def test_many_at_once_stay_within_the_accounts_own_limit(shop: Shop) -> None:
    shop.town.document(
        "tiers", "tiers", b'[[tier]]\nnumber=1\nname="T"\ncurrency="KES"\nutc_offset_minutes=180\nday=300'
    )
    (till,) = shop.town.parties([AccountKind.TILL], shillings=10_000, tier=1)
    staff = shop.town.parties([AccountKind.CUSTOMER] * 4)
    answers = await shop.submit_all([shop.submission(pay(till, one), credential=shop.key([till])) for one in staff])
    endings = [ending(await shop.later(one.operation)) for one in answers]
    assert endings == ["completed"] * 2 + ["payer_limit_exceeded"] * 2


async def test_a_deposit_split_between_key_and_phone_earns_one_commission(shop: Shop) -> None:
    deposit = {"kind": int(PaymentKind.CASH_IN), "payer": shop.agent.number, "payee": shop.friend.phone}
    commission_minor = shop.leader.quote(**deposit).commission_minor
    by_key = await shop.submit(pay(shop.agent, shop.friend, 50_000, purpose=pb.PURPOSE_DEPOSIT))
    await shop.leader.pay(900, **deposit)
    await shop.later(by_key.operation)
    assert shop.gained(shop.agent) + 100_000 == commission_minor > 0
