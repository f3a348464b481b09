"""This module runs the compliance checks on the change feed.

Every console has a worker, and all but the one with the lease stand by. What the checks write about a batch of events
is committed together with the feed's cursor, so a kill neither loses nor repeats anything.
"""

from __future__ import annotations

import asyncio
import logging
import time
import traceback
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Any

import grpc
import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2_grpc import LedgerServiceStub
from sqlalchemy.exc import SQLAlchemyError

from console.database.columns import insert_new
from console.database.engine import Lease, LeaseLostError
from console.database.tables.compliance import compliance_cursor as cursor
from console.feed_reading import FollowerCaller, LeaderMarks, reading_ahead
from console.limits import LEDGER_DEADLINE_S
from console.records import Records
from kibubu_client import AheadOfLogError, KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_shared.process.tasks import cancel_all, in_thread

LEASE_S, RENEW_EVERY_S, RETRY_S = 10.0, 2.0, 5.0
COMMIT_EVERY_S = 0.5  # unless the worker is behind; each commit briefly holds SQLite's only write lock
MARK_EVERY_S = 1.0  # as often as a busy feed's pages, so that each page finds a new position of the leader
FOLLOWER_DEADLINE_S = 5.0
PAGES_AT_ONCE_MAX = 8
_log = logging.getLogger("kibubu.compliance")
Write = Callable[[sa.Connection], None]


async def until_first_ends(*works: Coroutine[Any, Any, None]) -> None:
    """Run concurrently until one returns or fails. Then cancel the others, and raise its error if it had one."""
    tasks = [*map(asyncio.create_task, works)]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        done.pop().result()
    finally:
        await cancel_all(tasks)


class Check:
    """A consumer of the change feed, such as transaction monitoring.

    The worker makes new instances whenever it takes the lease and after any failure of the feed, so a check may change
    its memory before the commit. An error in `start` or `prepare` stops the feed for all checks until it succeeds.
    """

    def __init__(self, worker: Worker) -> None:
        self.worker = worker

    async def start(self) -> None:
        """Load what the check has stored."""

    async def prepare(self, pages: Sequence[feed_pb2.FollowResponse]) -> Write | None:
        """Examine the next payments and notices, and return what to write in the transaction that moves the cursor.

        Read the payments with `feed_rows.payments_in`. While the ledger is idle, a page arrives every two seconds.
        """
        return None

    async def run(self) -> None:
        """Do work that does not depend on the feed, and write it through `worker.writing`. It is rerun if it fails."""

    def forget_from(self, db: sa.Connection, position: int) -> None:
        """Note that a restore has removed the log from `position` on, so that account numbers may be given out again.

        This runs in the transaction that moves the cursor back, after `start`. The instance is then discarded.
        """


