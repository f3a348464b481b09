"""Runs any load in the same way: a warm-up, and then repeats whose cost is measured."""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass

from cluster.bench.load import Load
from cluster.bench.measurement import Run
from cluster.bench.meters import Meter, cost

WARM_UP_S = 1.0
WARM_UPS_MAX = 10
CLIENT_DEADLINE_S = 30.0
ANSWER_S_MAX = 45.0  # A load that hangs this long after a repeat's end aborts the run.


@dataclass(frozen=True, slots=True)
class Timing:
    seconds: float  # The length of one repeat.
    repeats: int
    warm_up_s: float = WARM_UP_S


async def warm_up(load: Load, seconds: float) -> None:
    """Run the load until something succeeds.

    After a start the sidecar may be slow, and nodes then skip it for a while.
    """
    for _ in range(WARM_UPS_MAX):
        async with asyncio.timeout(seconds + ANSWER_S_MAX):
            if (await load.run(seconds)).done:
                return


async def run_once(load: Load, meter: Meter, seconds: float) -> Run:
    before = meter.read()
    async with asyncio.timeout(seconds + ANSWER_S_MAX):
        tally = await load.run(seconds)
    return Run(seconds, tally, cost(before, meter.read()), os.getloadavg()[0])
