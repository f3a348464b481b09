"""Reversals at the console: one person releases them only within the day's allowance, whoever asked."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE, VERDICT_RELEASE

from tests.service.staff.desk import CARE, DAY_S, SECOND, WAITS, Desk
from tests.service.street import AbortedError


async def proposed(desk: Desk, amount_minor: int = 50_000, **fields: Any) -> bytes:
    """Of a new payment of 500 shillings; `Street.propose` is amina's."""
    return await desk.id_of(
        (await desk.propose((await desk.pay()).receipt, amount_minor=amount_minor, **fields)).receipt
    )


async def asked_by_payer(desk: Desk) -> bytes:
    return await desk.id_of((await desk.reverse(desk.me, (await desk.pay()).receipt)).receipt)


async def decide(desk: Desk, payment_id: bytes, who: str = CARE, verdict: int = VERDICT_RELEASE) -> str:
    try:
        return (await desk.call("DecideReversal", who, payment_id=payment_id, verdict=verdict)).status_name
    except AbortedError as error:
        return str(error).removeprefix("approver: must not be who ")


NOT_ALONE = "proposed the reversal"


async def test_the_proposer_releases_up_to_the_allowance(desk: Desk) -> None:
    first, second, third = [await proposed(desk, minor) for minor in (30_000, 20_000, 1)]
    assert await decide(desk, third) == NOT_ALONE
    desk.allow("reversal = 500")
    assert await decide(desk, first, verdict=VERDICT_REFUSE) == await decide(desk, first, "operator/amina") == NOT_ALONE
    assert [await decide(desk, one) for one in (first, first, second, third)] == ["ok", "ok", "ok", NOT_ALONE]
    assert await decide(desk, first, "operator/amina") == NOT_ALONE
    assert await decide(desk, third, SECOND) == "ok"
    assert desk.gained_minor(desk.friend) == 150_000 - 50_001


async def test_the_fee_that_goes_back_counts(desk: Desk) -> None:
    reversal = await proposed(desk, return_fee=True)
    for allowed, expected in (("506.99", NOT_ALONE), ("507", "ok")):
        desk.allow(f'reversal = "{allowed}"')
        assert await decide(desk, reversal) == expected


async def test_what_is_decided_uses_no_allowance(desk: Desk) -> None:
    desk.allow("reversal = 500")
    released, refused = await proposed(desk), await proposed(desk)
    assert (await decide(desk, released), await decide(desk, refused, SECOND, VERDICT_REFUSE)) == ("ok", "ok")
    desk.wait(2 * DAY_S)
    assert [await decide(desk, one) for one in (released, refused, await proposed(desk))] == ["ok", NOT_ALONE, "ok"]


async def test_the_payer_is_no_second_person(desk: Desk) -> None:
    """It may be the approver's own phone."""
    desk.allow("reversal = 500")
    first, second, third, fourth = [await asked_by_payer(desk) for _ in range(4)]
    assert [await decide(desk, one) for one in (first, second, second)] == ["ok", WAITS, WAITS]
    assert await decide(desk, second, "finance/AMINA") == WAITS
    assert desk.town.balance(desk.friend.account) == 10_150_000
    assert [await decide(desk, second, SECOND) for _ in range(2)] == ["ok", "ok"]
    assert await decide(desk, third, verdict=VERDICT_REFUSE) == await decide(desk, fourth, "operator/wafula") == "ok"
    assert desk.gained_minor(desk.friend) == 50_000


async def test_two_who_approve_the_payer_s_at_once_are_two(desk: Desk) -> None:
    reversal = await asked_by_payer(desk)
    assert await asyncio.gather(decide(desk, reversal), decide(desk, reversal, SECOND)) == [WAITS, "ok"]
    assert desk.town.balance(desk.friend.account) == 10_000_000


async def test_one_reversal_is_listed_by_its_id_while_it_waits(desk: Desk) -> None:
    async def listed(payment_id: bytes) -> tuple[list[bytes], int]:
        answer = await desk.call("ListReversals", CARE, payment_id=payment_id, page_size=1)
        return [one.payment_id for one in answer.reversals], answer.waiting_total

    first, second = await proposed(desk), await proposed(desk)
    assert [await listed(one) for one in (b"", second, desk.new_id())] == [([first], 2), ([second], 2), ([], 2)]
    await decide(desk, second, SECOND)
    assert await listed(second) == ([], 1)
    with pytest.raises(AbortedError, match=r"^payment_id: "):
        await listed(b"short")