class Worker:
    def __init__(
        self, records: Records, leader: LeaderCaller, checks: Sequence[Callable[[Worker], Check]], *,
        time_ns: Callable[[], int] = time.time_ns,
    ) -> None:  # fmt: skip
        self.records, self.leader, self.time_ns = records, leader, time_ns
        self.began_ns = 0  # when a worker first ran on this database; the feed also delivers all earlier history
        self._checks = checks
        self._lease = Lease(records, cursor, "compliance worker")
        self._marks = LeaderMarks()
        self._followers = FollowerCaller(leader, FOLLOWER_DEADLINE_S)
        self._last_error = ""  # the last error that was logged

    def writing(self) -> AbstractContextManager[sa.Connection]:
        """Open a write transaction, which must be short. Raises LeaseLostError if another worker has taken over."""
        return self._lease.writing()

    async def ask_follower(self, stub: type[Any], method: str, request: Any) -> Any:
        """Call a method that any node may answer."""
        return await self._followers.call(stub, method, request)

    async def run(self) -> None:
        """Work or stand by until cancelled. After a failure, start at the next node, which may run a newer release."""
        turn = 0
        try:
            while True:
                try:
                    if await in_thread(self.take_lease):
                        await self._work(turn)
                    else:
                        await asyncio.sleep(RENEW_EVERY_S)
                except LeaseLostError:
                    _log.warning("another console has taken over the compliance checks")
                except Exception as error:
                    self._report(error)
                    turn += 1
                    await asyncio.sleep(RETRY_S)
        finally:
            with suppress(SQLAlchemyError):
                await in_thread(self._lease.release)

    def _report(self, error: Exception) -> None:
        """Log a failure once. Only a node's message is quoted, because any other might contain data of a case."""
        if isinstance(error, KibubuError | grpc.RpcError):
            message = f"{type(error).__name__}: {error}"
        elif isinstance(error, SQLAlchemyError):
            message = f"the console's database failed with {type(getattr(error, 'orig', error)).__name__}"
        else:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            message = f"{type(error).__name__} in {frame.filename}, line {frame.lineno}"
        if message != self._last_error:
            _log.warning("the compliance checks are interrupted: %s", message)
        self._last_error = message

    def take_lease(self) -> bool:
        with self.records.transaction() as db:
            start = {"number": 1, "position": 1, "offset": 0, "as_of_ns": 0, "began_ns": self.time_ns()}
            insert_new(db, cursor, start | {"follower": "", "renewed_ms": 0})
        return self._lease.take(LEASE_S)

    async def _work(self, turn: int) -> None:
        """Run the checks until one of the tasks fails, or the ledger turns out to have been restored."""
        self._marks = LeaderMarks()
        await until_first_ends(self._follow(turn), self._renew(), self._mark())

    async def _renew(self) -> None:
        while True:
            await asyncio.sleep(RENEW_EVERY_S)
            await in_thread(self._read_cursor)

    async def _mark(self) -> None:
        """Keep noting the leader's position, which shows how far the checks are behind."""
        while True:
            asked_ns, request = self.time_ns(), ledger_pb2.LookupAccountsRequest(account_numbers=[1])
            with suppress(KibubuError):  # without a leader, the lag simply grows
                answer = await self.leader.call(LedgerServiceStub, "LookupAccounts", request, LEDGER_DEADLINE_S)
                self._marks.add(answer.as_of_position, asked_ns)
            await asyncio.sleep(MARK_EVERY_S)

    def _read_cursor(self) -> sa.Row[Any]:
        with self.writing() as db:
            return db.execute(cursor.select()).one()

    async def _follow(self, turn: int) -> None:
        stored = await in_thread(self._read_cursor)
        self.began_ns, start = stored.began_ns, (stored.position, stored.offset)
        checks = [make(self) for make in self._checks]
        for check in checks:
            await check.start()
        feed = self._followers.feed(start, turn, transfers=False)
        background = [asyncio.create_task(self._keep_running(check)) for check in checks]
        try:
            async with reading_ahead(feed, PAGES_AT_ONCE_MAX) as ahead:
                while True:
                    pages, began_s = await ahead.take(), time.monotonic()
                    start = await self.process(checks, pages, start)
                    await ahead.rest(pages, began_s + COMMIT_EVERY_S)
        except AheadOfLogError as error:
            _log.warning("the compliance checks go back in the log: %s", error)
            await cancel_all(background)
            await in_thread(self._go_back, checks, start, max(error.next_position, 1))
        finally:
            await cancel_all(background)

    async def _keep_running(self, check: Check) -> None:
        while True:
            try:
                return await check.run()
            except Exception as error:
                self._report(error)
                await asyncio.sleep(RETRY_S)

    async def process(
        self, checks: Sequence[Check], pages: Sequence[feed_pb2.FollowResponse], start: tuple[int, int]
    ) -> tuple[int, int]:
        """Examine and commit pages that begin at `start`, and return where the next page begins."""
        writes = [await check.prepare(pages) for check in checks]
        end, as_of_ns = (pages[-1].next_position, pages[-1].next_offset), max(map(self._marks.complete_until_ns, pages))

        def commit() -> None:
            with self.writing() as db:
                _move_cursor(db, start, end, as_of_ns)
                for write in filter(None, writes):
                    write(db)

        await in_thread(commit)
        self._last_error = ""
        return end

    def _go_back(self, checks: Sequence[Check], start: tuple[int, int], position: int) -> None:
        """The feed is read ahead, so the cursor may still be before the lost position. It must then stay there."""
        with self.writing() as db:
            _move_cursor(db, start, min(start, (position, 0)), 0)
            for check in checks:
                check.forget_from(db, position)


def _move_cursor(db: sa.Connection, start: tuple[int, int], end: tuple[int, int], as_of_ns: int) -> None:
    later_ns = sa.case((cursor.c.as_of_ns > as_of_ns, cursor.c.as_of_ns), else_=sa.literal(as_of_ns, sa.BigInteger))
    moved = cursor.update().where(cursor.c.position == start[0], cursor.c.offset == start[1])
    if not db.execute(moved.values(position=end[0], offset=end[1], as_of_ns=later_ns)).rowcount:
        raise LeaseLostError  # another worker held the lease, and released it
