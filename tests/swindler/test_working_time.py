import asyncio
import time

import pytest

from tests.swindler import working_time


async def kept_waiting():
    async with asyncio.timeout(0.2):
        time.sleep(0.3)
        await asyncio.sleep(0.001)
    return "in time"


def test_a_limit_outlasts_a_wait_for_the_processor():
    assert working_time.run(kept_waiting()) == "in time"
    with pytest.raises(TimeoutError):
        asyncio.run(kept_waiting())


def test_what_hangs_runs_into_its_limit():
    with pytest.raises(TimeoutError):
        working_time.run(asyncio.wait_for(asyncio.Event().wait(), 0.05))
