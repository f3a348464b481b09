"""What the feed tells the console: the kind of payment beside a transfer, and the copy of a text."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE

from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, PaymentKind
from tests.service.staff.desk import CARE, Desk


def kinds_from(desk: Desk, position: int, offset: int = 0) -> list[int]:
    page = desk.feed.read(position, offset, desk.store.applied_position, payments=False, transfers=True)
    return [one.payment_kind for one in page.events]


async def test_each_leg_names_its_payment_s_kind_from_any_offset_and_float_none(desk: Desk) -> None:
    desk.allow("float = 1")
    position = (await desk.pay()).position
    await desk.move(1)
    assert kinds_from(desk, position) == [PaymentKind.SEND_MONEY] * 3 + [0]
    assert kinds_from(desk, position, 3) == [PaymentKind.SEND_MONEY, 0]


async def test_the_end_of_a_reservation_names_the_kind_that_reserved(desk: Desk) -> None:
    reversal = await desk.propose((await desk.pay()).receipt)
    await desk.decide(reversal.receipt, verdict=VERDICT_REFUSE)
    assert kinds_from(desk, reversal.position) == [PaymentKind.REVERSAL] * 2
    desk.town.check.decision = FraudDecision.HOLD
    held = await desk.pay()
    assert await desk.town.end(desk.leader, int.from_bytes(await desk.id_of(held.receipt), "big"), TransferFlag.POST)
    assert kinds_from(desk, desk.store.applied_position) == [PaymentKind.SEND_MONEY] * 3


async def test_a_copy_holds_the_event_as_it_was_also_of_a_reservation_s_end(desk: Desk) -> None:
    await desk.decide((await desk.propose((await desk.pay()).receipt)).receipt)
    told = desk.events(1)[-3:]
    assert told[-1].payment.state == feed_pb2.PAYMENT_STATE_RELEASED
    await desk.pay()
    position = desk.store.applied_position + 1
    for one in told:
        await desk.call(
            "TextAgain", CARE, request_id=desk.new_id(), position=one.position, offset=one.offset, party="payer"
        )
    assert [one.copy.original for one in desk.events(position)] == told
    assert not desk.feed.read(position, 0, desk.store.applied_position, payments=True, transfers=True).events
