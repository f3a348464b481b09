"""What a menu asks around a payment."""

from __future__ import annotations

from typing import Any
from unittest import mock

import pytest
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS, SAFEGUARDS
from node.service.limits import RECENT_WALK_MAX, SAVED_BILLERS_MAX, VOUCHERS_SHOWN_MAX
from node.service.payments import recent_payees
from node.service.payments.history import PaymentHistory
from node.storage.archive.catalog import ArchiveError
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import PIN, raw
from tests.service.street import Kind, Street
from tests.service.town import UGX, Party


async def profile(street: Street, phone: str) -> Any:
    return (await street.call("GetProfiles", phones=[pb.Phone(msisdn=phone, currency="KES")])).profiles[0]


async def habits(street: Street, as_of_ns: int = 0, only: Any = 0) -> Any:
    query = pb.HabitsQuery(msisdn=street.me.phone, currency="KES", as_of_ns=as_of_ns, only=only)
    return (await street.call("GetHabits", queries=[query])).habits[0]


async def pay_bill(street: Street, reference: str, **changes: Any) -> Any:
    changes |= {"kind": Kind.PAY_BILL, "payee": street.biller.number, "save_biller": True}
    return await street.pay(reference=reference, **changes)


def recycle(street: Street, party: Party) -> None:
    handle = raft_pb2.AccountHandle(key="msisdn", value=party.phone)
    street.town.node.command(remove_handle=raft_pb2.RemoveHandle(account_number=party.account, handle=handle))
    street.town.parties([AccountKind.CUSTOMER], phone=party.phone)


async def test_a_profile_says_who_dials(street: Street) -> None:
    street.town.set_flags(street.shop.account, AccountFlag.PIN_LOCKED)
    found = [await profile(street, one) for one in (street.me.phone, street.agent.phone, street.shop.phone, "x")]
    assert [(one.has_account, one.is_agent, one.is_business, one.pin_state) for one in found] == [
        (True, False, False, pb.PIN_STATE_CHOSEN), (True, True, False, pb.PIN_STATE_CHOSEN),
        (True, False, True, pb.PIN_STATE_LOCKED), (False, False, False, pb.PIN_STATE_UNSPECIFIED),
    ]  # fmt: skip


async def test_the_last_three_people_each_once_and_the_last_payment(street: Street) -> None:
    a, b, c, d = (one.phone for one in street.town.parties([AccountKind.CUSTOMER] * 4))
    (older,) = street.town.parties([AccountKind.TILL])
    await street.pay(kind=Kind.PAY_TILL, payee=older.number)
    for phone in (a, b, c, d, c):
        await street.pay(payee=phone)
    await street.pay(kind=Kind.PAY_TILL, payee=street.shop.number, amount_minor=7_000)
    await street.pay(street.friend, payee=street.me.phone)
    found = await habits(street)
    assert [one.payee for one in found.payees] == [c, d, b]
    assert (found.last.kind, found.last.payee, found.last.amount_minor) == (Kind.PAY_TILL, street.shop.number, 7_000)
    assert [one.payee for one in found.tills] == [street.shop.number, older.number]
    await pay_bill(street, "A1")
    found = await habits(street)
    for kind, name in ((Kind.SEND_MONEY, "payees"), (Kind.PAY_TILL, "tills"), (Kind.PAY_BILL, "billers")):
        assert await habits(street, only=kind) == pb.Habits(**{name: getattr(found, name)}) != pb.Habits()


async def test_a_list_that_is_read_again_follows_new_payments_and_reversals(street: Street) -> None:
    async def listed() -> list[str]:
        return [one.payee for one in (await habits(street, only=Kind.SEND_MONEY)).payees]

    first = await street.pay()
    assert await listed() == await listed() == [street.friend.phone]
    await street.pay(payee=street.shop.phone)
    assert await listed() == [street.shop.phone, street.friend.phone]
    await street.reverse(street.me, first.receipt)
    assert await listed() == [street.shop.phone]


async def test_wrong_numbers_are_not_offered_but_a_sessions_lists_stay(street: Street) -> None:
    await pay_bill(street, "A1")
    await street.pay()
    asked_back = await street.pay()
    street.new_leader(tariffs=tariffs_with_stop(15))
    stopped = await street.pay(payee=street.shop.phone)
    began_ns, before = (await profile(street, street.me.phone)).as_of_ns, await habits(street)
    assert (len(before.payees), len(before.billers)) == (2, 1)
    await street.call("StopPayment", payer_msisdn=street.me.phone, currency="KES", receipt=stopped.receipt)
    await street.reverse(street.me, asked_back.receipt)
    await pay_bill(street, "B2")
    for _ in range(2):
        forget: dict[str, Any] = {"msisdn": street.me.phone, "currency": "KES", "paybill": street.biller.number}
        assert (await street.call("ForgetBiller", reference="a 1", **forget)).status_name == "ok"
    now = await habits(street)
    assert (list(now.payees), [one.reference for one in now.billers]) == ([], ["B2"])
    assert await habits(street, began_ns) == before


async def test_a_recycled_number_is_not_offered_and_shows_nothing(street: Street) -> None:
    await pay_bill(street, "A1")
    await street.pay()
    recycle(street, street.friend)
    found = await habits(street)
    assert (list(found.payees), found.last.reference) == ([], "A1")
    recycle(street, street.me)
    assert await habits(street) == pb.Habits()


