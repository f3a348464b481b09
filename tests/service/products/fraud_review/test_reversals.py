"""Deciding a reversal: by which receipt, against the receiver's word, with or without the fee."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE, VERDICT_RELEASE

from node.ledger.columns import AccountFlag, AccountKind
from node.service.limits import RECENT_WALK_MAX
from node.service.settings.documents import KINDS
from tests.service.street import AbortedError, Street
from tests.service.town import Party

FEE_MINOR = 700


async def test_the_originals_receipt_names_the_one_reversal_that_waits(street: Street) -> None:
    sent = (await street.pay()).receipt
    with pytest.raises(AbortedError, match="must be the ID of a reversal"):
        await street.decide(sent)
    first, second = [(await street.propose(sent, amount_minor=minor)).receipt for minor in (10_000, 20_000)]
    with pytest.raises(AbortedError, match=f"name one of {first}, {second}"):
        await street.decide(sent)
    await street.decide(first, verdict=VERDICT_REFUSE)
    with pytest.raises(AbortedError, match="not be who proposed"):
        await street.decide(sent, "amina")
    assert [(await street.decide(sent)).duplicate for _ in range(2)] == [False, True]
    assert street.gained_minor(street.friend) == 30_000


@pytest.mark.parametrize("verdict", [VERDICT_RELEASE, VERDICT_REFUSE])
async def test_of_two_approvers_at_once_the_first_decides(street: Street, verdict: int) -> None:
    reversal = await street.id_of((await street.propose((await street.pay()).receipt)).receipt)
    first, second = await asyncio.gather(
        street.call("DecideReversal", "operator/baraka", payment_id=reversal, verdict=verdict),
        street.call("DecideReversal", "operator/chege", payment_id=reversal, verdict=VERDICT_RELEASE),
    )
    assert (first.status_name, second.status_name) == ("ok", "id_used_for_another_transfer")
    assert second.state == first.state
    kept_minor = 0 if verdict == VERDICT_RELEASE else 50_000
    assert (street.gained_minor(street.me), street.gained_minor(street.friend)) == (-FEE_MINOR - kept_minor, kept_minor)


async def test_after_the_money_is_spent_only_what_is_left_goes_back(street: Street) -> None:
    street.town.document("reversal_fees", "KES", b'send_money = "always"')
    (poor,) = street.town.parties([AccountKind.CUSTOMER])
    sent = (await street.pay(payee=poor.phone)).receipt
    await street.pay(poor, amount_minor=30_000)
    assert (await street.reverse(street.me, sent)).amount_minor == 19_300
    await street.decide(sent)
    assert (street.town.balance(poor.account), street.gained_minor(street.me)) == (0, -30_700 - FEE_MINOR)
    assert (await street.propose(sent)).status_name == "receiver_has_not_the_money"
    street.town.fund([(poor.account, 100_000)])
    assert (await street.propose(sent)).amount_minor == 30_700
    await street.decide(sent)
    assert (street.town.balance(poor.account), street.gained_minor(street.me)) == (69_300, 0)


@pytest.mark.parametrize(
    ("setting", "lost_minor"),
    [(b'pay_bill = "always"', FEE_MINOR), (b'send_money = "always"', 0), (b'send_money = "never"', FEE_MINOR)],
)
async def test_the_fee_goes_back_by_its_kind_whoever_reverses(street: Street, setting: bytes, lost_minor: int) -> None:
    street.town.document("reversal_fees", "KES", setting)
    given, asked, proposed = [(await street.pay()).receipt for _ in range(3)]
    await street.reverse(street.friend, (await street.reverse(street.me, asked)).receipt)
    street.town.set_flags(street.me.account, AccountFlag.FROZEN)
    await street.reverse(street.friend, given)
    await street.decide((await street.propose(proposed)).receipt)
    assert (street.gained_minor(street.me), street.gained_minor(street.friend)) == (-3 * lost_minor, 0)


async def test_a_fee_goes_back_once_and_never_means_never(street: Street) -> None:
    (poor,) = street.town.parties([AccountKind.CUSTOMER])
    sent = (await street.pay(payee=poor.phone)).receipt
    await street.pay(poor, amount_minor=30_000)
    street.town.document("reversal_fees", "KES", b'send_money = "never"')
    with pytest.raises(AbortedError, match="return_fee"):
        await street.propose(sent, return_fee=True)
    street.town.document("reversal_fees", "KES", b'send_money = "always"')
    await street.decide((await street.propose(sent, return_fee=True)).receipt)
    street.town.fund([(poor.account, 100_000)])
    await street.reverse(poor, sent)
    assert street.gained_minor(street.me) == 0


async def test_the_amount_goes_back_although_the_account_of_fees_is_empty(street: Street) -> None:
    street.town.document("reversal_fees", "KES", b'send_money = "always"')
    sent, fees = (await street.pay()).receipt, street.town.system("fees")
    street.town.fund([(fees, -street.town.available(fees))])
    await street.reverse(street.friend, sent)
    assert street.gained_minor(street.me) == -FEE_MINOR


@pytest.mark.parametrize(
    ("key", "body", "field"),
    [("KE", b"", "key"), ("KES", b"=", "body"), ("KES", b"cash_out=1", "cash_out"), ("KES", b"cash_in=[]", "cash_in")],
)
def test_a_bad_setting_names_its_field(key: str, body: bytes, field: str) -> None:
    with pytest.raises(ValueError, match=f"^'?{field}'?: must be"):
        KINDS["reversal_fees"](key, body)


async def test_no_it_is_mine_reaches_operator_and_feed_and_frees_nothing(street: Street) -> None:
    async def dispute(party: Party) -> Any:
        return await street.call("DisputeReversal", msisdn=party.phone, currency="KES", receipt=asked.receipt)

    asked = await street.reverse(street.me, (await street.pay()).receipt)
    street.town.fund([(street.friend.account, 1), (street.friend.account, -1)] * RECENT_WALK_MAX)  # a busy day
    assert [(await dispute(one)).status_name for one in (street.me, street.shop)] == ["original_not_found"] * 2
    for _ in range(2):
        told = (await dispute(street.friend)).reversal
        assert (told.is_disputed, told.other_number) == (True, street.me.phone)
    by_number = await street.call("DisputeReversal", msisdn=street.friend.phone, currency="KES", number=told.number)
    assert by_number.reversal == told
    held, disputed = street.events(asked.position)
    ends_ns = {one.expire_time_ns for one in (asked, told)}
    ends_ns |= {one.decide_by_time_ns for one in (held.payment, disputed.dispute)}
    assert ends_ns == {asked.timestamp_ns + 72 * 3_600 * 10**9}
    (listed,) = (await street.call("ListReversals", "operator/amina")).reversals
    assert (listed.dispute_time_ns, street.gained_minor(street.friend)) == (disputed.timestamp_ns, 0)
    await street.decide(asked.receipt)
    assert (await dispute(street.friend)).status_name == "original_is_not_reversible"
