"""This module keeps the search index up to date.

The feed has no events for new accounts or names, so it looks those up by account number. Every console runs a
follower, and all but the one with the index's lease stand by.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

import grpc
import sqlalchemy as sa
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2_grpc import LedgerServiceStub
from sqlalchemy.exc import SQLAlchemyError

from console.database.engine import LeaseLostError, in_transaction
from console.feed_reading import FollowerCaller, LeaderMarks, reading_ahead
from console.index import tables, writer
from console.index.search_index import SearchIndex, is_damage
from console.limits import LEDGER_DEADLINE_S
from kibubu_client import AheadOfLogError, KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_shared.process.tasks import in_thread

RETRY_S = 5.0
POLL_EVERY_S = 1.0  # how often to look for new accounts
WRITE_EVERY_S = 0.5  # unless the index is behind; a transaction costs as much as a hundred payments
_NEW_FIRST, _NEW_MAX = 8, 1_000  # account numbers in one look-up
_REREAD = 50  # existing accounts that each look-up reads again, to refresh their names
PAGES_AT_ONCE_MAX = 16  # pages that are read ahead, and written in one transaction
_FOLLOWER_DEADLINE_S = 1.0
_PREPARE_S_MAX, _PRUNE_EVERY_S = 60.0, 600.0
_ERASE_PAUSE_FACTOR = 10  # erasures rewrite whole tables, and may take a tenth of the time
_log = logging.getLogger("kibubu.console")


class Follower:
    def __init__(
        self, index: SearchIndex, leader: LeaderCaller, time_ns: Callable[[], int] = time.time_ns, *,
        retention_months: int = 0, apply_erasures: Callable[[], bool] = lambda: True,
    ) -> None:  # fmt: skip
        """`apply_erasures` returns whether it has finished with the erasures that the index lists."""
        self._apply_erasures, self._has_erasures, self._erase_at_s = apply_erasures, False, 0.0
        self._index, self._leader, self._time_ns = index, leader, time_ns
        self._retention_months = retention_months
        self._accounts = self._reread = self._as_of_ns = 0
        self._followers = FollowerCaller(leader, _FOLLOWER_DEADLINE_S)
        self._seen_position = 0  # the index has nothing from a later log position
        self._accounts_read_s = self._prune_at_s = 0.0
        self._marks = LeaderMarks()
        self._last_error = ""  # the last error that was logged

    async def run(self) -> None:
        """Follow the feed until cancelled. After a failure, start at the next node, which may run a newer release."""
        turn = 0
        try:
            while True:
                try:
                    await self._follow_or_stand_by(turn)
                except LeaseLostError:
                    _log.warning("another console has taken over the search index")
                except Exception as error:  # nobody awaits this task, so it would otherwise end silently
                    if (message := f"{type(error).__name__}: {error}") != self._last_error:
                        is_foreseen = isinstance(error, KibubuError | grpc.RpcError | SQLAlchemyError | OSError)
                        _log.warning("the search index cannot be updated: %s", message, exc_info=not is_foreseen)
                    self._index.is_damaged |= is_damage(error)
                    self._last_error, turn = message, turn + 1
                    await asyncio.sleep(RETRY_S)
        finally:
            with suppress(SQLAlchemyError):
                await in_thread(self._index.release_lease)

    async def _follow_or_stand_by(self, turn: int) -> None:
        if self._index.is_damaged:
            await in_thread(self._index.rebuild)
        if not await in_thread(self._index.take_lease):
            await asyncio.sleep(POLL_EVERY_S)
            return
        try:
            await self._follow(turn)
        except AheadOfLogError as error:
            _log.warning("rebuilding the search index: %s", error)
            await in_thread(self._index.rebuild)
            await asyncio.sleep(POLL_EVERY_S)

    async def _follow(self, turn: int) -> None:
        """Write pages until the index must be rebuilt. Reading, preparing and writing overlap."""
        start = await in_thread(self._resume)
        self._marks = LeaderMarks()
        self._accounts_read_s, self._seen_position = 0.0, 0
        feed = self._followers.feed(start, turn, transfers=True)
        writing: asyncio.Task[bool] | None = None
        try:
            async with reading_ahead(feed, PAGES_AT_ONCE_MAX) as ahead:
                while not self._index.is_damaged:
                    pages, began_s = await ahead.take(), time.monotonic()
                    batch = await self._prepare(pages)
                    if writing is not None and await writing:
                        return
                    as_of_ns = max(self._as_of_ns, *map(self._marks.complete_until_ns, pages))
                    writing = asyncio.create_task(in_thread(self._write, batch, start, as_of_ns))
                    start = batch.end
                    await ahead.rest(pages, began_s + WRITE_EVERY_S)
        finally:
            await asyncio.gather(*filter(None, [writing]), return_exceptions=True)

    def _resume(self) -> tuple[int, int]:
        """Rebuild the index if somebody has asked for that, and return where the feed continues."""
        with self._index.writing() as db:
            needs_rebuild = db.scalar(sa.select(tables.cursor.c.needs_rebuild))
        if needs_rebuild:
            self._index.rebuild()
        with self._index.writing() as db:
            cursor = db.execute(tables.cursor.select()).one()
            self._accounts = db.scalar(sa.select(sa.func.max(tables.accounts.c.number))) or 0
        self._as_of_ns, self._has_erasures = cursor.as_of_ns, True  # The records may have been restored.
        return cursor.position, cursor.offset

    async def _prepare(self, pages: Sequence[feed_pb2.FollowResponse]) -> writer.Batch:
        numbers = await in_thread(writer.accounts_of, pages)
        if max(numbers, default=0) > self._accounts or time.monotonic() >= self._accounts_read_s + POLL_EVERY_S:
            await self._read_accounts()
        self._seen_position = max(self._seen_position, pages[-1].applied_position)
        return await in_transaction(self._index.reading(_PREPARE_S_MAX), writer.prepare, pages, numbers)

    def _write(self, batch: writer.Batch, start: tuple[int, int], as_of_ns: int) -> bool:
        """Write a batch that begins at `start`, and return whether somebody has asked for a rebuild."""
        with self._index.writing() as db:
            cursor = db.execute(tables.cursor.select()).one()
            if (cursor.position, cursor.offset) != start:  # another console held the lease, and released it
                raise LeaseLostError
            batch.write(db, as_of_ns)
        self._as_of_ns, self._last_error = as_of_ns, ""
        self._has_erasures |= bool(batch.erasures)
        if self._has_erasures and (began_s := time.monotonic()) >= self._erase_at_s:
            self._has_erasures = not self._apply_erasures()
            self._erase_at_s = began_s + _ERASE_PAUSE_FACTOR * (time.monotonic() - began_s)
        if self._retention_months and time.monotonic() >= self._prune_at_s:
            self._prune()
        return bool(cursor.needs_rebuild)

    def _prune(self) -> None:
        """Remove the payments of months that have expired. If searches are in the way, try again later."""
        self._prune_at_s = time.monotonic() + _PRUNE_EVERY_S
        try:
            with self._index.writing() as db:
                if not tables.remove_months_before(db, tables.month_of(self._as_of_ns) - self._retention_months):
                    self._prune_at_s = 0.0
        except SQLAlchemyError as error:
            _log.info("expired payments stay in the search index for now: %s", error)

    async def _read_accounts(self) -> None:
        """Look up new accounts at the leader, which knows every account that a page can name.

        It pauses between calls, so that payments have priority.
        """
        position_min, count = self._seen_position, _NEW_FIRST  # If the position is still 0, the first look-up sets it.
        while True:
            began_s, first = time.monotonic(), max(self._accounts, 1)
            accounts = await self._look_up([*range(first, first + count)])
            took_s = time.monotonic() - began_s
            older = await self._reread_accounts(position_min or self._seen_position) if count == _NEW_FIRST else []
            known = self._accounts
            self._accounts = await in_transaction(self._index.writing(), _store_accounts, known, older, accounts)
            if known <= self._accounts < first + count - 1:
                break
            count = min(8 * count, _NEW_MAX)
            await asyncio.sleep(took_s)
        self._accounts_read_s = time.monotonic()

    async def _reread_accounts(self, position_min: int) -> list[ledger_pb2.Account]:
        """Read the next few existing accounts again, at a follower unless it lags and might return an erased name."""
        first = self._reread % max(self._accounts, 1) + 1
        numbers = [*range(first, min(first + _REREAD, self._accounts + 1))]
        self._reread = first + len(numbers) - 1
        if not numbers:
            return []
        request = ledger_pb2.LookupAccountsRequest(account_numbers=numbers, stale_ok=True)
        answer = await self._followers.call(LedgerServiceStub, "LookupAccounts", request)
        return list(answer.accounts) if answer.as_of_position >= position_min else await self._look_up(numbers)

    async def _look_up(self, numbers: list[int]) -> list[ledger_pb2.Account]:
        asked_ns, request = self._time_ns(), ledger_pb2.LookupAccountsRequest(account_numbers=numbers)
        answer = await self._leader.call(LedgerServiceStub, "LookupAccounts", request, LEDGER_DEADLINE_S)
        self._marks.add(answer.as_of_position, asked_ns)
        self._seen_position = max(self._seen_position, answer.as_of_position)
        return list(answer.accounts)


def _store_accounts(
    db: sa.Connection, known: int, older: list[ledger_pb2.Account], newest: list[ledger_pb2.Account]
) -> int:
    """Store accounts, and return the index's last account number. `newest` begins at the previous one, `known`.

    Accounts are looked up ahead of the feed, so a restore may remove some and reuse their numbers while the cursor is
    still valid. A restore removes the newest first, so the index steps back until its last account is the ledger's.
    """
    if known and not writer.has_account(db, newest[0]):
        writer.forget_accounts_after(db, kept := max(known - _NEW_MAX, 0))
        return kept
    writer.take_accounts(db, found := [one for one in older + newest if one.account_number])
    return max([known, *(one.account_number for one in found)])
