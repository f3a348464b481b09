"""This module keeps the search index up to date.

The feed has no events for new accounts or names, so it looks those up by account number.
"""

from __future__ import annotations

import asyncio
import logging
import sqlite3
import time
from collections import deque
from collections.abc import Callable

import grpc
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from console.index import writer
from console.index.file import IndexFile, is_damage
from console.limits import LEDGER_DEADLINE_S
from kibubu_client import AheadOfLogError, KibubuError
from kibubu_client.feed import Feed
from kibubu_client.leader import LeaderCaller

RETRY_S = 5.0
LOOK_EVERY_S = 1.0  # how often to look for new accounts
_NEW_FIRST, _NEW_MAX = 8, 1_000  # account numbers in one look-up
_REREAD = 50  # existing accounts that each look-up reads again, to refresh their names
_MARKS_MAX = 60
_log = logging.getLogger("kibubu.console")


class Follower:
    def __init__(self, index: IndexFile, leader: LeaderCaller, time_ns: Callable[[], int] = time.time_ns) -> None:
        self._index, self._leader, self._time_ns = index, leader, time_ns
        self._accounts = self._reread = 0
        self._looked_s = 0.0
        # the leader's log position, and when it was read
        self._marks: deque[tuple[int, int]] = deque(maxlen=_MARKS_MAX)
        self._trouble = ""  # the last error that was logged

    async def run(self) -> None:
        """Follow the feed until cancelled. After a failure, start at the next node, which may run a newer release."""
        turn = 0
        while True:
            try:
                if self._index.needs_rebuild:
                    await asyncio.to_thread(self._index.rebuild)
                await self._follow(turn)
            except AheadOfLogError as error:
                _log.warning("rebuilding the search index: %s", error)
                self._index.needs_rebuild = True
                await asyncio.sleep(LOOK_EVERY_S)
            except Exception as error:  # nobody awaits this task, so it would otherwise end silently
                if (trouble := f"{type(error).__name__}: {error}") != self._trouble:
                    is_foreseen = isinstance(error, KibubuError | grpc.RpcError | sqlite3.Error | OSError)
                    _log.warning("the search index cannot be updated: %s", trouble, exc_info=not is_foreseen)
                self._index.needs_rebuild |= is_damage(error)
                self._trouble, turn = trouble, turn + 1
                await asyncio.sleep(RETRY_S)

    async def _follow(self, turn: int) -> None:
        with self._index.writing() as db:
            place = db.execute("SELECT position, offset FROM cursor").fetchone()
            (self._accounts,) = db.execute("SELECT coalesce(max(number), 0) FROM accounts").fetchone()
        self._marks.clear()
        self._looked_s = 0.0
        feed = Feed(self._leader.channels, *place, notices=True, first_node=turn, brief=True, spares_leader=True)
        pages = aiter(feed)
        try:
            while not self._index.needs_rebuild:
                await self._take(await anext(pages))
        finally:
            await pages.aclose()  # type: ignore[attr-defined]

    async def _take(self, page: feed_pb2.FollowResponse) -> None:
        numbers = writer.accounts_in(page.events)
        if max(numbers, default=0) > self._accounts or time.monotonic() >= self._looked_s + LOOK_EVERY_S:
            await self._look_at_accounts()
        await asyncio.to_thread(self._write_page, page, sorted(numbers), self._as_of_ns(page))
        self._trouble = ""

    def _as_of_ns(self, page: feed_pb2.FollowResponse) -> int:
        """Return the time up to which the index is complete.

        The feed's node may be behind, so the end of its feed proves nothing without the leader's position.
        """
        times_ns = [
            self._index.as_of_ns,
            *(time_ns for position, time_ns in self._marks if position < page.next_position),
        ]
        if page.next_position > page.applied_position:
            times_ns.append(page.applied_timestamp_ns - 1)
        return max(times_ns + [event.timestamp_ns - 1 for event in page.events[-1:]])

    def _write_page(self, page: feed_pb2.FollowResponse, numbers: list[int], as_of_ns: int) -> None:
        with self._index.writing() as db:
            writer.take_page(db, page, numbers, as_of_ns)
        self._index.as_of_ns = as_of_ns

    async def _look_at_accounts(self) -> None:
        """Look up new accounts at the leader, which knows every account that a page can name.

        It pauses between calls, so that payments have priority.
        """
        await self._forget_lost_accounts()
        first = self._reread % max(self._accounts, 1) + 1
        older, count = range(first, min(first + _REREAD, self._accounts + 1)), _NEW_FIRST
        self._reread = first + len(older) - 1
        while True:
            began_s, last = time.monotonic(), self._accounts + count
            accounts = await self._look_up([*older, *range(self._accounts + 1, last + 1)])
            took_s, found = time.monotonic() - began_s, [one for one in accounts if one.account_number]
            await asyncio.to_thread(self._write_accounts, found)
            self._accounts = max([self._accounts, *(one.account_number for one in found)])
            if self._accounts < last:
                break
            older, count = range(0), min(8 * count, _NEW_MAX)
            await asyncio.sleep(took_s)
        self._looked_s = time.monotonic()

    async def _forget_lost_accounts(self) -> None:
        """Remove the accounts that a restore has lost.

        Accounts are looked up ahead of the feed, so a restore may remove some and reuse their numbers while the cursor
        is still valid. A restore removes the newest first.
        """
        while self._accounts:
            (newest,) = await self._look_up([self._accounts])
            with self._index.writing() as db:
                if writer.has_account(db, newest):
                    return
            kept = max(self._accounts - _NEW_MAX, 0)
            await asyncio.to_thread(self._forget_accounts_after, kept)
            self._accounts = kept

    async def _look_up(self, numbers: list[int]) -> list[ledger_pb2.Account]:
        asked_ns, request = self._time_ns(), ledger_pb2.LookupAccountsRequest(account_numbers=numbers)
        answer = await self._leader.call(
            ledger_pb2_grpc.LedgerServiceStub, "LookupAccounts", request, LEDGER_DEADLINE_S
        )
        self._marks.append((answer.as_of_position, asked_ns))
        return list(answer.accounts)

    def _forget_accounts_after(self, number: int) -> None:
        with self._index.writing() as db:
            writer.forget_accounts_after(db, number)

    def _write_accounts(self, accounts: list[ledger_pb2.Account]) -> None:
        with self._index.writing() as db:
            writer.take_accounts(db, accounts)
