"""Between two slices a batch yields, and rests only for the payments of others."""

from __future__ import annotations

import itertools

import pytest

from node.products.bulk import jobs
from node.service.limits import BULK_REST_S_MAX


@pytest.mark.parametrize(
    ("queue_length", "slice_s", "rest_s"),
    [(7, 0.002, 0), (8, 0.002, 0.002), (8, BULK_REST_S_MAX, BULK_REST_S_MAX), (8, 1.0, BULK_REST_S_MAX)],
)
async def test_rests(monkeypatch: pytest.MonkeyPatch, queue_length: int, slice_s: float, rest_s: float) -> None:
    rests_s: list[float] = []

    async def rest(seconds: float) -> None:
        rests_s.append(seconds)

    monkeypatch.setattr(jobs.asyncio, "sleep", rest)
    taking = jobs.TimeSlicer(lambda: queue_length, itertools.count(0, slice_s).__next__)
    with taking.under_way(7):
        assert [some async for some in taking.slices("abcde", 2)] == ["ab", "cd", "e"]
    assert rests_s == pytest.approx([rest_s] * 2)
