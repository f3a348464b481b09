"""Gives a connector the outgoing payments to send and to query. Each intent to send is logged before the response."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import compress

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import UNSET
from msgspec.structs import replace

from node.ledger.columns import AccountFlag, Column
from node.products.rails.jobs.engine import CLAIMS_MAX, CONNECTOR, JOB, NODE, OutgoingEngine, shielded
from node.products.rails.records import outgoing
from node.products.rails.records.outgoing import PROGRESS, Outgoing, OutgoingState, Standing
from node.products.rails.rules import booking, settling
from node.products.rails.rules.schedule import LEASE_NS
from node.service.accounts import status
from node.service.payments import screening
from node.service.payments.screening import BlockedParties
from node.service.product import NodeParts
from node.service.records.transaction import Transaction
from node.service.rpc.errors import ServiceError
from node.service.supervision import Jobs

_STOPPED = "not sent: one of its accounts is frozen"  # also for a blocked party, because other staff read it
_FROZEN, _FLAGS = int(AccountFlag.FROZEN), int(Column.FLAGS)
_Claimed = tuple[list[Standing], list[Standing]]  # to send, and to query


class Claims:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._store, self._admission = parts.view, parts.view.store, parts.admission
        self._engine, self._job = parts.shared(OutgoingEngine), parts.view.cached(Jobs)[JOB]
        self._blocked = self._view.cached(BlockedParties)
        self._claims: dict[str, asyncio.Task[_Claimed]] = {}  # those that are running, by ID

    async def claim(self, capacities: Sequence[pb.Capacity], claim_id: str = "") -> _Claimed:
        """Return the payments to send and those to query. Raises a ServiceError.

        A retry waits for an attempt with the same ID that is still running, and gets its result.
        """
        if not claim_id:
            return await self._claim(capacities, "")
        if (task := self._claims.get(claim_id)) is None:
            task = self._claims[claim_id] = asyncio.create_task(self._claim(capacities, claim_id))
            task.add_done_callback(lambda _: self._claims.pop(claim_id, None))
        return await shielded(task)

    async def _claim(self, capacities: Sequence[pb.Capacity], claim_id: str) -> _Claimed:
        """Return a payment for sending only if this call wrote or renewed its intent, and no freeze or block precedes
        that in the log. A stopped payment is refunded, unless another attempt may have returned it.
        """
        term = self._admission.ready_term
        await self._engine.catch_up()
        while claim_id and self._engine.is_loading:  # An earlier attempt's payments may be among the last to be read.
            await asyncio.sleep(0)
            await self._engine.catch_up()
        if claim_id and not 0 < term == self._admission.ready_term:  # An empty response would end the retries.
            raise self._admission.not_leader()
        for one in capacities:
            if one.has_callbacks:
                self._engine.schedule.expect_callbacks(one.partner, self._view.time_ns())
        senders = () if self._job.is_paused() else capacities
        if self._store.generation.position:
            senders = [one for one in senders if not self._engine.awaits_statement(one.partner)]
        if claim_id and (repeated := await self._claim_again(senders, claim_id)):
            return repeated, []
        unsent = [one for each in senders for one in self._engine.schedule.take_sends(each.partner, each.sends_max)]
        sends = await self._intend_or_set_aside(unsent, claim_id)
        versions = {one.payment.key: one.version for one in sends}

        def withdraw(transaction: Transaction, payment: Outgoing) -> None:
            # A newer version means that a retry may have returned the payment.
            if (standing := self._engine.read(transaction, payment)).version == versions[payment.key]:
                booking.refund_unsent(self._view, transaction, standing, _STOPPED)

        # A freeze that was on its way into the log has been applied by now.
        while late := self._stopped_among([one.payment for one in sends]):
            sends = [one for one in sends if one.payment.payment_id not in late]
            with suppress(ServiceError):  # They then stay reserved, like any payment whose claim was lost.
                await self._engine.write_with_retries(NODE, [*late.values()], withdraw)
        now_ns = self._view.time_ns()
        queries = [
            one for c in capacities for one in self._engine.schedule.lease_queries(c.partner, c.queries_max, now_ns)
        ]
        return sends, queries

    async def _claim_again(self, senders: Sequence[pb.Capacity], claim_id: str) -> list[Standing]:
        """Return the sends of an earlier attempt whose response was lost, for example because its leader died.

        Their intents are written again, so that the earlier attempt can no longer withdraw them. Stopped payments are
        left out but not refunded, because this call may be a late copy of one that the connector has acted on.
        """
        if not (lost := self._engine.schedule.claimed_by({one.partner for one in senders}, claim_id)[:CLAIMS_MAX]):
            return []
        stopped = self._stopped_among(lost)

        def renew(transaction: Transaction, payment: Outgoing) -> None:
            progress = (standing := self._engine.read(transaction, payment)).progress
            is_leased = transaction.now_ns < progress.send_time_ns + LEASE_NS
            if is_leased and standing.is_reserved and progress.state is OutgoingState.SENDING:
                transaction.put(PROGRESS, payment.key, progress)

        written, _ = await self._engine.write(CONNECTOR, [one for one in lost if one.payment_id not in stopped], renew)
        written -= self._stopped_among(lost).keys()
        renewed = [self._engine.standing(one) for one in lost if one.payment_id in written]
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
                self._engine.forget()  # The payments have left the queue.
                raise

        async def alone(one: Standing) -> list[Standing]:
            try:
                with suppress(ServiceError):  # Raising it would lose the claims of the other payments.
                    return await self._intend([one], claim_id)
            except Exception as error:
                self._engine.schedule.take_again([one.payment])
                self._engine.set_aside(one.payment.payment_id, error)
            return []

        return [one for sends in await shielded(asyncio.gather(*map(alone, unsent))) for one in sends]

    async def _intend(self, unsent: Sequence[Standing], claim_id: str) -> list[Standing]:
        """Write the intents to send, and return the payments for which the ledger accepted one."""
        store, now_ns, payments = self._store, self._view.time_ns(), [one.payment for one in unsent]
        intended, stopped, restore = list[Standing](), self._stopped_among(payments), store.generation.position

        def sending(one: Standing) -> Standing:
            intent = replace(one.progress, state=OutgoingState.SENDING, send_time_ns=now_ns, claim_id=claim_id or UNSET)
            return outgoing.advanced(one, intent)

        def intend(transaction: Transaction, payment: Outgoing) -> None:
            if not (standing := self._engine.read(transaction, payment)).may_be_sent:
                return
            if restore and settling.stop_repeat(self._view, transaction, standing):
                return
            if payment.payment_id in stopped:
                booking.refund_unsent(self._view, transaction, standing, _STOPPED)
            else:
                intended.append(sending(standing))
                transaction.put(PROGRESS, payment.key, intended[-1].progress)

        has_repeat = restore and any(settling.is_repeat(store, one) for one in payments)
        is_usual = not (stopped or has_repeat or store.ended_among([one.reference for one in payments]))
        if unsent and is_usual and all(await self._engine.advance(steps := [(one, sending(one)) for one in unsent])):
            return [after for _, after in steps]
        self._engine.schedule.take_again(payments)  # A refused batch has queued them, but no other claim may take them.
        written, _ = await self._engine.write(CONNECTOR, payments, intend)
        return [one for one in intended if one.payment.payment_id in written]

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