async def test_billers_outlast_the_look_back_and_only_paid_ones_are_saved(street: Street) -> None:
    for number in range(SAVED_BILLERS_MAX + 1):
        await pay_bill(street, f"A{number}")
    await pay_bill(street, "a 3")
    await pay_bill(street, "B", pin="0000")
    await street.pay(amount_minor=100)  # free, so one transfer
    street.town.fund([(street.me.account, 1)] * (RECENT_WALK_MAX - 1))
    assert (await habits(street)).payees
    street.town.fund([(street.me.account, 1)])
    found = await habits(street)
    assert not found.payees
    assert [one.reference for one in found.billers] == [f"A{number}" for number in range(SAVED_BILLERS_MAX, 0, -1)]


async def saved(street: Street) -> str:
    return "".join(one.reference for one in (await habits(street)).billers)


@pytest.mark.parametrize("paid", ["A", "ABCDEFG", "ABCDEFGH", "ABCDEFGHI"])
async def test_a_payment_that_the_ledger_refuses_saves_and_displaces_no_biller(street: Street, paid: str) -> None:
    for reference in paid:
        await pay_bill(street, reference)
    (other,) = street.town.parties([AccountKind.PAYBILL])
    street.town.node.before_next_entry(lambda: street.town.set_flags(other.account, AccountFlag.FROZEN))
    refused = await street.pay(kind=Kind.PAY_BILL, payee=other.number, reference="X", save_biller=True)
    assert refused.transfer_status_name == "credit_account_frozen"
    assert await saved(street) == paid[::-1][:SAVED_BILLERS_MAX]
    await pay_bill(street, "Z")
    assert await saved(street) == f"{paid}Z"[::-1][:SAVED_BILLERS_MAX]


async def test_a_displaced_biller_returns_only_by_a_new_payment(street: Street) -> None:
    for reference in "ABCDEFGHI":
        await pay_bill(street, reference)
    await pay_bill(street, "A", amount_minor=7_000)
    assert await saved(street) == "AIHGFEDC"
    await street.call(
        "ForgetBiller", msisdn=street.me.phone, currency="KES", paybill=street.biller.number, reference="E"
    )
    assert await saved(street) == "AIHGFDC"


async def test_a_new_biller_is_paid_although_the_archive_lacks_an_earlier_one(street: Street) -> None:
    first, named = b"A" * 16, PaymentHistory.named
    await pay_bill(street, "A", payment_id=first)

    def without_first(history: PaymentHistory, payment_id: bytes) -> Any:
        if payment_id == first:
            raise ArchiveError("a file is missing")
        return named(history, payment_id)

    with mock.patch.object(PaymentHistory, "named", without_first):
        assert (await pay_bill(street, "B")).status_name == "ok"
    assert await saved(street) == "BA"


@pytest.mark.parametrize(("rules", "stored"), [(SAFEGUARDS, SAVED_BILLERS_MAX), (ATOMIC_GROUPS, SAVED_BILLERS_MAX + 1)])
async def test_an_older_node_finds_no_displaced_biller(street: Street, rules: int, stored: int) -> None:
    street.town.node.put_rules(rules)
    for reference in "ABCDEFGHIJ":
        await pay_bill(street, reference)
    assert len(recent_payees._SAVED.read(street.town.node.store, street.me.account).billers) == stored


async def test_what_a_typed_number_is(street: Street) -> None:
    (far,), agent, known = street.town.parties([AccountKind.CUSTOMER], UGX), street.agent, pb.NumberIdentity
    right = {
        "0799 000 000": known(msisdn="254799000000"),
        agent.phone: known(msisdn=agent.phone, has_account=True, agent=agent.number),
        street.shop.number: known(till=street.shop.number),
        street.biller.number: known(paybill=street.biller.number),
        f"+{far.phone}": known(msisdn=far.phone, has_account=True, is_abroad=True, payee_currency="UGX"),
        "+919876543210": known(msisdn="919876543210", is_abroad=True),
        "9" * 5_000: known(),
    }
    found = await street.call("IdentifyNumbers", numbers=[pb.TypedNumber(number=one, currency="KES") for one in right])
    assert list(found.identities) == list(right.values())


async def test_no_voucher_for_another_countrys_number(street: Street) -> None:
    voucher: dict[str, Any] = {"kind": Kind.SEND_TO_UNREGISTERED, "payee": "+256772000001"}
    assert street.quote(**voucher).status_name == (await street.pay(**voucher)).status_name == "payee_is_abroad"
    assert street.gained_minor(street.me) == 0


async def test_secrets_of_waiting_vouchers_are_told_again_to_the_right_pin(street: Street) -> None:
    async def secrets(pin: str) -> list[str]:
        fields: dict[str, Any] = {"msisdn": street.me.phone, "currency": "KES", "pin": pin, "with_vouchers": True}
        return [one.secret for one in (await street.call("CheckBalance", request_id=raw(1), **fields)).vouchers]

    count = VOUCHERS_SHOWN_MAX + 2
    sent = [await street.pay(kind=Kind.SEND_TO_UNREGISTERED, payee="0799000000") for _ in range(count)]
    await street.reverse(street.me, sent[-1].receipt)
    assert await secrets(PIN) == [one.voucher_secret for one in reversed(sent[1:-1])]
    assert await secrets("0000") == []


async def test_funds_and_cost_are_told_to_the_right_pin_alone(street: Street) -> None:
    for pin, has_minor in ((PIN, 10_000_000), ("0000", 0), (PIN, 10_000_000)):
        told = await street.pay(pin=pin, payment_id=raw(1), amount_minor=9_999_900)
        assert (told.status_name, told.payer_has_minor, told.fee_minor) == ("insufficient_funds", has_minor, 10_800)
    assert not (await street.call("LookupPayment", payment_id=raw(1))).outcome.HasField("payer_has_minor")
