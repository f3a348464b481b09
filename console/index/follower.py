"""Keeps the index up to date. The feed tells of no new account and of no new name, so those are looked up by number."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
import time

import grpc
from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from console.index import writer
from console.index.file import IndexFile
from console.limits import LEDGER_DEADLINE_S
from kibubu_client import AheadOfLogError, KibubuError
from kibubu_client.feed import Feed
from kibubu_client.leader import LeaderCaller

RETRY_S = 5.0
LOOK_EVERY_S = 1.0  # for new accounts
_NEW_FIRST, _NEW_MAX = 8, 1_000  # numbers asked for at once
_REREAD = 50  # older accounts at each look, in turn, for their names
_log = logging.getLogger("kibubu.console")


class Follower:
    def __init__(self, index: IndexFile, leader: LeaderCaller) -> None:
        self._index, self._leader = index, leader
        self._accounts = self._reread = 0
        self._looked_s = 0.0

    async def run(self) -> None:
        """Until it is cancelled. After a failure it begins at the next node, which may run a newer release."""
        turn, told = 0, ""
        while True:
            try:
                if self._index.is_to_begin_anew:
                    await asyncio.to_thread(self._index.begin_anew)
                await self._follow(turn)
            except AheadOfLogError as error:
                _log.warning("the index is made anew: %s", error)
                self._index.is_to_begin_anew = True
                await asyncio.sleep(LOOK_EVERY_S)
            except (KibubuError, grpc.RpcError, sqlite3.Error, OSError) as error:
                if told != (told := f"{type(error).__name__}: {error}"):
                    _log.warning("the index stands still: %s", told)
                self._index.is_to_begin_anew |= getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_CORRUPT
                turn += 1
                await asyncio.sleep(RETRY_S)

    async def _follow(self, turn: int) -> None:
        with self._index.writing() as db:
            place = db.execute("SELECT position, offset FROM cursor").fetchone()
            (self._accounts,) = db.execute("SELECT coalesce(max(number), 0) FROM accounts").fetchone()
        pages = aiter(Feed(self._leader.channels, *place, notices=True, first_node=turn))
        try:
            while not self._index.is_to_begin_anew:
                await self._take(await anext(pages))
        finally:
            await pages.aclose()  # type: ignore[attr-defined]

    async def _take(self, page: feed_pb2.FollowResponse) -> None:
        heard_ns, numbers = time.time_ns(), writer.accounts_in(page.events)
        if max(numbers, default=0) > self._accounts or time.monotonic() >= self._looked_s + LOOK_EVERY_S:
            await self._look_at_accounts()
        as_of_ns = page.events[-1].timestamp_ns - 1 if page.events else self._index.as_of_ns
        if page.next_position > page.applied_position:
            as_of_ns = max(heard_ns, page.applied_timestamp_ns)
        await asyncio.to_thread(self._write_page, page, sorted(numbers), as_of_ns)

    def _write_page(self, page: feed_pb2.FollowResponse, numbers: list[int], as_of_ns: int) -> None:
        with self._index.writing() as db:
            writer.take_page(db, page, numbers, as_of_ns)
        self._index.as_of_ns = as_of_ns

    async def _look_at_accounts(self) -> None:
        """At the leader, which has all that any page can name; and with pauses, for payments come first."""
        first = self._reread % max(self._accounts, 1) + 1
        older, count = range(first, min(first + _REREAD, self._accounts + 1)), _NEW_FIRST
        self._reread = first + len(older) - 1
        while True:
            began_s, last = time.monotonic(), self._accounts + count
            request = ledger_pb2.LookupAccountsRequest(account_numbers=[*older, *range(self._accounts + 1, last + 1)])
            answer = await self._leader.call(
                ledger_pb2_grpc.LedgerServiceStub, "LookupAccounts", request, LEDGER_DEADLINE_S
            )
            took_s, found = time.monotonic() - began_s, [one for one in answer.accounts if one.account_number]
            await asyncio.to_thread(self._write_accounts, found)
            self._accounts = max([self._accounts, *(one.account_number for one in found)])
            if self._accounts < last:
                break
            older, count = range(0), min(8 * count, _NEW_MAX)
            await asyncio.sleep(took_s)
        self._looked_s = time.monotonic()

    def _write_accounts(self, accounts: list[ledger_pb2.Account]) -> None:
        with self._index.writing() as db:
            writer.take_accounts(db, accounts)
