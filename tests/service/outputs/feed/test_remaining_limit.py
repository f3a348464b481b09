"""What an event says that its payer can still send today."""

from __future__ import annotations

from node.ledger import tiers
from node.ledger.columns import AccountKind
from node.service.limits import FEED_WALK_MAX
from tests.service.street import Street

TIER = b'[[tier]]\nnumber = 1\nname = "one"\ncurrency = "KES"\nutc_offset_minutes = 180\nday = 2000\n'


async def test_it_is_that_of_the_event_or_is_left_out(street: Street) -> None:
    def told(position: int) -> int | None:
        event = street.events(position)[0].payment
        return event.payer_can_send_today_minor if event.HasField("payer_can_send_today_minor") else None

    street.town.document(tiers.KIND, tiers.KEY, TIER)
    (payer,) = street.town.parties([AccountKind.CUSTOMER], shillings=9_000, tier=1)
    first, second = [(await street.pay(payer, amount_minor=minor)).position for minor in (50_000, 150_000)]
    street.town.fund([(payer.account, 1)] * (FEED_WALK_MAX - 3))
    assert [told(first), told(second), told((await street.pay()).position)] == [150_000, 0, None]
    street.town.fund([(payer.account, 1)])
    assert [told(first), told(second)] == [None, 0]
    street.wait(86_400)
    yesterday = (await street.pay(payer)).position
    street.wait(86_400)
    today = (await street.pay(payer)).position
    assert [told(yesterday), told(today)] == [None, 150_000]
