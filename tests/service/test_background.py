"""Work in the background does not end without a word."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from node.service import background
from node.storage.disk.checksums import DamagedDataError


async def test_an_error_ends_the_node_and_being_stopped_does_not() -> None:
    died: list[BaseException] = []

    async def breaks() -> None:
        raise DamagedDataError("run 3 does not fit its checksum")

    async def goes_on() -> None:
        await asyncio.Event().wait()

    broken, stopped = background.start(breaks(), died.append), background.start(goes_on(), died.append)
    await asyncio.wait([broken])
    stopped.cancel()
    await asyncio.wait([stopped])
    assert [str(error) for error in died] == ["run 3 does not fit its checksum"]


@pytest.mark.parametrize(
    ("now_s", "seconds", "wakes_at_s"),
    [(7.0, 0.1, 7.1), (7.04, 0.1, 7.1), (7.06, 0.1, 7.2), (7.02, 1.0, 8.0), (7.04, 0.02, 7.06), (7.04, 0, 7.04)],
)
async def test_pause_ends_at_the_nearest_tick_unless_it_is_shorter_than_one(monkeypatch, now_s, seconds, wakes_at_s):
    sleep = AsyncMock()
    monkeypatch.setattr(background, "asyncio", Mock(sleep=sleep, get_running_loop=lambda: Mock(time=lambda: now_s)))
    await background.pause(seconds)
    sleep.assert_awaited_once_with(pytest.approx(wakes_at_s - now_s))
