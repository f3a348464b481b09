"""Moves outgoing payments through their states on the leader: claims, reports, reviews and bookings.

A new leader finds the pending payments from the ledger's open reservations and the follow-up records. No lock orders
the writes, because each one replaces the version that it read (records/outgoing.py).

Claims and reports are first written for a whole batch, from the states in the schedule (`_advance`). If the ledger
refuses the batch, each payment is read again and gets its own transaction (`_write`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache, partial
from itertools import compress, islice
from typing import TypeVar

from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import UNSET
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.products.rails.records import outgoing
from node.products.rails.records.outgoing import FOLLOW_UP, PROGRESS, Outgoing, OutgoingState, Standing
from node.products.rails.rules import booking, books, settling, waiting
from node.products.rails.rules.schedule import LEASE_NS, OutgoingSchedule
from node.products.rails.terms import partner_account, routes_of
from node.service import sources
from node.service.accounts import status
from node.service.approvals.proposals import PROPOSAL
from node.service.payments import screening, waits
from node.service.payments.log_follower import LogFollower, Reserved
from node.service.payments.screening import BlockedParties
from node.service.payments.stops import PartnerStops
from node.service.product import NodeParts
from node.service.records.transaction import Transaction, submit_each
from node.service.rpc.audit import for_same_actor
from node.service.rpc.errors import InvalidRequestError, ServiceError, UnknownOutcomeError
from node.service.supervision import SET_ASIDE_S, Jobs
from node.storage.books.ledger_store import StoredPayment

_log = logging.getLogger("kibubu.service")
BATCH_MAX = 200  # payments in one call or log entry
JOB, POLL_S = "partner-payments", 0.2
OVERDUE_CHECK_NS = 5 * 10**9
BOOKING_PAUSE_NS = 600 * 10**9  # after the ledger has refused a refund
CONFLICTS_MAX = 5
_CONNECTOR, _NODE = "connector", "kibubu"  # the authors of records
_NOT_SENT = "not sent: no connector took it in time"
_STOPPED = "not sent: one of its accounts is frozen"  # also for a blocked party, because other staff read it
_FROZEN, _FLAGS = int(AccountFlag.FROZEN), int(Column.FLAGS)
_PROPOSAL_MARK, _REPORT_MARK = PROPOSAL.wire_name, waiting.REPORTED.encode()
_OPEN_OUTCOMES = (pb.OUTCOME_UNKNOWN, pb.OUTCOME_ACCEPTED)
T = TypeVar("T")
_Claimed = tuple[list[Standing], list[Standing]]  # to send, and to query
_Pending = Reserved | int  # a payment as the log shows it, or its ID


async def _shielded(work: Awaitable[T]) -> T:
    """Finish the work even if the caller gives up. `asyncio.shield` would then log a lost leadership as an error."""
    task = asyncio.ensure_future(work)
    task.add_done_callback(lambda done: done.cancelled() or done.exception())
    await asyncio.wait([task])
    return task.result()


class OutgoingEngine:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._barrier = parts.barrier
        self.routes, self._blocked = routes_of(self._view), self._view.cached(BlockedParties)
        self.schedule, self._search = OutgoingSchedule(), outgoing.SettledSearch(self._view)
        self._follower = LogFollower(
            self._store, (TransferCode.AIRTIME, TransferCode.PRINCIPAL),
            lambda new: new["status"] == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED,
            timed=False, on_commands=self._note_commands,
        )  # fmt: skip
        self._job = parts.view.cached(Jobs)[JOB]
        self._unread: list[_Pending] = []  # the payments that are set aside
        self._retry_at, self._reconciled = 0.0, set[tuple[int, str, str]]()
        self._claims: dict[str, asyncio.Task[_Claimed]] = {}  # those that are running, by ID
        self._following = asyncio.Lock()
        self._term = 0  # the term for which the schedule was built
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
            await self._book()
            await self._schedule_rechecks(self._search.step())
        except ServiceError as error:
            _log.warning("outgoing payments could not be updated, and will be retried: %s", type(error).__name__)

    async def catch_up(self) -> None:
        """Bring the schedule up to date with the applied log, even if the caller gives up."""
        await _shielded(self._follow())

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
                self._term = 0  # Payments may have been skipped, so the next call starts again.
                raise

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
        partner_of = cache(partial(outgoing.partner_name, store))
        for one in news:
            try:
                if isinstance(one, int):
                    payment = outgoing.find_outgoing(view, one)
                else:
                    payment = outgoing.outgoing_from(
                        store, one.record, one.legs, one.payment_reference, one.timestamp_ns, partner_of
                    )
                if payment is not None:
                    self.schedule.update(standing := outgoing.standing_of(store, payment), now_ns)
                    if payment.payment_id in self._doubts:
                        self.schedule.request_query(standing, now_ns, self._doubts.pop(payment.payment_id))
            except Exception as error:
                self._set_aside(one, error)

    def _set_aside(self, payment: _Pending, error: Exception) -> None:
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

    def _refresh(self, payments: Iterable[Outgoing]) -> None:
        now_ns = self._view.time_ns()
        for payment in payments:
            self.schedule.update(outgoing.standing_of(self._store, payment), now_ns)

    def _read(self, transaction: Transaction, payment: Outgoing) -> Standing:
        return outgoing.standing_of(self._store, payment, transaction)

    def _standing(self, payment: Outgoing) -> Standing:
        """Return a pending payment's state as it was last read, and read that of any other payment."""
        entry = self.schedule.entries.get(payment.payment_id)
        return entry.standing if entry is not None else outgoing.standing_of(self._store, payment)

    async def _advance(self, steps: Sequence[tuple[Standing, Standing]]) -> bool:
        """Log each payment's step to its next state in one atomic group, and return whether the ledger accepted it."""
        if not steps or self._store.rules < ATOMIC_GROUPS:
            return False
        transaction, term = Transaction(self._store, self._view.time_ns(), _CONNECTOR), self._term
        writes = [(before.payment.key, after.progress, before.version) for before, after in steps]
        transaction.many = PROGRESS.put_all(writes, _CONNECTOR)
        ended = [after for _, after in steps if not after.is_reserved]
        transaction.transfers = booking.pack_each_end(self._view, ended) if ended else b""
        for one in ended:
            booking.keep_results(transaction, one.payment, one.progress)

        async def submit() -> bool:
            is_accepted = False
            try:
                (is_accepted,), _ = await submit_each(self._admission, [transaction], term=term)
            finally:
                schedule, now_ns = self.schedule, self._view.time_ns()
                for before, after in steps:  # A state that the schedule has read meanwhile may show a later write.
                    entry = schedule.entries.get(before.payment.payment_id)
                    is_known = is_accepted and entry is not None and entry.standing is before
                    schedule.update(after if is_known else outgoing.standing_of(self._store, before.payment), now_ns)
            return is_accepted

        return await _shielded(submit())

    async def _write(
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
                self._refresh(payments)

        if not changes:
            self._refresh(payments)
            return set(), True
        are_accepted = await _shielded(submit() if author in (_CONNECTOR, _NODE) else for_same_actor(submit))
        return set(compress(changes, are_accepted)), all(are_accepted)

    async def _write_with_retries(
        self, author: str, payments: Sequence[Outgoing], change: Callable[[Transaction, Outgoing], None]
    ) -> None:
        """Repeat `_write` after a refusal, because another refused group may have used up the IDs of a void."""
        for _ in range(CONFLICTS_MAX):
            _, is_complete = await self._write(author, payments, change)
            if is_complete:
                return
        raise UnknownOutcomeError("other writes changed this payment at the same time; try again")

    # --- the connectors' calls ----------------------------------------------------------------------------------------

    async def claim(self, capacities: Sequence[pb.Capacity], claim_id: str = "") -> _Claimed:
        """Return the payments to send and those to query. Raises a ServiceError.

        A retry waits for an attempt with the same ID that is still running, and gets its result.
        """
        if not claim_id:
            return await self._claim(capacities, "")
        if (task := self._claims.get(claim_id)) is None:
            task = self._claims[claim_id] = asyncio.create_task(self._claim(capacities, claim_id))
            task.add_done_callback(lambda _: self._claims.pop(claim_id, None))
        return await _shielded(task)

    async def _claim(self, capacities: Sequence[pb.Capacity], claim_id: str) -> _Claimed:
        """Return a payment for sending only if this call wrote or renewed its intent, and no freeze or block precedes
        that in the log. A stopped payment is refunded, unless another attempt may have returned it.
        """
        term = self._admission.ready_term
        await self.catch_up()
        if claim_id and not 0 < term == self._admission.ready_term:  # An empty response would end the retries.
            raise self._admission.not_leader()
        senders = () if self._job.is_paused() else capacities
        if self._store.generation.position:
            senders = [one for one in senders if not self._awaits_statement(one.partner)]
        if claim_id and (repeated := await self._claim_again(senders, claim_id)):
            return repeated, []
        unsent = [one for each in senders for one in self.schedule.take_sends(each.partner, each.sends_max)]
        sends = await self._intend_or_set_aside(unsent, claim_id)
        versions = {one.payment.key: one.version for one in sends}

        def withdraw(transaction: Transaction, payment: Outgoing) -> None:
            # A newer version means that a retry may have returned the payment.
            if (standing := self._read(transaction, payment)).version == versions[payment.key]:
                booking.refund_unsent(self._view, transaction, standing, _STOPPED)

        # A freeze that was on its way into the log has been applied by now.
        while late := self._stopped_among([one.payment for one in sends]):
            sends = [one for one in sends if one.payment.payment_id not in late]
            with suppress(ServiceError):  # They then stay reserved, like any payment whose claim was lost.
                await self._write_with_retries(_NODE, [*late.values()], withdraw)
        now_ns = self._view.time_ns()
        queries = [one for c in capacities for one in self.schedule.lease_queries(c.partner, c.queries_max, now_ns)]
        return sends, queries

    async def _claim_again(self, senders: Sequence[pb.Capacity], claim_id: str) -> list[Standing]:
        """Return the sends of an earlier attempt whose response was lost, for example because its leader died.

        Their intents are written again, so that the earlier attempt can no longer withdraw them. Stopped payments are
        left out but not refunded, because this call may be a late copy of one that the connector has acted on.
        """
        if not (lost := self.schedule.claimed_by({one.partner for one in senders}, claim_id)[:BATCH_MAX]):
            return []
        stopped = self._stopped_among(lost)

        def renew(transaction: Transaction, payment: Outgoing) -> None:
            progress = (standing := self._read(transaction, payment)).progress
            is_leased = transaction.now_ns < progress.send_time_ns + LEASE_NS
            if is_leased and standing.is_reserved and progress.state is OutgoingState.SENDING:
                transaction.put(PROGRESS, payment.key, progress)

        written, _ = await self._write(_CONNECTOR, [one for one in lost if one.payment_id not in stopped], renew)
        written -= self._stopped_among(lost).keys()
        renewed = [self._standing(one) for one in lost if one.payment_id in written]
        return [one for one in renewed if one.progress.state is OutgoingState.SENDING]

    async def _intend_or_set_aside(self, unsent: Sequence[Standing], claim_id: str) -> list[Standing]:
        """Call `_intend`. After an unexpected error, try each payment alone and set aside those that fail.

        This cannot send a payment twice, because `_intend` never replaces an intent.
        """
        try:
            return await self._intend(unsent, claim_id)
        except ServiceError:  # The failed write has returned the unsent payments to the queue.
            raise
        except Exception as error:
            try:
                self._job.report("could not claim a batch, and retries its payments singly", error)
            except Exception:
                self._term = 0  # The payments have left the queue, so the next call reads them again.
                raise

        async def alone(one: Standing) -> list[Standing]:
            try:
                with suppress(ServiceError):  # Raising it would lose the claims of the other payments.
                    return await self._intend([one], claim_id)
            except Exception as error:
                self.schedule.take_again([one.payment])
                self._set_aside(one.payment.payment_id, error)
            return []

        return [one for sends in await _shielded(asyncio.gather(*map(alone, unsent))) for one in sends]

    async def _intend(self, unsent: Sequence[Standing], claim_id: str) -> list[Standing]:
        """Write the intents to send, and return the payments for which the ledger accepted one."""
        store, now_ns, payments = self._store, self._view.time_ns(), [one.payment for one in unsent]
        intended, stopped, restore = list[Standing](), self._stopped_among(payments), store.generation.position

        def sending(one: Standing) -> Standing:
            intent = replace(one.progress, state=OutgoingState.SENDING, send_time_ns=now_ns, claim_id=claim_id or UNSET)
            return outgoing.advanced(one, intent)

        def intend(transaction: Transaction, payment: Outgoing) -> None:
            if not (standing := self._read(transaction, payment)).may_be_sent:
                return
            if restore and settling.stop_repeat(self._view, transaction, standing):
                return
            if payment.payment_id in stopped:
                booking.refund_unsent(self._view, transaction, standing, _STOPPED)
            else:
                intended.append(sending(standing))
                transaction.put(PROGRESS, payment.key, intended[-1].progress)

        has_repeat = restore and any(settling.is_repeat(store, one) for one in payments)
        is_usual = not (stopped or has_repeat or any(map(store.pending_end, [one.reference for one in payments])))
        if is_usual and await self._advance(steps := [(one, sending(one)) for one in unsent]):
            return [after for _, after in steps]
        self.schedule.take_again(payments)  # A refused batch has queued them, but no other claim may take them.
        written, _ = await self._write(_CONNECTOR, payments, intend)
        return [one for one in intended if one.payment.payment_id in written]

    def _awaits_statement(self, partner: str) -> bool:
        """Return whether a restore may have removed payments that this partner received."""
        store, restore = self._store, self._store.generation.position
        for currency in self.routes.currencies if restore else ():
            plan = self.routes.in_force(currency, self._view.time_ns())
            if plan is not None and partner in plan.partners and (restore, currency, partner) not in self._reconciled:
                if any(books.lost_days(store, currency, partner_account(store, currency, partner))):
                    return True
                self._reconciled.add((restore, currency, partner))
        return False

    def _stopped_among(self, payments: Sequence[Outgoing]) -> dict[int, Outgoing]:
        """Return the payments that a freeze or a block stops, by ID."""
        accounts = [*{number for one in payments for number in (one.payer_account, one.partner_account)}]
        frozen = set(compress(accounts, self._store.columns[accounts, _FLAGS] & _FROZEN)) if accounts else set()
        has_blocks = bool(self._blocked.marks)
        return {
            one.payment_id: one
            for one in payments
            if one.payer_account in frozen
            or one.partner_account in frozen
            or ((has_blocks or one.destination is not None) and self._is_blocked(one))
        }

    def _is_blocked(self, payment: Outgoing) -> bool:
        if payment.wait_s and status.is_blocked(self._store, payment.payer_account):
            return True
        if payment.destination is None:
            return self._blocked.has(payment.recipient)
        is_blocked = self._blocked.has(payment.recipient, payment.destination.name)
        return is_blocked or bool(screening.named_party_refusal(self._view, payment.leg_ids[0]))

    async def report(self, reports: Sequence[pb.Report]) -> list[Standing | None]:
        """Record the reports and book their results. None stands for an ignored report. Raises a ServiceError."""
        await self.catch_up()
        found = [*map(self._reported_payment, reports)]
        if not all(found):  # A replaced leader does not know what its successor has sent.
            await self._barrier()
            found = [*map(self._reported_payment, reports)]
        reported, answered = dict[int, tuple[Outgoing, list[pb.Report]]](), set[int]()
        for payment, report in zip(found, reports, strict=True):
            if payment is not None:
                reported.setdefault(payment.payment_id, (payment, []))[1].append(report)
                if report.outcome not in _OPEN_OUTCOMES:
                    answered.add(payment.payment_id)
        # Callers need the state after booking. An entry that has left the schedule still has it, which saves a read.
        entries = self.schedule.entries_of(reported)
        done = await self._record_together([(entry.standing, reported[number][1]) for number, entry in entries.items()])
        await self._record_singly({number: one for number, one in reported.items() if number not in done})
        left, now_ns = self.schedule.entries_of(reported), self._view.time_ns()
        for number, entry in left.items():
            self.schedule.end_lease(entry, now_ns, is_answered=number in answered)
        self._refresh(one.standing.payment for one in left.values() if not one.standing.is_pending)
        await self._book()
        standings = {number: entry.standing for number, entry in (entries | left).items()}
        return [None if one is None else standings.get(one.payment_id) or self._standing(one) for one in found]

    async def _record_together(self, reported: Iterable[tuple[Standing, list[pb.Report]]]) -> set[int]:
        """Record the reports that are a sent payment's next step, and return the IDs of those payments."""
        steps, done, restore = [], set[int](), self._store.generation.position
        for before, own in reported:
            payment, is_open = before.payment, before.may_have_left and before.is_reserved and not before.needs_booking
            if not is_open or len(own) > 1 or (restore and payment.kind == PaymentKind.SEND_TO_WALLET):
                continue
            if self._store.pending_end(payment.reference):  # The schedule has not seen the reservation's end.
                continue
            if (progress := outgoing.after_report(payment, before.progress, own[0])) != before.progress:
                steps.append((before, outgoing.advanced(before, progress)))
            elif 0 < before.version == PROGRESS.version(self._store, payment.key):
                done.add(payment.payment_id)
        if await self._advance(steps):
            done.update(one.payment.payment_id for one, _ in steps)
        return done

    async def _record_singly(self, reported: dict[int, tuple[Outgoing, list[pb.Report]]]) -> None:
        with_booking = self._store.rules >= ATOMIC_GROUPS

        def record(transaction: Transaction, payment: Outgoing) -> None:
            for report in reported[payment.payment_id][1]:
                self._record(transaction, payment, report, with_booking=with_booking)

        # A follow-up is written only after the final state, so several reports on one payment need another pass.
        has_repeats = any(len(own) > 1 for _, own in reported.values())
        for _ in range(CONFLICTS_MAX):
            written, is_complete = await self._write(_CONNECTOR, [one for one, _ in reported.values()], record)
            if is_complete and not (written and has_repeats):
                return
            with_booking &= is_complete  # A refused transfer must not keep the partner's answer out of the log.
        raise UnknownOutcomeError("other writes changed these payments at the same time; report them again")

    def _reported_payment(self, report: pb.Report) -> Outgoing | None:
        """Return the payment to which a report applies. A partial return must not refund the whole amount."""
        payment, returned = self._sent_payment(report.partner, report.payment_id), report.returned_minor
        if payment and returned and (returned, report.returned_currency) != (payment.amount_minor, payment.currency):
            return None
        return payment

    def _record(self, transaction: Transaction, payment: Outgoing, report: pb.Report, *, with_booking: bool) -> None:
        """Write what a report changes, and with `with_booking` also the transfers that follow from it."""
        progress = transaction.read(PROGRESS, payment.key) or outgoing.Progress(payment_id=f"{payment.payment_id:032x}")
        if self._store.generation.position and payment.kind == PaymentKind.SEND_TO_WALLET:
            # The connector reports the transfer ID first, and sends only if the payment stays in its state.
            is_unsent = report.outcome == pb.OUTCOME_UNKNOWN and not (progress.provider_reference or progress.is_final)
            reference = report.provider_reference if is_unsent else ""
            if reference and settling.stop_repeat(self._view, transaction, self._read(transaction, payment), reference):
                return
            if settling.is_stopped_repeat(progress) and report.detail.startswith("not sent:"):
                return  # This says nothing about the transfer before the restore.
        if not progress.is_final:
            progress = outgoing.after_report(payment, progress, report)
            transaction.put_if_changed(PROGRESS, payment.key, progress)
            if progress.is_final and with_booking:
                booking.add_end(self._store, transaction, payment, progress)
        elif PROGRESS.read(self._store, payment.key) == progress:
            if report.provider_reference and not progress.provider_reference:  # Staff decided before any answer came.
                named = replace(progress, provider_reference=outgoing.provider_reference_of(report.provider_reference))
                transaction.put_if_changed(PROGRESS, payment.key, named)
                outgoing.keep_reference(transaction, payment, named)
            before = transaction.read_or_empty(FOLLOW_UP, payment.key)
            if (after := outgoing.after_late_report(progress, before, report)) != before:
                transaction.put(FOLLOW_UP, payment.key, after)
                if with_booking:
                    self._job.attempt(payment.name, booking.add_refund, self._view, transaction, payment)
            if progress.state is OutgoingState.SETTLED and not after.is_reversed:  # Staff may have settled it first.
                units = outgoing.printable(report.units, outgoing.UNITS_LENGTH_MAX)
                tokens = progress.tokens or outgoing.tokens_of(report)
                booking.keep_tokens(transaction, payment, tokens, progress.units or units)

    async def request_queries(self, requests: Sequence[pb.QueryRequest]) -> int:
        """Make the payments due for a query, and return how many were found."""
        await self._barrier()
        await self.catch_up()
        count, doubted, now_ns = 0, [], self._view.time_ns()
        for one in requests:
            reference = outgoing.provider_reference_of(one.provider_reference)
            payment = self.schedule.note_callback(one.partner, reference, now_ns)
            payment = payment or outgoing.find_refunded(self._view, one.partner, reference)
            if (payment := payment or self._sent_payment(one.partner, one.payment_id)) is not None:
                standing = self._standing(payment)
                # A callback that only confirms a delivery needs no query once that delivery has been reported.
                is_optional = not (one.denies_delivery or one.payment_id or standing.progress.is_final)
                self.schedule.request_query(standing, now_ns, is_optional=is_optional)
                count += 1
                if outgoing.is_doubted(standing.progress, denies_delivery=one.denies_delivery):
                    doubted.append(payment)
            elif reference and one.denies_delivery:
                self._search.want(one.partner, reference)
        await self._schedule_rechecks(doubted)
        return count

    async def _schedule_rechecks(self, payments: Sequence[Outgoing]) -> None:
        """Request queries that outlast this leader and an outage of the partner. Raises a ServiceError."""
        now_ns = self._view.time_ns()
        for payment in payments:
            self.schedule.request_query(self._standing(payment), now_ns, now_ns + outgoing.DOUBT_NS)
        await self._write(_CONNECTOR, payments, outgoing.store_recheck)

    def _sent_payment(self, partner: str, raw_id: bytes) -> Outgoing | None:
        """Return the payment if this partner may have received it."""
        payment_id = int.from_bytes(raw_id, "big") if len(raw_id) == 16 else 0
        entry = self.schedule.entries.get(payment_id)
        if entry is not None and entry.standing.may_have_left:
            return entry.standing.payment if entry.standing.payment.partner == partner else None
        payment = outgoing.find_outgoing(self._view, payment_id)
        if payment is None or payment.partner != partner:
            return None
        return payment if outgoing.standing_of(self._store, payment).may_have_left else None

    # --- the leader's own work ----------------------------------------------------------------------------------------

    async def cancel(self, payment: Outgoing, person: str, reason: str) -> None:
        """Refund an unsent payment for staff. Raises a ServiceError."""
        if self._awaits_statement(payment.partner):  # It may repeat a lost payment that was delivered.
            raise InvalidRequestError("payment_id: cannot be cancelled until the restore's lost period is reconciled")
        if not await self._refund(payment, person, reason):
            raise InvalidRequestError("payment_id: cannot be cancelled, because the partner may have received it")

    async def _cancel_for_payer(self, stored: StoredPayment) -> bool:
        payment = outgoing.outgoing_of(self._store, stored)
        return payment is not None and await self._refund(payment, "payer", "not sent: stopped by its payer")

    async def _refund(self, payment: Outgoing, author: str, reason: str) -> bool:
        """Refund a payment, or return False if a connector's claim comes first in the log. Raises a ServiceError."""

        def end(transaction: Transaction, payment: Outgoing) -> None:
            standing = self._read(transaction, payment)
            if standing.may_be_sent and not settling.stop_repeat(self._view, transaction, standing):
                booking.refund_unsent(self._view, transaction, standing, reason)

        await self.catch_up()
        await self._write_with_retries(author, [payment], end)
        after = outgoing.standing_of(self._store, payment)
        if after.needs_booking:  # In its own task, so that the audit log does not name this person for other payments.
            await _shielded(self._book())
        return after.progress.state is OutgoingState.FAILED

    async def _review_overdue(self) -> None:
        now_ns = self._view.time_ns()
        if now_ns < self._overdue_check_ns:
            return

        @cache  # After a partner's outage, many thousands of payments can be pending.
        def sent_by_ns(currency: str, partner: str) -> int:
            return now_ns - self.routes.partner(currency, partner, now_ns).review_after_s * 10**9

        awaits_statement = cache(self._awaits_statement)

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
            if not is_overdue(standing := self._read(transaction, payment)):
                return
            if standing.may_be_sent:  # No partner has seen it, so staff would have nothing to find out.
                if not settling.stop_repeat(self._view, transaction, standing):
                    self._job.attempt(payment.name, booking.refund_unsent, self._view, transaction, standing, _NOT_SENT)
            else:
                transaction.put(PROGRESS, payment.key, replace(standing.progress, state=OutgoingState.NEEDS_REVIEW))

        await self._write(_NODE, overdue, flag)

    async def _book(self) -> None:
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
            await self._write(_NODE, [*finals], lambda draft, one: booking.keep_results(draft, one, finals[one]))
            if transfers:
                await self._admission.submit(transfers=transfers)
            await self._write(_NODE, [one.payment for one in standings], close)
        finally:
            for entry in due:
                if entry.standing.payment not in refused:
                    entry.book_time_ns = 0
