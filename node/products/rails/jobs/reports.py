"""Records what a connector reports about the payments that it has sent, and the queries that it requests."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind
from node.products.rails.jobs.engine import BATCH_MAX, CONFLICTS_MAX, CONNECTOR, JOB, OutgoingEngine
from node.products.rails.records import outgoing
from node.products.rails.records.outgoing import FOLLOW_UP, PROGRESS, Outgoing, OutgoingState, Standing
from node.products.rails.rules import booking, settling
from node.service.product import NodeParts
from node.service.records.transaction import Transaction
from node.service.rpc.errors import UnknownOutcomeError
from node.service.supervision import Jobs

_OPEN_OUTCOMES = (pb.OUTCOME_UNKNOWN, pb.OUTCOME_ACCEPTED)


def _batches[T](items: Sequence[T]) -> list[Sequence[T]]:
    return [items[first : first + BATCH_MAX] for first in range(0, len(items), BATCH_MAX)]


class Reports:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._barrier = parts.view, parts.view.store, parts.barrier
        self._engine, self._job = parts.shared(OutgoingEngine), parts.view.cached(Jobs)[JOB]

    async def report(self, reports: Sequence[pb.Report]) -> list[Standing | None]:
        """Record the reports and book their results. None stands for an ignored report. Raises a ServiceError."""
        await self._engine.catch_up()
        found = [*map(self._reported_payment, reports)]
        if not all(found):  # A replaced leader does not know what its successor has sent.
            await self._barrier()
            found = [*map(self._reported_payment, reports)]
        reported, answered = dict[int, tuple[Outgoing, list[pb.Report]]](), set[int]()
        for payment, report in zip(found, reports, strict=True):
            if payment is not None:
                reported.setdefault(payment.payment_id, (payment, []))[1].append(report)
                if report.outcome not in _OPEN_OUTCOMES and not report.is_unclaimed:
                    answered.add(payment.payment_id)
        # Callers need the state after booking. An entry that has left the schedule still has it, which saves a read.
        entries = self._engine.schedule.entries_of(reported)
        done = await self._record_together([(entry.standing, reported[number][1]) for number, entry in entries.items()])
        for batch in _batches([one for one in reported.items() if one[0] not in done]):
            await self._record_singly(dict(batch))
        left, now_ns = self._engine.schedule.entries_of(reported), self._view.time_ns()
        for number, entry in left.items():
            self._engine.schedule.end_lease(entry, now_ns, is_answered=number in answered)
        self._engine.refresh(one.standing.payment for one in left.values() if not one.standing.is_pending)
        await self._engine.book()
        standings = {number: entry.standing for number, entry in (entries | left).items()}
        return [None if one is None else standings.get(one.payment_id) or self._engine.standing(one) for one in found]

    async def _record_together(self, reported: Sequence[tuple[Standing, list[pb.Report]]]) -> set[int]:
        """Record the reports that are a sent payment's next steps, and return the IDs of those payments."""
        # The schedule may not have seen the end of these reservations yet.
        ended = self._store.ended_among([one.payment.reference for one, _ in reported])
        steps, done, restore = [], set[int](), self._store.generation.position
        for before, own in reported:
            payment, is_open = before.payment, before.may_have_left and before.is_reserved and not before.needs_booking
            if not is_open or payment.reference in ended or (restore and payment.kind == PaymentKind.SEND_TO_WALLET):
                continue
            if len(own) > 1 and any(one.outcome not in _OPEN_OUTCOMES for one in own[:-1]):  # The rest are follow-ups.
                continue
            progress = before.progress
            for report in own:
                progress = outgoing.after_report(payment, progress, report)
            if progress != before.progress:
                steps.append((before, outgoing.advanced(before, progress)))
            elif 0 < before.version == PROGRESS.version(self._store, payment.key):
                done.add(payment.payment_id)
        batches = _batches(steps)
        for batch in compress(batches, await self._engine.advance(*batches)):
            done.update([one.payment.payment_id for one, _ in batch])
        return done

    async def _record_singly(self, reported: dict[int, tuple[Outgoing, list[pb.Report]]]) -> None:
        with_booking = self._store.rules >= ATOMIC_GROUPS

        def record(transaction: Transaction, payment: Outgoing) -> None:
            for report in reported[payment.payment_id][1]:
                self._record(transaction, payment, report, with_booking=with_booking)

        # A follow-up is written only after the final state, so several reports on one payment need another pass.
        has_repeats = any(len(own) > 1 for _, own in reported.values())
        for _ in range(CONFLICTS_MAX):
            written, is_complete = await self._engine.write(CONNECTOR, [one for one, _ in reported.values()], record)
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
        """Write a report's changes to the payment's records, and with `with_booking` also the resulting transfers."""
        progress = transaction.read(PROGRESS, payment.key) or outgoing.Progress(payment_id=f"{payment.payment_id:032x}")
        if self._store.generation.position and payment.kind == PaymentKind.SEND_TO_WALLET:
            # The connector reports the transfer ID first, and sends only if the payment stays in its state.
            is_unsent = report.outcome == pb.OUTCOME_UNKNOWN and not (progress.provider_reference or progress.is_final)
            reference = report.provider_reference if is_unsent else ""
            if reference and settling.stop_repeat(
                self._view, transaction, self._engine.read(transaction, payment), reference
            ):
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
        await self._engine.catch_up()
        count, doubted, now_ns = 0, [], self._view.time_ns()
        for one in requests:
            reference = outgoing.provider_reference_of(one.provider_reference)
            payment = self._engine.schedule.note_callback(one.partner, reference, now_ns)
            payment = payment or outgoing.find_refunded(self._view, one.partner, reference)
            if (payment := payment or self._sent_payment(one.partner, one.payment_id)) is not None:
                standing = self._engine.standing(payment)
                # A callback that only confirms a delivery needs no query once that delivery has been reported.
                is_optional = not (one.denies_delivery or one.payment_id or standing.progress.is_final)
                self._engine.schedule.request_query(standing, now_ns, is_optional=is_optional)
                count += 1
                if outgoing.is_doubted(standing.progress, denies_delivery=one.denies_delivery):
                    doubted.append(payment)
            elif reference and one.denies_delivery:
                self._engine.search.want(one.partner, reference)
        await self._engine.schedule_rechecks(doubted)
        return count

    def _sent_payment(self, partner: str, raw_id: bytes) -> Outgoing | None:
        """Return the payment if this partner may have received it."""
        payment_id = int.from_bytes(raw_id, "big") if len(raw_id) == 16 else 0
        entry = self._engine.schedule.entries.get(payment_id)
        if entry is not None and entry.standing.may_have_left:
            return entry.standing.payment if entry.standing.payment.partner == partner else None
        payment = outgoing.find_outgoing(self._view, payment_id)
        if payment is None or payment.partner != partner:
            return None
        return payment if outgoing.standing_of(self._store, payment).may_have_left else None
