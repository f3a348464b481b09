"""One timer ends overdue ledger calls as asyncio.timeout() would."""

from __future__ import annotations

import asyncio

import pytest

from ussd_edge.ledger import Deadlines


async def test_an_overdue_call_is_cancelled_and_the_task_goes_on():
    deadlines, call = Deadlines(), asyncio.get_running_loop().create_future()
    with pytest.raises(TimeoutError):
        await deadlines.wait(call, 0)
    assert call.cancelled()
    assert asyncio.current_task().cancelling() == 0
    assert await deadlines.wait(asyncio.sleep(0.05, "answer"), deadlines.loop.time() + 3_600) == "answer"


async def test_a_cancellation_from_outside_is_not_taken_for_a_time_out():
    deadlines = Deadlines()
    task = asyncio.ensure_future(deadlines.wait(asyncio.Event().wait(), deadlines.loop.time() + 3_600))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
