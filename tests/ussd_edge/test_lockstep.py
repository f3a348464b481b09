"""Requests in lockstep finish each stage together, and otherwise behave like asyncio's tasks."""

import asyncio

import pytest

from tests.ussd_edge.lockstep import in_lockstep
from ussd_edge.lockstep import NEXT_STAGE, STAGES_IN_ITERATION_MAX


async def test_coroutines_finish_each_stage_together_even_if_one_fails():
    stages = []

    async def divide(by):
        for stage in "ab":
            stages.append(f"{stage}{by}")
            await NEXT_STAGE
        return await asyncio.sleep(0.001, 6 // by)

    first, failed, last = await in_lockstep(divide(1), divide(0), divide(2))
    assert (first, type(failed), last) == (6, ZeroDivisionError, 3)
    assert stages == ["a1", "a0", "a2", "b1", "b0", "b2"]


async def test_a_coroutine_with_endless_stages_lets_the_loop_run():
    async def poll():
        stages, called = 0, []
        asyncio.get_running_loop().call_soon(called.append, True)
        while not called:
            stages += 1
            await NEXT_STAGE
        return stages

    assert await in_lockstep(poll()) == [STAGES_IN_ITERATION_MAX]


@pytest.mark.parametrize("pause", [asyncio.Future, lambda: NEXT_STAGE], ids=["waiting", "between stages"])
async def test_a_time_out_interrupts_only_its_own_coroutine(pause):
    async def overdue():
        try:
            async with asyncio.timeout(0.001), asyncio.timeout(3_600):
                while True:
                    await pause()
        except TimeoutError:
            return await asyncio.sleep(0.001, asyncio.current_task().cancelling())

    assert await in_lockstep(overdue(), asyncio.sleep(0.02, "other")) == [0, "other"]


async def test_a_cancellation_just_after_the_awaited_result_is_not_lost():
    async def wait():
        future, loop = asyncio.Future(), asyncio.get_running_loop()
        loop.call_soon(future.set_result, None)
        loop.call_soon(asyncio.current_task().cancel)
        await future

    assert list(map(type, await in_lockstep(wait()))) == [asyncio.CancelledError]


async def test_a_coroutine_resumes_as_early_as_a_task_would():
    async def is_late():
        future, later = asyncio.Future(), []
        asyncio.get_running_loop().call_soon(future.add_done_callback, later.append)
        asyncio.get_running_loop().call_soon(future.set_result, None)
        await future
        return bool(later)

    assert await in_lockstep(is_late()) == [await is_late()] == [False]


async def test_a_coroutine_can_cancel_itself_and_use_a_task_group():
    async def cancel_self():
        asyncio.current_task().cancel()
        await asyncio.Future()

    async def fail_in_group():
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.wait_for(asyncio.Future(), 0))
            await asyncio.Future()

    assert list(map(type, await in_lockstep(cancel_self(), fail_in_group()))) == [
        asyncio.CancelledError,
        ExceptionGroup,
    ]
