"""Batches at the console: their submitter approves them only within the day's allowance."""

from __future__ import annotations

import asyncio

from kibubu.bulk.v1 import bulk_pb2

from tests.service.staff.desk import DAY_S, OPERATIONS, SECOND, Desk

NOT_ALONE = "checker_is_maker"


async def decide(desk: Desk, batch_id: str, amount_minor: int, who: str = OPERATIONS, *, approve: bool = True) -> str:
    """Of a batch that amina submits, with two rows of this amount."""
    rows = [
        {"row": row, "payee": one.phone, "amount_minor": amount_minor} for row, one in ((1, desk.me), (2, desk.friend))
    ]
    payer = f"paybill:{desk.biller.number}"
    batch = (
        await desk.call("SubmitBatch", OPERATIONS, batch_id=batch_id, payer=payer, currency="KES", rows=rows)
    ).batch
    status = (await desk.call("DecideBatch", who, batch_id=batch_id, digest=batch.digest, approve=approve)).status
    return bulk_pb2.BulkStatus.Name(status).removeprefix("BULK_STATUS_").lower()


async def test_the_submitter_approves_up_to_the_allowance(desk: Desk) -> None:
    assert await decide(desk, "a", 30_000) == NOT_ALONE
    desk.allow("bulk = 1000")
    assert (
        await decide(desk, "a", 30_000, "operator/amina") == await decide(desk, "a", 30_000, approve=False) == NOT_ALONE
    )
    batches = (("a", 30_000), ("a", 30_000), ("b", 20_001), ("c", 20_000), ("d", 10_000))
    assert [await decide(desk, *one) for one in batches] == ["ok", "ok", NOT_ALONE, "ok", NOT_ALONE]
    for batch_id in "abcda":
        await desk.call("PayRows", OPERATIONS, batch_id=batch_id, first_row=1, count=2)
    assert desk.gained_minor(desk.me) == 50_000


async def test_what_is_decided_uses_no_allowance(desk: Desk) -> None:
    desk.allow("bulk = 1000")
    assert await decide(desk, "a", 50_000) == await decide(desk, "b", 50_000, SECOND, approve=False) == "ok"
    desk.wait(2 * DAY_S)
    assert [await decide(desk, one, 50_000) for one in "abc"] == ["ok", NOT_ALONE, "ok"]


async def test_an_approval_that_waited_behind_a_rejection_uses_no_allowance(desk: Desk) -> None:
    assert await decide(desk, "a", 50_000) == NOT_ALONE
    desk.allow("bulk = 1000")
    digest = (await desk.call("GetBatch", SECOND, batch_id="a")).batch.digest
    rejection, approval = await asyncio.gather(
        desk.call("DecideBatch", SECOND, batch_id="a", digest=digest, approve=False),
        desk.call("DecideBatch", OPERATIONS, batch_id="a", digest=digest, approve=True),
    )
    assert rejection.batch.state == approval.batch.state == bulk_pb2.BATCH_STATE_REJECTED
    assert await decide(desk, "b", 50_000) == "ok"
