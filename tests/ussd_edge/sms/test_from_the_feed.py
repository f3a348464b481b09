"""The texts of what a real ledger's feed tells: the other tests make their events by hand."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind
from tests.service.one_node import raw
from tests.service.products.customers.counter import DAY_S, OWN_PIN, PHONE, Counter
from tests.service.street import Street
from tests.ussd_edge.sms.events import WITH_NUMBERS, WORDS_OF
from ussd_edge.sms.formatting import MPESA, SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler


@pytest.fixture
async def street(tmp_path: Path) -> AsyncIterator[Street]:
    made = Street(tmp_path)
    yield made
    made.town.node.store.close()


def inbox(street: Street, phone: str, style: Style = WITH_NUMBERS) -> list[str]:
    return [
        sms.text
        for made in street.events(1)
        for sms in messages_of(made, SmsFormatters(WORDS_OF, style))
        if sms.msisdn == phone
    ]


def assert_says(texts: list[str], *news: str) -> None:
    for text, wanted in zip(texts, news, strict=True):
        assert wanted in text


async def test_no_it_is_mine_is_told_once_to_both_and_so_is_its_end(street: Street) -> None:
    asked = await street.reverse(street.me, (await street.pay()).receipt)
    for _ in range(2):
        await street.call("DisputeReversal", msisdn=street.friend.phone, currency="KES", receipt=asked.receipt)
    street.wait(3 * DAY_S + 1)
    sender, receiver = inbox(street, street.me.phone), inbox(street, street.friend.phone)
    assert_says(
        sender,
        "Ksh500.00 sent to",
        "Reversal request received",
        "disputes the reversal of Ksh500.00",
        "was not reversed",
    )
    assert_says(
        receiver,
        "received Ksh500.00",
        "was sent by mistake",
        "You disputed the reversal of Ksh500.00",
        "no longer on hold",
    )
    assert all("We will decide by 27/11." in text for text in sender[1:3] + receiver[1:3])


async def test_money_that_is_given_back_is_told_with_the_fee_that_comes_along(street: Street) -> None:
    street.town.document("reversal_fees", "KES", b'send_money = "always"')
    await street.reverse(street.friend, (await street.reverse(street.me, (await street.pay()).receipt)).receipt)
    sender = inbox(street, street.me.phone)
    assert_says(sender, "sent to", "Reversal request received", "Ksh507.00 was returned to you")
    assert_says(inbox(street, street.friend.phone), "received", "by mistake", "Ksh500.00 was returned to")
    assert sender[-1].endswith("balance is Ksh100,000.00.")


async def test_from_the_agent_s_counter_to_a_forgotten_pin(street: Street) -> None:
    counter = Counter(street.town)
    await counter.join()
    await counter.show_id()
    await counter.call("Cancel")
    assert_says(
        inbox(street, PHONE), "An agent registered you", "Welcome", "You requested a Kibubu PIN reset", "was cancelled"
    )


async def test_what_can_still_be_sent_today_falls_with_each_payment(street: Street) -> None:
    counter = Counter(street.town)
    street.town.fund([(await counter.join(), 200_000)])
    for number in (1, 2):
        await counter.leader.pay(number, pin=OWN_PIN, payer_msisdn=PHONE, payee=street.friend.phone)
    assert_says(inbox(street, PHONE, Style(grammar=MPESA))[2:], "the day is 499,500.00.", "the day is 499,000.00.")


async def test_a_shop_is_named_by_its_till_and_never_by_its_phone(street: Street) -> None:
    (shop,) = street.town.parties([AccountKind.TILL], shillings=1_000)
    by_shop = {"payer_msisdn": shop.phone, "amount_minor": 10_000}
    await street.leader.pay(1, kind=PaymentKind.PAY_TILL, payer_msisdn=street.me.phone, payee=shop.number)
    await street.leader.pay(2, kind=PaymentKind.REFUND, payee="", original_payment_id=raw(1), **by_shop)
    await street.leader.pay(3, kind=PaymentKind.MERCHANT_PAYOUT, payee=street.me.phone, **by_shop)
    await street.leader.pay(
        4, kind=PaymentKind.REVERSAL, payer_msisdn=street.me.phone, payee="", amount_minor=0, original_payment_id=raw(3)
    )
    name = f"Till {shop.account} {shop.number} on "
    assert_says(inbox(street, street.me.phone)[1:], f"to you by {name}", f"from {name}", f"returned to {name}")
