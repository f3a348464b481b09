"""Maintains this node's stored data: archives old history, and runs the background integrity scan.

History is archived by age or at an operator's request. The scan repeatedly reads all stored data at a limited rate.

Each node archives independently, because responses and the effect of log entries do not depend on where history is
stored.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol

from kibubu.admin.v1 import admin_pb2
from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_shared.process import extras
from kibubu_shared.process.config import ConfigError
from node.service import sources
from node.service.background import repeat
from node.service.records.record_type import RETENTIONS
from node.service.rpc.errors import NotAppliedError
from node.service.rpc.report_threads import OneAtATime
from node.storage.archive.catalog import ArchiveError
from node.storage.archiver import DAY_NS, ArchiveScrubber, Cutoff, Mover, NotMovedError
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import STEP_BYTES
from node.storage.books.verify import PROBLEMS_MAX
from node.storage.damage import STORAGE_FAILURES

_log = logging.getLogger("kibubu.storage")
POLL_EVERY_S = 600.0
REST_PER_WORK = 3  # Payments keep three quarters of the interpreter's time.
CHECKPOINT_S_MAX = 30.0
_POLL_S = 0.01


class Archiver:
    """Archives history in a background thread. If `after_days` is 0, it archives only on request."""

    def __init__(self, store: LedgerStore, after_days: int = 0, reserve_bytes: int = 0) -> None:
        if (after_days or store.database.newest_segment()) and (advice := extras.lacking("archive")):
            raise ConfigError(" ".join(["the archive:", *advice.split()]))  # A log message has one line.
        self._store, self._after_days = store, after_days
        self._mover = Mover(store, reserve_bytes, self._rest, RETENTIONS)
        self.scrubber = ArchiveScrubber(store)
        self._check = OneAtATime(self.scrubber.check, "kibubu-archive-check")
        self._thread = ThreadPoolExecutor(1, "kibubu-archive")
        self._stopping = threading.Event()
        self._rested_at_cpu_s = 0.0
        self._obstacle = ""  # why the last automatic archiving failed, or ""

    async def run(self) -> None:
        await repeat(self.poll, POLL_EVERY_S)

    async def poll(self) -> None:
        """Archive the days that are old enough by the ledger's clock, and finish any interrupted move."""
        day = self._store.last_timestamp_ns // DAY_NS - self._after_days if self._after_days else 0
        cutoff = Cutoff(day * DAY_NS, self._store.durable_position + 1)
        try:
            while await asyncio.wrap_future(self._thread.submit(self._mover.move_next, cutoff)):
                pass
        except STORAGE_FAILURES:
            raise
        # All nodes archive the same day at about the same time, so an error here must not stop all of them.
        except Exception as error:
            self._obstacle = f"old history could not be archived: {error}"
            _log.warning("%s", self._obstacle)
        else:
            self._obstacle = ""

    async def move(self, cutoff: Cutoff) -> admin_pb2.MoveToArchiveResponse:
        """Archive one segment before `cutoff`. The response says whether archiving is complete, or why it failed."""
        if advice := extras.lacking("archive"):
            return admin_pb2.MoveToArchiveResponse(archive=self.state(), refusal=advice)
        try:
            has_moved = await asyncio.wrap_future(self._thread.submit(self._move_once_stored, cutoff))
        except (NotMovedError, ArchiveError) as error:
            return admin_pb2.MoveToArchiveResponse(archive=self.state(), refusal=str(error))
        return admin_pb2.MoveToArchiveResponse(archive=self.state(), is_done=not has_moved)

    def _move_once_stored(self, cutoff: Cutoff) -> bool:
        end_s = sources.monotonic() + CHECKPOINT_S_MAX
        while self._store.durable_position < cutoff.position:
            self._store.write_soon()
            if self._stopping.wait(_POLL_S) or sources.monotonic() > end_s:
                raise NotMovedError(f"this node has not stored position {cutoff.position} yet; try again")
        return self._mover.move_next(cutoff)

    def _rest(self) -> None:
        worked_s, self._rested_at_cpu_s = sources.thread_time() - self._rested_at_cpu_s, sources.thread_time()
        if self._stopping.wait(min(worked_s * REST_PER_WORK, 1.0)):
            raise NotMovedError("this node is shutting down; try again")

    async def check(self) -> None:
        await self._check.answer()
        if self._stopping.is_set():
            raise NotAppliedError("this node is shutting down, so not every archive file was checked; try again")

    def state(self) -> admin_pb2.Archive:
        database, problems = self._store.database, self._problems()
        state = admin_pb2.Archive(
            folder=str(database.archive.folder),
            after_days=self._after_days,
            ledger_bytes=database.size_bytes(),
            ledger_used_bytes=sum(database.bytes_by_table().values()),
            problems=problems[:PROBLEMS_MAX],
            problems_total=len(problems),
        )
        if (newest := database.newest_segment()) is not None:
            state.last_position, state.last_time_ns = newest.last, newest.last_time_ns
            state.files, state.files_bytes = newest.files_total, newest.bytes_total
        return state

    def _problems(self) -> list[str]:
        return [*filter(None, [self._obstacle]), *self.scrubber.problems]

    def collect(self) -> Iterable[Metric]:
        yield GaugeMetricFamily(
            "kibubu_archive_problems", "Missing, damaged or foreign archive files, and archiving failures",
            value=len(self._problems()),
        )  # fmt: skip

    def close(self) -> None:
        """Stop the archiving threads. Call this before the store is closed."""
        self._stopping.set()
        self._check.close()
        self._thread.shutdown(cancel_futures=True)


class Steps(Protocol):
    def step(self) -> int:
        """Process about `STEP_BYTES` of data. Return 0 when a pass is complete."""
        ...


class ScrubThread:
    """A thread that runs a scan at a limited rate.

    Passes start a minimum time apart, so that a small ledger is not rescanned constantly. Besides the integrity scan,
    such a thread builds missing daily totals (node/storage/books/day_backfill.py).

    If the scan fails, `on_damage` is called once on this thread, and must end the process.
    """

    def __init__(
        self, scrubber: Steps, bytes_per_s: float, pass_s_min: float, on_damage: Callable[[BaseException], None]
    ) -> None:
        self._scrubber, self._on_damage = scrubber, on_damage
        self._pause_s, self._pass_s_min = STEP_BYTES / bytes_per_s, pass_s_min
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="kibubu-scrub", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()

    def _run(self) -> None:
        try:
            pass_began_s = sources.monotonic()
            while not self._stopping.is_set():
                next_s = sources.monotonic() + self._pause_s
                if not self._scrubber.step():
                    next_s = pass_began_s = max(next_s, pass_began_s + self._pass_s_min)
                self._stopping.wait(max(0.0, next_s - sources.monotonic()))
        except BaseException as error:
            self._on_damage(error)
