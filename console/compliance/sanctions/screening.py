"""This module is the compliance worker's check for sanctions.

It screens what the change feed reports, screens all accounts after a list has changed, and keeps the ledger's freezes
as the officers have decided. Alerts are committed together with the progress, so a kill loses nothing.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from typing import Any

import grpc
import sqlalchemy as sa
from kibubu.compliance.v1 import compliance_pb2 as pb
from kibubu.compliance.v1.compliance_pb2_grpc import ComplianceServiceStub
from kibubu.feed.v1 import feed_pb2

from console.compliance.cases.alerts import alerts_of, open_case
from console.compliance.sanctions import lists, subjects
from console.compliance.sanctions.matching import Match, Matcher
from console.compliance.worker import Check, Worker, until_first_ends
from console.database.columns import insert_new
from console.database.engine import in_transaction, take_lock
from console.database.tables.compliance import sanctions_progress as progress
from console.feed_reading import reading_ahead
from console.limits import LEDGER_DEADLINE_S
from kibubu_client import AheadOfLogError, KibubuError
from kibubu_client.errors import OlderReleaseError
from kibubu_client.feed import Feed
from kibubu_shared.process.tasks import in_thread
from node.ledger.columns import AccountFlag

POLL_EVERY_S = 1.0  # for a new list and for officers' decisions; also the shortest time between idle commits
ENFORCE_EVERY_S = 60.0
PAGE_ACCOUNTS = 1_000
_PAGES_AT_ONCE_MAX = 16


class Screening(Check):
    def __init__(self, worker: Worker) -> None:
        super().__init__(worker)
        self._matcher, self._import_number = Matcher(()), 0
        self._frozen_people: set[tuple[str, ...]] = set()
        self._needs_enforcing = False
        self._turns = count()  # After a failure, the feed starts at the next node, which may run a newer release.

    async def run(self) -> None:
        """Wait for the first list, and then work until one of the tasks fails."""
        while not await self._load_lists():
            await asyncio.sleep(POLL_EVERY_S)
        first = await self._holders(page_size=1)
        start = dict.fromkeys(progress.c.keys(), 0) | {"number": 1, "position": first.as_of_position + 1}
        await in_transaction(self.worker.writing(), insert_new, progress, start)
        await until_first_ends(self._follow(), self._keep_rescreening(), self._keep_frozen())

    def _progress(self) -> sa.Row[Any]:
        (row,) = self.worker.records.rows(progress.select())
        return row

    async def _load_lists(self) -> int:
        """Index the lists if they have changed, and return the number of the last import that changed them."""

        def load() -> None:
            with self.worker.records.reading() as db:
                if (number := lists.last_change(db)) == self._import_number:
                    return
                listed = lists.current_entries(db)
            self._matcher, self._import_number = Matcher(listed), number

        await in_thread(load)
        return self._import_number

    async def _holders(self, **selection: Any) -> pb.ListAccountHoldersResponse:
        request = pb.ListAccountHoldersRequest(**selection)
        page: pb.ListAccountHoldersResponse = await self.worker.leader.call(
            ComplianceServiceStub, "ListAccountHolders", request, LEDGER_DEADLINE_S
        )
        return page

    async def _holders_of(self, numbers: Sequence[int]) -> list[pb.AccountHolder]:
        holders: list[pb.AccountHolder] = []
        for first in range(0, len(numbers), PAGE_ACCOUNTS):
            holders += (await self._holders(account_numbers=numbers[first : first + PAGE_ACCOUNTS])).holders
        return holders

    def _screen(
        self, holders: Sequence[pb.AccountHolder], payments: Sequence[feed_pb2.OutsidePayment], reached: dict[str, int],
        *conditions: sa.ColumnElement[bool],
    ) -> None:  # fmt: skip
        """Screen, and commit the alerts. The same commit stores the progress `reached`, if the conditions hold."""
        matcher, secret, now_ns = self._matcher, self.worker.records.secret, self.worker.time_ns()
        of_holders: list[tuple[pb.AccountHolder, Match]] = []
        for holder in holders:
            if not holder.flags & AccountFlag.CLOSED.value:
                of_holders += ((holder, match) for match in matcher.matches(subjects.subject_of(holder)))
        of_payments = [(one, match) for one in payments for match in matcher.matches(subjects.party_of(one))]
        with self.worker.writing() as db:
            for holder, match in of_holders:
                list_name, entry = match.listed
                if not (holder.has_legal_freeze and lists.is_frozen_for(db, holder, list_name, entry.reference)):
                    open_case(db, subjects.holder_alert(secret, holder, match), now_ns)
            for payment, match in of_payments:
                if payment.account_number and (alert := subjects.payment_alert(db, secret, payment, match)):
                    open_case(db, alert, now_ns)
            db.execute(progress.update().where(*conditions).values(reached))

    async def _follow(self) -> None:
        """Screen new and changed accounts, and outside parties."""
        while True:
            position = (await in_thread(self._progress)).position
            feed = Feed(
                self.worker.leader.channels, position, payments=False, transfers=False, screening=True,
                first_node=next(self._turns), spares_leader=True,
            )  # fmt: skip
            try:
                async with reading_ahead(feed, _PAGES_AT_ONCE_MAX) as ahead:
                    while True:
                        position = await self._screen_pages(await ahead.take(), position)
            except AheadOfLogError as error:
                # A restore may have brought back old names, so all accounts are screened again.
                position = error.next_position or (await self._holders(page_size=1)).as_of_position + 1
                await in_thread(self._screen, (), (), {"position": position, "import_number": 0})
                self._needs_enforcing = True

    async def _screen_pages(self, pages: Sequence[feed_pb2.FollowResponse], position: int) -> int:
        if not all(page.HasField("screening") for page in pages):
            raise KibubuError("a node runs a release without sanctions screening; upgrade it")
        if pages[-1].next_position == position:
            return position
        holders = await self._holders_of(sorted({one for page in pages for one in page.screening.changed_accounts}))
        payments = [one for page in pages for one in page.screening.outside_payments]
        await in_thread(self._screen, holders, payments, {"position": pages[-1].next_position})
        self._needs_enforcing |= any(not self._frozen_people.isdisjoint(_marks_of(one)) for one in holders)
        if pages[-1].next_position > pages[-1].applied_position:
            await asyncio.sleep(POLL_EVERY_S)  # Each commit briefly holds SQLite's only write lock.
        return pages[-1].next_position

    async def _keep_rescreening(self) -> None:
        """Screen all accounts whenever a list has changed. The nodes take turns, so that the leader is spared."""
        position_min, seen_number, turns, failed = 0, 0, count(), set[int]()
        while True:
            number, reached = await self._load_lists(), await in_thread(self._progress)
            if reached.import_number == number and reached.finished_ns:
                await asyncio.sleep(POLL_EVERY_S)
                continue
            after = reached.after_account if reached.import_number == number else 0
            if seen_number != number or not after:  # Changes after this position reach the new lists through the feed.
                position_min, seen_number, failed = (await self._holders(page_size=1)).as_of_position, number, set()
            selection = {"after_account": after, "page_size": PAGE_ACCOUNTS, "position_min": position_min}
            page = await self._from_node(next(turns), failed, selection) or await self._holders(**selection)
            is_same_run = progress.c.import_number == reached.import_number  # A restore resets it meanwhile.
            await in_thread(self._screen, page.holders, (), {
                "import_number": number, "after_account": page.next_after_account or page.accounts_total,
                "accounts_total": page.accounts_total,
                "finished_ns": 0 if page.next_after_account else self.worker.time_ns(),
            }, is_same_run)  # fmt: skip

    async def _from_node(
        self, turn: int, failed: set[int], selection: dict[str, Any]
    ) -> pb.ListAccountHoldersResponse | None:
        """Return a page from the node whose turn it is, or None if that node has failed during this run."""
        channels = self.worker.leader.channels
        if (node := turn % len(channels)) not in failed:
            try:
                stub: Any = ComplianceServiceStub(channels[node])
                page: pb.ListAccountHoldersResponse = await stub.ListAccountHolders(
                    pb.ListAccountHoldersRequest(**selection), timeout=LEDGER_DEADLINE_S
                )
                return page
            except grpc.aio.AioRpcError:
                failed.add(node)
        return None

    async def _keep_frozen(self) -> None:
        """Enforce the freezes when they change, when one of their accounts or people changes, and once a minute."""
        enforced: list[sa.Row[Any]] = []
        due_s = 0.0
        while True:
            rows = await in_transaction(self.worker.records.reading(), lists.all_freezes)
            if rows != enforced or self._needs_enforcing or time.monotonic() >= due_s:
                self._needs_enforcing, enforced, due_s = False, rows, time.monotonic() + ENFORCE_EVERY_S
                await self._enforce([row for row in rows if row.account != lists.OUTSIDE])
                with suppress(OlderReleaseError):  # Screening must go on during an upgrade.
                    for row in (row for row in rows if row.account == lists.OUTSIDE):
                        await self._enforce_block(row)
            await asyncio.sleep(POLL_EVERY_S)

    async def _enforce(self, rows: Sequence[sa.Row[Any]]) -> None:
        """Freeze and unfreeze accounts as the rows say, and add the further accounts of each frozen person."""
        holders = {one.account_number: one for one in await self._holders_of(sorted({row.account for row in rows}))}
        rows = [row for row in rows if row.account in holders and holders[row.account].create_time_ns == row.opened_ns]
        active = [row for row in rows if not row.lifted_ns]
        frozen = {row.account for row in active}
        self._frozen_people = {mark for account in frozen for mark in _marks_of(holders[account])}
        for account in sorted({row.account for row in rows}):
            holder = holders[account]
            if holder.has_legal_freeze != (account in frozen) and not holder.flags & AccountFlag.CLOSED:
                request = pb.SetLegalFreezeRequest(account_number=account, is_frozen=account in frozen)
                await self.worker.leader.call(ComplianceServiceStub, "SetLegalFreeze", request, LEDGER_DEADLINE_S)
        for row in active:
            if identity := lists.identity_of(holders[row.account]):
                found = (await self._holders(id_number=holders[row.account].id_number)).holders
                new = [one for one in found if lists.identity_of(one) == identity and one.account_number not in frozen]
                if new:
                    await in_thread(self._add_freezes, row, new)

    async def _enforce_block(self, row: sa.Row[Any]) -> None:
        """Set or lift a block, and add the party's wallets. A confirmation from release 0.3.0 has no marks yet."""
        call = self.worker.leader.call
        if row.party_marks:
            await call(ComplianceServiceStub, "SetPartyBlock", lists.block_request(row), LEDGER_DEADLINE_S)
        if not row.lifted_ns:
            alerts = await in_transaction(self.worker.records.reading(), alerts_of, row.case_number)
            (request,) = (subjects.party_request(one.alert) for one in alerts if one.number == row.alert)
            party = await call(ComplianceServiceStub, "GetOutsidePayment", request, LEDGER_DEADLINE_S)
            if not row.party_marks:
                marks = party.number_marks or party.name_marks
                await in_transaction(self.worker.writing(), lists.add_block, row._mapping, marks, row.frozen_ns)
            if party.wallets:
                await in_thread(self._add_freezes, row, party.wallets)

    def _add_freezes(self, row: sa.Row[Any], holders: Sequence[pb.AccountHolder]) -> None:
        with self.worker.writing() as db:
            take_lock(db, lists.FREEZES_LOCK)
            lists.add_freezes(db, row._mapping, holders, self.worker.time_ns())


def _marks_of(holder: pb.AccountHolder) -> list[tuple[str, ...]]:
    """Return the values by which a changed account is recognised as that of a frozen person."""
    return [(str(holder.account_number),), *filter(None, [lists.identity_of(holder)])]
