"""Only what two persons agreed on is paid, and nobody is paid twice for a day."""

from __future__ import annotations

import asyncio
from typing import Any

import numpy as np
import pytest

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.records import BATCH_TRANSFERS_MAX
from node.products.treasury import terms
from node.service.limits import INTEREST_ATTEMPTS_MAX
from tests.service.staff.desk import DAY_S, FINANCE, Desk
from tests.service.street import AbortedError
from tests.service.town import UGX

KEY = "KES/2026-07-01"
Page = list[tuple[int, int]]


def packed(page: Page) -> bytes:
    return np.array(page, terms.SHARE).tobytes()


def body_of(*pages: Page, last_day: str = "2026-07-31") -> str:
    sums = [[terms.digest_of(packed(page)), sum(minor for _, minor in page)] for page in pages]
    earned_minor, holders = sum(minor for _, minor in sums), sum(map(len, pages))
    return f"last_day = {last_day}\nearned_minor = {earned_minor}\nholders_percent = 100\n{holders=}\npages = {sums}"


async def agree(desk: Desk, *pages: Page, key: str = KEY, **terms: str) -> None:
    await desk.second((await desk.put("interest", key, body_of(*pages, **terms))).proposal_id)


async def pay(desk: Desk, page: Page, key: str = KEY) -> tuple[int, dict[int, str]]:
    answer: Any = await desk.call("PayInterest", FINANCE, key=key, shares=packed(page))
    return answer.paid_minor, dict(answer.refused)


async def test_it_is_paid_once_two_have_agreed_and_once_only(desk: Desk) -> None:
    page = [(desk.me.account, 70), (desk.shop.account, 20)]
    proposal_id = (await desk.put("interest", KEY, body_of(page))).proposal_id
    with pytest.raises(AbortedError, match="no approved interest"):
        await pay(desk, page)
    await desk.second(proposal_id)
    assert await asyncio.gather(pay(desk, page), pay(desk, page)) == [(90, {})] * 2
    desk.wait(2 * DAY_S)
    assert await pay(desk, page) == (90, {})
    assert (desk.gained_minor(desk.me), desk.gained_minor(desk.shop)) == (70, 20)


