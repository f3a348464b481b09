"""Locking the account of a stolen phone, on the real ledger."""

from __future__ import annotations

import httpx
import pytest
from kibubu.feed.v1 import feed_pb2

from node.outputs.feed.events import FeedReader
from tests.service.one_node import PIN
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking, Shown

WANJIKU, OTIENO, ACHIENG = "254712000001", "254712000002", "254712000003"
STRANGER, BORROWED = "254799000001", "254799000002"
LOCK = "14"
LOCKED = Shown("The account is blocked. Nothing can be paid from it. Call us: 234.", ends=True)
NOT_LOCKED = "The account is NOT blocked. Get help now. Call us: 234."


async def dialled(edge: httpx.AsyncClient, session: str, *inputs: str) -> Shown:
    """Sends all inputs in one request, even if the first screen has ended the session."""
    phone = AfricasTalking(session=session)
    shown = await phone.dial(edge)
    return await phone.type(edge, "*".join(inputs)) if inputs else shown


def notified(streets: Streets, change: int) -> list[str]:
    """Returns the phone of each notice of this change in the feed."""
    store = streets.town.node.store
    page = FeedReader(store, streets.town.leader.view).read(
        1, 0, store.applied_position, payments=False, transfers=False, notices=True
    )
    return [one.customer.msisdn for one in page.events if one.customer.change == change]


async def test_wrong_pins_of_strangers_do_not_stop_the_owner_from_locking(streets: Streets) -> None:
    async with streets.edge() as edge:
        for number in range(3, 8):
            stranger = AfricasTalking(session=f"s{number}", msisdn=f"25479900000{number}")
            assert (await stranger.journey(edge, LOCK, WANJIKU, "1357", "1358", "1359")).text == NOT_LOCKED
        locked = await AfricasTalking(session="a", msisdn=BORROWED).journey(edge, LOCK, WANJIKU, PIN)
        again = await AfricasTalking(session="b", msisdn=BORROWED).journey(edge, LOCK, WANJIKU, PIN)
    assert locked.text.startswith("The account is blocked. ")
    assert again.text.startswith("The account is already blocked. ")
    assert notified(streets, feed_pb2.ACCOUNT_CHANGE_BLOCK_TRIED) == [WANJIKU]


async def test_one_phone_has_three_tries_a_day_for_all_accounts(streets: Streets) -> None:
    async with streets.edge() as edge:
        for owner in (WANJIKU, OTIENO, ACHIENG):
            await AfricasTalking(session=owner, msisdn=STRANGER).journey(edge, LOCK, owner, "1357")
        refused = await AfricasTalking(session="a", msisdn=STRANGER).journey(edge, LOCK, OTIENO, PIN)
        streets.pass_s(24 * 3_600)
        next_day = await AfricasTalking(session="b", msisdn=STRANGER).journey(edge, LOCK, OTIENO, PIN)
    assert refused.text == NOT_LOCKED
    assert next_day.text.startswith("The account is blocked. ")
    assert notified(streets, feed_pb2.ACCOUNT_CHANGE_BLOCK_TRIED) == [WANJIKU, OTIENO, ACHIENG]


async def test_the_third_wrong_pin_sends_one_sms(streets: Streets) -> None:
    async with streets.edge() as edge:
        phone = AfricasTalking()
        await phone.journey(edge, "1", OTIENO, "50", "1357", "1358")
        assert notified(streets, feed_pb2.ACCOUNT_CHANGE_PIN_LOCKED) == []
        await phone.type(edge, "1359")
        await AfricasTalking(session="b").journey(edge, LOCK, WANJIKU, "1357")
    assert notified(streets, feed_pb2.ACCOUNT_CHANGE_PIN_LOCKED) == [WANJIKU]


@pytest.mark.parametrize(
    "inputs",
    [
        (),
        ("1",),
        ("3",),
        ("13",),
        ("9", "2"),
        ("9", "3"),
        ("9", "10"),
        ("9", "11", "2"),
        ("1", OTIENO, "50"),
        ("2", "123456", "50"),
        ("5",),
    ],
    ids=" ".join,
)
async def test_a_locked_phone_shows_only_that_it_is_locked(streets: Streets, inputs: tuple[str, ...]) -> None:
    async with streets.edge() as edge:
        await AfricasTalking(session="a").journey(edge, "3", "888880", "ACC9", "50", PIN)
        await AfricasTalking(session="b").journey(edge, "1", OTIENO, "70", PIN)
        await AfricasTalking(session="c", msisdn=BORROWED).journey(edge, LOCK, WANJIKU, PIN)
        assert await dialled(edge, "d", *inputs) == LOCKED


@pytest.mark.parametrize("inputs", [("6", "2"), ("9", "10", "1", "1")], ids=["language", "saved bill"])
async def test_a_locked_phone_changes_nothing(streets: Streets, inputs: tuple[str, ...]) -> None:
    store = streets.town.node.store
    async with streets.edge() as edge, streets.edge() as other:
        await AfricasTalking(session="a").journey(edge, "3", "888880", "ACC9", "50", PIN)
        await AfricasTalking(session="c", msisdn=BORROWED).journey(other, LOCK, WANJIKU, PIN)
        position = store.applied_position
        assert (await dialled(edge, "d", *inputs)).ends
    assert store.applied_position == position


@pytest.mark.parametrize("inputs", [("1",), ("5",), ("9", "5"), ("2", "123456", "50")], ids=" ".join)
async def test_a_locked_pin_is_refused_before_it_is_asked_for(streets: Streets, inputs: tuple[str, ...]) -> None:
    async with streets.edge() as edge:
        await AfricasTalking(session="a").journey(edge, "1", OTIENO, "70", PIN)
        await AfricasTalking(session="b").journey(edge, "5", "1357", "1358", "1359")
        assert await dialled(edge, "c", *inputs) == Shown("Your PIN is locked. Call us: 234.", ends=True)
