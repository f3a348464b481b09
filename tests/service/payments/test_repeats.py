"""The same payment twice."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2 as pb

from node.ledger.statuses import FraudDecision
from node.service.limits import REPEAT_WINDOW_S
from node.service.payments import repeat_index, repeats
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import PIN, raw
from tests.service.street import Kind, Street

REPEATED = "same_payment_was_just_made"


async def together(street: Street, *payments: pb.Payment) -> list[str]:
    made = await street.call("MakePayments", payments=[pb.MakePaymentRequest(payment=one, pin=PIN) for one in payments])
    return [item.outcome.status_name for item in made.items]


async def test_a_quote_tells_of_it_in_any_form_of_the_number_for_five_minutes(street: Street) -> None:
    first = await street.pay(payment_id=raw(1))
    quote = street.quote(payee="0" + street.friend.phone[3:])
    assert quote.earlier == pb.EarlierPayment(receipt=first.receipt, pay_time_ns=first.timestamp_ns)
    assert (quote.status_name, quote.payee_number) == ("ok", street.friend.phone)
    for other in (
        street.quote(amount_minor=50_001), street.quote(payee=street.shop.phone), street.quote(street.shop),
        street.quote(payment_id=raw(1)), street.quote(as_of_ns=first.timestamp_ns - 1),
    ):  # fmt: skip
        assert not other.HasField("earlier")
    street.wait(REPEAT_WINDOW_S)
    assert street.quote().HasField("earlier")
    street.wait(0.001)
    assert not street.quote().HasField("earlier")


async def test_bills_differ_by_account_and_airtime_by_number(street: Street) -> None:
    bill: dict[str, Any] = {"kind": Kind.PAY_BILL, "payee": street.biller.number}
    first = await street.pay(reference="AB 12", **bill)
    assert (await street.pay(reference="AB 13", refuse_repeat=True, **bill)).status_name == "ok"
    assert street.quote(reference="ab12", **bill).earlier.receipt == first.receipt
    await street.pay(kind=Kind.BUY_AIRTIME)
    assert street.quote(kind=Kind.BUY_AIRTIME).HasField("earlier")
    assert not street.quote(kind=Kind.BUY_AIRTIME, payee=street.me.phone).HasField("earlier")


async def test_what_waits_counts_and_what_was_refused_stopped_or_returned_does_not(street: Street) -> None:
    await street.reverse(street.friend, (await street.pay()).receipt)
    await street.pay(pin="0000")
    street.new_leader(tariffs=tariffs_with_stop(15))
    stoppable = await street.pay(refuse_repeat=True)
    assert street.quote().earlier.waits
    await street.call("StopPayment", payer_msisdn=street.me.phone, currency="KES", receipt=stoppable.receipt)
    street.town.check.decision = FraudDecision.HOLD
    assert (await street.pay(refuse_repeat=True)).status_name == "held_for_review"
    assert (await street.pay(refuse_repeat=True)).status_name == REPEATED


async def test_of_two_sessions_at_once_one_pays_also_where_both_said_again(street: Street) -> None:
    for _ in range(2):
        began_ns = street.town.node.store.last_timestamp_ns
        both = [street.payment(refuse_repeat=True, again=True, as_of_ns=began_ns) for _ in range(2)]
        assert await together(street, *both) == ["ok", REPEATED]
    assert street.gained_minor(street.friend) == 100_000


async def test_the_refusal_holds_for_ever_and_is_recorded_as_older_nodes_can_read_it(street: Street) -> None:
    first = await street.pay(amount_minor=9_000_000)  # the money would not do for another
    for _ in range(2):
        second = await street.pay(payment_id=raw(2), amount_minor=9_000_000, refuse_repeat=True)
        assert (second.status_name, second.earlier.receipt) == (REPEATED, first.receipt)
        street.wait(2 * 86_400)
    stored = street.leader.view.history.payment(2)
    assert stored is not None
    assert int(stored.record["status"]) == 2


async def test_a_business_sets_its_rule_with_its_pin(street: Street) -> None:
    async def rule(window_s: int, pin: str) -> str:
        fields: dict[str, Any] = {"business": street.shop.number, "currency": "KES", "window_s": window_s, "pin": pin}
        return str((await street.call("SetRepeatRule", request_id=street.new_id(), **fields)).status_name)

    def payout(**changes: Any) -> pb.Payment:
        return street.payment(street.shop, kind=Kind.MERCHANT_PAYOUT, **changes)

    assert [await rule(600, ""), await rule(600, "0000")] == ["pin_malformed", "pin_wrong"]
    assert await together(street, payout(), payout()) == ["ok", "ok"]
    assert await rule(600, PIN) == "ok"
    street.wait(601)
    assert await together(street, payout(), payout(reference="x"), payout(again=True)) == ["ok", REPEATED, "ok"]
    street.wait(599)
    street.new_leader()
    assert await together(street, payout()) == [REPEATED]
    assert await rule(0, PIN) == "ok"
    assert await together(street, payout()) == ["ok"]


async def test_a_part_is_not_refunded_twice(street: Street) -> None:
    sale = await street.pay(kind=Kind.PAY_TILL, payee=street.shop.number)
    refund: dict[str, Any] = {"kind": Kind.REFUND, "original_receipt": sale.receipt, "amount_minor": 1_000}
    both = [street.payment(street.shop, refuse_repeat=True, **refund) for _ in range(2)]
    assert await together(street, *both) == ["ok", REPEATED]


@pytest.mark.parametrize("constant", ["SLOT_BITS", "CATCH_UP_ENTRIES_MAX"])
async def test_an_index_that_is_full_or_behind_misses_nothing(
    street: Street, monkeypatch: pytest.MonkeyPatch, constant: str
) -> None:
    monkeypatch.setattr(repeat_index, constant, 1)
    payments = [(payer, minor) for minor in (100, 200, 300) for payer in (street.me, street.shop)]
    made = [(await street.pay(payer, amount_minor=minor, refuse_repeat=True)).receipt for payer, minor in payments]
    assert all(made)
    assert [street.quote(payer, amount_minor=minor).earlier.receipt for payer, minor in payments] == made


async def test_the_look_back_begins_where_the_index_points_and_has_an_end(
    street: Street, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(repeats, "REPEAT_WALK_MAX", 2)
    for number in (street.me.phone, street.friend.phone, street.shop.phone):
        await street.pay(kind=Kind.BUY_AIRTIME, payee=number)
    for minor in (1_000, 2_000):
        await street.pay(kind=Kind.BUY_AIRTIME, amount_minor=minor)
    assert street.quote(kind=Kind.BUY_AIRTIME).HasField("earlier")
    assert not street.quote(kind=Kind.BUY_AIRTIME, payee=street.me.phone).HasField("earlier")