@pytest.mark.parametrize("above", [0, 1])
async def test_a_frozen_holder_is_tried_again_so_many_times(
    desk: Desk, above: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert INTEREST_ATTEMPTS_MAX >= 4
    monkeypatch.setattr("node.servicers.staff.INTEREST_ATTEMPTS_MAX", 4)  # each call goes through all before it
    page, refused = (
        [(desk.me.account, 70), (desk.friend.account, 20)],
        (70, {desk.friend.account: "credit_account_frozen"}),
    )
    await agree(desk, page)
    desk.town.set_flags(desk.friend.account, AccountFlag.FROZEN)
    for _ in range(3 + above):
        assert await pay(desk, page) == refused
    desk.town.set_flags(desk.friend.account)
    assert await asyncio.gather(pay(desk, page), pay(desk, page)) == [refused if above else (90, {})] * 2
    assert (desk.gained_minor(desk.me), desk.gained_minor(desk.friend)) == (70, 0 if above else 20)


async def test_a_holder_on_two_pages_or_in_two_versions_is_paid_once(desk: Desk) -> None:
    me, taken = desk.me.account, (0, {desk.me.account: "id_used_for_another_transfer"})
    await agree(desk, [(me, 70)], [(me, 20)])
    assert [await pay(desk, [(me, minor)]) for minor in (70, 20, 20)] == [(70, {}), taken, taken]
    desk.town.document("interest", KEY, body_of([(me, 71)]).encode())  # as two operators at once could
    assert [await pay(desk, [(me, 71)]) for _ in range(2)] == [taken] * 2
    assert desk.gained_minor(desk.me) == 70


async def test_no_page_is_paid_that_was_not_agreed_on_or_is_not_of_holders(desk: Desk) -> None:
    me, friend = desk.me.account, desk.friend.account
    odd = [
        [(desk.town.system("fees"), 5)], [(0, 5)], [(2**64 - 1, 5)], [(friend, 5), (me, 5)], [(me, 5), (me, 5)],
        [(me, 9), (friend, -4)], [(me, 1)] * (BATCH_TRANSFERS_MAX + 1),
    ]  # fmt: skip
    await agree(desk, [(me, 70), (friend, 20)], *odd)
    position = desk.store.applied_position
    for page in ([], [(me, 90)], [(me, 20), (friend, 70)], [(me, 70)], *odd):
        with pytest.raises(AbortedError, match=r"^shares: "):
            await pay(desk, page)
    with pytest.raises(AbortedError, match="whole records"):
        await desk.call("PayInterest", FINANCE, key=KEY, shares=bytes(17))
    assert desk.store.applied_position == position


async def test_each_currency_has_its_own_days_and_holders(desk: Desk) -> None:
    (abroad,) = desk.town.parties([AccountKind.CUSTOMER], UGX)
    page = [(desk.me.account, 70), (abroad.account, 20)]
    for key, paid_minor, other in ((KEY, 70, abroad), ("UGX/2026-07-01", 20, desk.me)):
        await agree(desk, page, key=key)
        paid = await pay(desk, page, key)
        assert (paid[0], list(paid[1])) == (paid_minor, [other.account])
    assert (desk.gained_minor(desk.me), desk.town.balance(abroad.account)) == (70, 20)


async def test_days_that_are_paid_for_or_not_over_cannot_be_proposed(desk: Desk) -> None:
    page = [(desk.me.account, 70)]
    await agree(desk, page)
    for first, last in (
        ("07-01", "07-31"),
        ("06-01", "07-01"),
        ("07-31", "08-31"),
        ("07-09", "07-09"),
        ("01-01", "09-30"),
    ):
        with pytest.raises(AbortedError, match=f"{KEY} already pays interest for some of these days"):
            await agree(desk, page, key=f"KES/2026-{first}", last_day=f"2026-{last}")
    with pytest.raises(AbortedError, match="last_day: must be in the past"):
        await agree(desk, page, key="KES/2026-08-01", last_day="2026-11-24")  # today
    for first, last in (("06-01", "06-30"), ("08-01", "11-23")):
        await agree(desk, page, key=f"KES/2026-{first}", last_day=f"2026-{last}")
        assert await pay(desk, page, f"KES/2026-{first}") == (70, {})


async def test_only_one_of_two_overlapping_periods_is_approved_or_paid(desk: Desk) -> None:
    page, late = [(desk.me.account, 70)], "KES/2026-07-31"
    bodies = {KEY: body_of(page), late: body_of(page, last_day="2026-08-31")}
    waiting = [(await desk.put("interest", key, body)).proposal_id for key, body in bodies.items()]
    await desk.second(waiting[0])
    with pytest.raises(AbortedError, match=f"^proposal_id: {KEY} already pays interest"):
        await desk.second(waiting[1])
    desk.town.document("interest", late, bodies[late].encode())  # as an earlier release approved it
    with pytest.raises(AbortedError, match=f"{KEY} already pays interest for some of these days"):
        await pay(desk, page, late)
    await agree(desk, page, key="KES/2026-08-01", last_day="2026-08-31")
    assert [await pay(desk, page, key) for key in (KEY, "KES/2026-08-01")] == [(70, {})] * 2


@pytest.mark.parametrize(
    ("key", "old", "new", "said"),
    [
        ("XXX/2026-07-01", "", "", "^key"), ("KES/20260701", "", "", "^key"), ("KES", "", "", "isoformat"),
        ("KES/2026-08-01", "", "", "^last_day"), (KEY, "= 100", "= 99", "^pages"), (KEY, "= 100", "= 101", "^body"),
        (KEY, "holders=", "others=", "^body"), ("GHS/2026-07-01", "= 100", "= 89", "^holders_percent"),
    ],
)  # fmt: skip
def test_a_document_that_does_not_add_up_is_refused(key: str, old: str, new: str, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        terms.check_document(key, body_of([(1, 700)]).replace(old, new).encode())


def test_ghana_s_nine_tenths_are_rounded_up() -> None:
    body = body_of([(1, 91)]).replace("= 100", "= 90").replace("= 91", "= 101")
    assert terms.check_document("GHS/2026-07-01", body.encode()) == "GHS/2026-07-01"
