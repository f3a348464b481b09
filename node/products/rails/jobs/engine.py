"""Keeps the leader's schedule of outgoing payments, writes their states, and ends those that are overdue.

A new leader finds the pending payments from the ledger's open reservations and the follow-up records. No lock orders
the writes, because each one replaces the version that it read (records/outgoing.py).

The connectors' calls (claims.py and reports.py) are first written for a whole batch, from the states in the schedule
(`advance`). If the ledger refuses the batch, each payment is read again and gets its own transaction (`write`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import cache, partial
from itertools import compress, islice

from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus, TransferCode
from node.products.rails.records import outgoing
from node.products.rails.records.outgoing import FOLLOW_UP, PROGRESS, Outgoing, OutgoingState, Standing
from node.products.rails.rules import booking, books, settling, waiting
from node.products.rails.rules.schedule import OutgoingSchedule
from node.products.rails.terms import partner_account, routes_of
from node.service import sources
from node.service.approvals.proposals import PROPOSAL
from node.service.payments import waits
from node.service.payments.log_follower import LogFollower, Reserved
from node.service.payments.stops import PartnerStops
from node.service.product import NodeParts
from node.service.records.transaction import Transaction, submit_each
from node.service.rpc.audit import for_same_actor
from node.service.rpc.errors import InvalidRequestError, ServiceError, UnknownOutcomeError
from node.service.supervision import SET_ASIDE_S, Jobs
from node.storage.books.ledger_store import StoredPayment

_log = logging.getLogger("kibubu.service")
BATCH_MAX = 200  # payments in one call or submission; their longest records must fit in a log entry
CLAIMS_MAX = 500  # the claims, and the reports, in a connector's call; each call has a high fixed cost
JOB, POLL_S = "partner-payments", 0.2
OVERDUE_CHECK_NS = 5 * 10**9
BOOKING_PAUSE_NS = 600 * 10**9  # after the ledger has refused a refund
CONFLICTS_MAX = 5
CONNECTOR, NODE = "connector", "kibubu"  # the authors of records
_NOT_SENT = "not sent: no connector took it in time"
_PROPOSAL_MARK, _REPORT_MARK = PROPOSAL.wire_name, waiting.REPORTED.encode()
_Pending = Reserved | int  # a payment as the log shows it, or its ID
_Steps = Sequence[tuple[Standing, Standing]]  # each payment's state before and after


async def shielded[T](work: Awaitable[T]) -> T:
    """Finish the work even if the caller gives up. `asyncio.shield` would then log a lost leadership as an error."""
    task = asyncio.ensure_future(work)
    if not task.done():
        task.add_done_callback(lambda done: done.cancelled() or done.exception())
        await asyncio.wait([task])
    return task.result()


class OutgoingEngine:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self.routes = routes_of(self._view)
        self.schedule, self.search = OutgoingSchedule(), outgoing.SettledSearch(self._view)
        self._follower = LogFollower(
            self._store, (TransferCode.AIRTIME, TransferCode.PRINCIPAL),
            lambda new: new["status"] == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED,
            timed=False, on_commands=self._note_commands,
        )  # fmt: skip
        self._job = parts.view.cached(Jobs)[JOB]
        self._unread: list[_Pending] = []  # the payments that are set aside
        self._retry_at, self._reconciled = 0.0, set[tuple[int, str, str]]()
        self._following = asyncio.Lock()
        self._term = 0  # the term for which the schedule was built
        self.is_loading = False  # The schedule still lacks some payments of earlier leaders.
        self._has_read_follow_ups = False
        self._decided: list[int] = []  # payments whose records an approval has written since the last poll
        self._doubts: dict[int, int] = {}  # those of earlier leaders that are not in the schedule yet
        self._overdue_check_ns = 0
        self._view.cached(PartnerStops).cancel = self._cancel_for_payer

    # --- following the log --------------------------------------------------------------------------------------------

    async def poll(self) -> None:
        """Do the leader's periodic work: end overdue payments or send them to review, and book what is outstanding."""
        await self.catch_up()
        if not self._term:
            return
        try:
            if not self._job.is_paused():
                await self._review_overdue()
            await self.book()
            await self.schedule_rechecks(self.search.step())
        except ServiceError as error:
            _log.warning("outgoing payments could not be updated, and will be retried: %s", type(error).__name__)

    async def catch_up(self) -> None:
        """Bring the schedule up to date with the applied log, even if the caller gives up."""
        # It rarely waits, so an eager start saves turns of the event loop.
        await shielded(asyncio.create_task(self._follow(), eager_start=True))

    def forget(self) -> None:
        """Make the next `catch_up` build the schedule again."""
        self._term = 0

    async def _follow(self) -> None:
        async with self._following:
            # A cluster that has never had routes has no outgoing payments, so its leader need not read the log.
            term = self._admission.ready_term if self.routes.currencies else 0
            if self._term != term:
                self._term, self.schedule, self._overdue_check_ns = term, OutgoingSchedule(), 0
                self.routes.backlogs = self.schedule.backlogs
                self._follower.forget()
                self._has_read_follow_ups, self._unread = False, []
            try:
                if term:
                    await self._read_new_entries()
            except Exception:
                self.forget()  # Payments may have been skipped.
                raise
            self.is_loading = self._follower.has_older

    async def _read_new_entries(self) -> None:
        """Add pending payments to the schedule in slices, because a new leader may find a long backlog."""
        news: list[_Pending] = [*await self._follower.poll()]
        if not self._has_read_follow_ups:  # After the follower has started, so that it sees any later decision.
            self._has_read_follow_ups = True
            news += await asyncio.to_thread(self._open_follow_ups)
            self._doubts = await asyncio.to_thread(outgoing.recent_doubts, self._view)
            news += self._doubts
        news, self._decided = [*news, *self._decided], []
        if self._unread and sources.monotonic() >= self._retry_at:
            news, self._unread = news + self._unread, []
        for first in range(0, len(news), BATCH_MAX):
            if first:
                await asyncio.sleep(0)
            self._add(news[first : first + BATCH_MAX])
        self.schedule.end_waits(self._view.time_ns())

    def _add(self, news: Sequence[_Pending]) -> None:
        view, store, now_ns = self._view, self._store, self._view.time_ns()
        partner_of, found = cache(partial(outgoing.partner_name, store)), list[tuple[_Pending, Outgoing]]()
        for one in news:
            try:
                if isinstance(one, int):
                    payment = outgoing.find_outgoing(view, one)
                else:
                    payment = outgoing.outgoing_from(
                        store, one.packed_record, one.packed_legs, one.payment_reference, one.timestamp_ns, partner_of
                    )
                if payment is not None:
                    found.append((one, payment))
            except Exception as error:
                self.set_aside(one, error)
        try:
            standings = outgoing.new_standings(store, [payment for _, payment in found])
        except Exception:  # Reading them singly sets aside only the payment that is at fault.
            standings = [None] * len(found)
        for (one, payment), new in zip(found, standings, strict=True):
            try:
                self.schedule.update(standing := new or outgoing.standing_of(store, payment), now_ns)
                if payment.payment_id in self._doubts:
                    self.schedule.request_query(standing, now_ns, self._doubts.pop(payment.payment_id))
            except Exception as error:
                self.set_aside(one, error)

    def set_aside(self, payment: _Pending, error: Exception) -> None:
        self._retry_at = self._retry_at if self._unread else sources.monotonic() + SET_ASIDE_S
        self._unread.append(payment)
        self._job.set_aside(f"payment {payment if isinstance(payment, int) else payment.payment_id:032x}", error)

    def _note_commands(self, commands: bytes) -> None:
        """Note the payments that staff or a fraud report have decided. The queue can be too long to read again."""
        if _PROPOSAL_MARK not in commands and _REPORT_MARK not in commands:
            return
        for put in (one.put_document for one in raft_pb2.Commands.FromString(commands).commands):
            if put.kind in (PROGRESS.name, FOLLOW_UP.name):
                record = PROGRESS.decode(put.body) if put.kind == PROGRESS.name else FOLLOW_UP.decode(put.body)
                self._decided.append(int(record.payment_id, 16))
            elif put.kind == waits.RELEASE.name:
                self._decided.append(int(put.key, 16))

    def _open_follow_ups(self) -> list[int]:
        follow_ups = (one.value for page in FOLLOW_UP.pages(self._store) for one in page)
        return [int(one.payment_id, 16) for one in follow_ups if one.is_open]

    def refresh(self, payments: Iterable[Outgoing]) -> None:
        now_ns = self._view.time_ns()
        for payment in payments:
            self.schedule.update(outgoing.standing_of(self._store, payment), now_ns)

    def read(self, transaction: Transaction, payment: Outgoing) -> Standing:
        return outgoing.standing_of(self._store, payment, transaction)

    def standing(self, payment: Outgoing) -> Standing:
        """Return a pending payment's state as it was last read, and read that of any other payment."""
        entry = self.schedule.entries.get(payment.payment_id)
        return entry.standing if entry is not None else outgoing.standing_of(self._store, payment)

    async def advance(self, *batches: _Steps) -> list[bool]:
        """Log the steps of each batch of payments as one atomic group, and return whether the ledger accepted each."""
        if not batches or self._store.rules < ATOMIC_GROUPS:
            return [False] * len(batches)
        term, transactions = self._term, [*map(self._transaction_of, batches)]

        async def submit(transaction: Transaction, steps: _Steps) -> bool:
            is_accepted = False
            try:
                (is_accepted,), _ = await submit_each(self._admission, [transaction], term=term, may_wait=True)
            finally:
                schedule, now_ns = self.schedule, self._view.time_ns()
                for before, after in steps:  # A state that the schedule has read meanwhile may show a later write.
                    entry = schedule.entries.get(before.payment.payment_id)
                    is_known = is_accepted and entry is not None and entry.standing is before
                    schedule.update(after if is_known else outgoing.standing_of(self._store, before.payment), now_ns)
            return is_accepted

        if len(batches) == 1:  # `gather` would cost two more turns of the event loop.
            return [await shielded(submit(transactions[0], batches[0]))]
        return await shielded(asyncio.gather(*map(submit, transactions, batches, strict=True)))

    def _transaction_of(self, steps: _Steps) -> Transaction:
        transaction = Transaction(self._store, self._view.time_ns(), CONNECTOR)
        writes = [(before.payment.key, after.progress, before.version) for before, after in steps]
        transaction.many = PROGRESS.put_all(writes, CONNECTOR)
        ended = [after for _, after in steps if not after.is_reserved]
        transaction.transfers = booking.pack_each_end(self._view, ended) if ended else b""
        for one in ended:
            booking.keep_results(transaction, one.payment, one.progress)
        return transaction

    async def write(
        self, author: str, payments: Sequence[Outgoing], change: Callable[[Transaction, Outgoing], None]
    ) -> tuple[set[int], bool]:
        """Log a transaction for each payment. Return the IDs of those that changed, and whether none was refused.

        The call waits for Raft's outcome even if the caller gives up, so that the schedule never misses a write.
        """
        changes, now_ns, term = {}, self._view.time_ns(), self._term
        for payment in payments:
            change(transaction := Transaction(self._store, now_ns, author), payment)
            if transaction.savepoint():
                changes[payment.payment_id] = transaction

        async def submit() -> list[bool]:
            try:
                return (await submit_each(self._admission, [*changes.values()], term=term))[0]
            finally:
                self.refresh(payments)

        if not changes:
            self.refresh(payments)
            return set(), True
        are_accepted = await shielded(submit() if author in (CONNECTOR, NODE) else for_same_actor(submit))
        return set(compress(changes, are_accepted)), all(are_accepted)

    async def write_with_retries(
        self, author: str, payments: Sequence[Outgoing], change: Callable[[Transaction, Outgoing], None]
    ) -> None:
        """Repeat `write` after a refusal, because another refused group may have used up the IDs of a void."""
        for _ in range(CONFLICTS_MAX):
            _, is_complete = await self.write(author, payments, change)
            if is_complete:
                return
        raise UnknownOutcomeError("other writes changed this payment at the same time; try again")

    # --- the leader's own work ----------------------------------------------------------------------------------------

    async def cancel(self, payment: Outgoing, person: str, reason: str) -> None:
        """Refund an unsent payment for staff. Raises a ServiceError."""
        if self.awaits_statement(payment.partner):  # It may repeat a lost payment that was delivered.
            raise InvalidRequestError("payment_id: cannot be cancelled until the restore's lost period is reconciled")
        if not await self._refund(payment, person, reason):
            raise InvalidRequestError("payment_id: cannot be cancelled, because the partner may have received it")

    async def _cancel_for_payer(self, stored: StoredPayment) -> bool:
        payment = outgoing.outgoing_of(self._store, stored)
        return payment is not None and await self._refund(payment, "payer", "not sent: stopped by its payer")

    async def _refund(self, payment: Outgoing, author: str, reason: str) -> bool:
        """Refund a payment, or return False if a connector's claim comes first in the log. Raises a ServiceError."""

        def end(transaction: Transaction, payment: Outgoing) -> None:
            standing = self.read(transaction, payment)
            if standing.may_be_sent and not settling.stop_repeat(self._view, transaction, standing):
                booking.refund_unsent(self._view, transaction, standing, reason)

        await self.catch_up()
        await self.write_with_retries(author, [payment], end)
        after = outgoing.standing_of(self._store, payment)
        if after.needs_booking:  # In its own task, so that the audit log does not name this person for other payments.
            await shielded(self.book())
        return after.progress.state is OutgoingState.FAILED

    def awaits_statement(self, partner: str) -> bool:
        """Return whether a restore may have removed payments that this partner received."""
        store, restore = self._store, self._store.generation.position
        for currency in self.routes.currencies if restore else ():
            plan = self.routes.in_force(currency, self._view.time_ns())
            if plan is not None and partner in plan.partners and (restore, currency, partner) not in self._reconciled:
                if any(books.lost_days(store, currency, partner_account(store, currency, partner))):
                    return True
                self._reconciled.add((restore, currency, partner))
        return False

    async def schedule_rechecks(self, payments: Sequence[Outgoing]) -> None:
        """Request queries that outlast this leader and an outage of the partner. Raises a ServiceError."""
        now_ns = self._view.time_ns()
        for payment in payments:
            self.schedule.request_query(self.standing(payment), now_ns, now_ns + outgoing.DOUBT_NS)
        await self.write(CONNECTOR, payments, outgoing.store_recheck)

    async def _review_overdue(self) -> None:
        now_ns = self._view.time_ns()
        if now_ns < self._overdue_check_ns:
            return

        @cache  # After a partner's outage, many thousands of payments can be pending.
        def sent_by_ns(currency: str, partner: str) -> int:
            return now_ns - self.routes.partner(currency, partner, now_ns).review_after_s * 10**9

        awaits_statement = cache(self.awaits_statement)

        def is_overdue(standing: Standing) -> bool:
            payment, progress = standing.payment, standing.progress
            if progress.state is OutgoingState.NEEDS_REVIEW or progress.is_final:
                return False
            if not standing.may_have_left and awaits_statement(payment.partner):  # It may repeat a lost payment.
                return False
            return (progress.send_time_ns or standing.due_ns) <= sent_by_ns(payment.currency, payment.partner)

        standings = (entry.standing for entry in self.schedule.entries.values())
        overdue = [*islice((one.payment for one in standings if is_overdue(one)), BATCH_MAX)]
        self._overdue_check_ns = now_ns + OVERDUE_CHECK_NS if len(overdue) < BATCH_MAX else 0

        def flag(transaction: Transaction, payment: Outgoing) -> None:
            if not is_overdue(standing := self.read(transaction, payment)):
                return
            if standing.may_be_sent:  # No partner has seen it, so staff would have nothing to find out.
                if not settling.stop_repeat(self._view, transaction, standing):
                    self._job.attempt(payment.name, booking.refund_unsent, self._view, transaction, standing, _NOT_SENT)
            else:
                transaction.put(PROGRESS, payment.key, replace(standing.progress, state=OutgoingState.NEEDS_REVIEW))

        await self.write(NODE, overdue, flag)

    async def book(self) -> None:
        """Book the final states and reversals that were recorded without their transfers."""
        now_ns = self._view.time_ns()
        due = [*islice((one for one in self.schedule.to_book.values() if one.book_time_ns <= now_ns), BATCH_MAX)]
        if not due:
            return
        standings = [outgoing.standing_of(self._store, entry.standing.payment) for entry in due]
        refunds = {one.payment for one in standings if one.needs_booking and not one.is_reserved}
        finals = {
            one.payment: one.progress for one in standings if one.progress.tokens or outgoing.needs_index(one.progress)
        }
        packed = {
            one.payment: self._job.attempt(one.payment.name, booking.pack_booking, self._view, one)
            for one in standings
            if one.needs_booking
        }
        transfers = b"".join(filter(None, packed.values()))
        for entry in due:  # Concurrent calls skip these.
            entry.book_time_ns = now_ns + BOOKING_PAUSE_NS
        refused = {payment for payment, legs in packed.items() if legs is None}

        def close(transaction: Transaction, payment: Outgoing) -> None:
            if payment in refunds and payment not in refused:
                follow_up = transaction.read_or_empty(FOLLOW_UP, payment.key)
                if booking.find_refund(self._view, payment)[1] is None:
                    refused.add(payment)
                elif follow_up.is_open:
                    transaction.put(FOLLOW_UP, payment.key, replace(follow_up, is_open=False, is_refunded=True))

        try:
            # Tokens and references come first, because a new leader finds only unbooked payments.
            await self.write(NODE, [*finals], lambda draft, one: booking.keep_results(draft, one, finals[one]))
            if transfers:
                await self._admission.submit(transfers=transfers)
            await self.write(NODE, [one.payment for one in standings], close)
        finally:
            for entry in due:
                if entry.standing.payment not in refused:
                    entry.book_time_ns = 0
