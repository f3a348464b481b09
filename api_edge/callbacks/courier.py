"""Claims due callbacks from the leader, sends them, and reports the results.

The courier stores nothing. If it dies, the leader gives its unreported callbacks to another edge.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from kibubu.business.v1.callbacks_pb2 import Parcel, Report

from kibubu_client.callbacks import CallbackCalls
from kibubu_client.errors import KibubuError

_log = logging.getLogger("kibubu.api")
IN_FLIGHT_MAX = 4_096  # slow receivers are served only while half of this capacity is free
REPORT_BYTES_MAX = 512 * 1_024
GATHER_S = 0.02  # reports within this time share one call and one log entry
PAUSE_S = 1.0  # the delay after the nodes could not be reached
STOP_GRACE_S = 1.0


class Courier:
    def __init__(
        self, client: CallbackCalls, attempt: Callable[[Parcel], Awaitable[Report]], in_flight_max: int = IN_FLIGHT_MAX
    ) -> None:
        self._client, self._attempt, self._in_flight_max = client, attempt, in_flight_max
        self._in_flight = 0  # claimed and not yet reported
        self._reports: list[Report] = []
        self._report_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        try:
            while True:
                await self._claim()
        finally:
            await self._finish()

    async def _claim(self) -> None:
        room = max(self._in_flight_max - self._in_flight, 0)
        try:
            parcels = await self._client.claim_parcels(room, max(room - self._in_flight_max // 2, 0))
        except KibubuError as error:
            _log.warning("could not claim callbacks from the leader, and will try again: %s", type(error).__name__)
            await asyncio.sleep(PAUSE_S)
            return
        self._in_flight += len(parcels)
        for parcel in parcels:
            self._start(self._deliver(parcel))

    async def _deliver(self, parcel: Parcel) -> None:
        report = await self._attempt(parcel)
        if not self._reports or self._report_bytes >= REPORT_BYTES_MAX:
            self._reports, self._report_bytes = [], 0
            self._start(self._report(self._reports))
        self._reports.append(report)
        self._report_bytes += report.ByteSize()

    async def _report(self, reports: list[Report]) -> None:
        await asyncio.sleep(GATHER_S)
        if reports is self._reports:
            self._reports = []
        try:
            await self._client.report_attempts(reports)
        except KibubuError as error:
            _log.warning(
                "could not report %d callback attempts to the leader, so they may be sent again: %s",
                len(reports),
                type(error).__name__,
            )
        finally:
            self._in_flight -= len(reports)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _finish(self) -> None:
        """Give the attempts in flight a short time to finish, so that they are not sent twice, and then cancel them."""
        loop = asyncio.get_running_loop()
        end_s = loop.time() + STOP_GRACE_S
        while self._tasks and loop.time() < end_s:
            await asyncio.wait(self._tasks, timeout=end_s - loop.time())
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
