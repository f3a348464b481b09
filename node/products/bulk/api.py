"""Carries out the API orders that submit and decide a batch, pays the batch, and reports its progress.

Every batch needs approval, and is paid one stored part at a time.

A row has one ID and one attempt. A business may send a rejected row again, so the original must never be paid later.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from itertools import count
from typing import cast

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatch, StoredBatchPart, SubmitBatch
from kibubu.business.v1.common_pb2 import REASON_INVALID, REASON_NOT_FOUND, REASON_TOO_LARGE, REASON_UNAVAILABLE
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_PAY_OUT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_FAILED, Operation

from node.ledger import layout
from node.ledger.records import reference_of
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import DAY_S, NS
from node.payments.plan import content_hash, derived_id
from node.products.bulk import rules
from node.products.bulk.jobs import TERMS, Engine, Payout
from node.products.bulk.records import Batches
from node.products.bulk.rules import API_BATCH, API_BATCH_PART, api_part_key, api_rows_of, repeats_of
from node.service.api_keys.keys import ApiKey
from node.service.limits import BATCH_ROW_BYTES_MAX, BATCH_START_DAYS_MAX, BULK_ROWS_MAX
from node.service.operations import paging, parties
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.lifecycle import OperationBatch
from node.service.operations.personal_data import add_names, current_name
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import Draft, id_in
from node.service.payments import history, screening
from node.service.payments.history import LONG_REFERENCE, receipt_text
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.rpc.errors import ServiceError

_HELD_TURN_NS = 5 * 10**9
_PARTS_AT_ONCE = 4  # over all batches, so that customers' payments still fit into the pipeline's queue


def _progress_of(draft: Draft, operation: Operation) -> StoredBatch:
    return draft.read_or_empty(API_BATCH, operation.operation_id)


def _keep_references(draft: Draft, part: StoredBatchPart) -> None:
    """Store the references that are too long for a payment record."""
    for row in part.rows:
        if not row.end_time_ns and row.reference != history.reference_beginning(row.reference):
            key = _content_hash(row)
            if not draft.version(LONG_REFERENCE, key):
                draft.put(LONG_REFERENCE, key, row.reference)


def row_payment_id(key: str, at: int) -> int:
    """Derive a row's ID from the secret hash in its part's key, so that no caller can use it up."""
    return derived_id(0, f"batch row {key}/{at}")


def _payout(view: LedgerView, payment_id: int, row: BatchRow) -> Payout:
    """Return a row's payout. The payee's account was fixed when the batch was submitted."""
    return Payout(
        payment_id, row.payer.account_number, row.payee.account_number,
        current_name(view, row.payee), row.amount_minor, row.reference, _content_hash(row),
    )  # fmt: skip


def _content_hash(row: BatchRow) -> int:
    return content_hash(TERMS.kind, row.payer.number, row.payee.number, row.amount_minor, row.currency, row.reference)


def _finish(operation: Operation, number: int, part: StoredBatchPart, accepted: list[BatchRow], draft: Draft) -> None:
    progress = _progress_of(draft, operation)
    if progress.parts_done != number:
        return
    progress.parts_done += 1
    if len(ended := [row for row in accepted if row.end_time_ns]) < len(accepted):
        progress.held_rows += len(accepted) - len(ended)
        progress.held_parts.append(number)
    _store(draft, operation, progress, number, part, ended)


def _store(
    draft: Draft, operation: Operation, progress: StoredBatch, number: int, part: StoredBatchPart, ended: list[BatchRow]
) -> None:
    paid = [row for row in ended if not row.HasField("refusal")]
    progress.paid_rows += len(paid)
    progress.rejected_rows += len(ended) - len(paid)
    progress.paid_minor += sum(row.amount_minor for row in paid)
    draft.append_unnamed(API_BATCH_PART, api_part_key(operation, number), part)
    draft.append(API_BATCH, operation.operation_id, progress)


def batch_operation(draft: Draft, key: ApiKey, batch_id: str) -> Operation:
    """Return the operation that submitted the batch. Raise RefusedError if the key has no such batch."""
    operation = draft.operation(id_in(batch_id))
    if operation is None or not operation.order.HasField("submit_batch") or not parties.concerns(key, operation):
        raise RefusedError(REASON_NOT_FOUND, "batch_id", "this API key has no such batch")
    return operation


def described_batch(draft: Draft, operation: Operation) -> accounts_pb2.PayoutBatch:
    batch, progress = accounts_pb2.PayoutBatch(), _progress_of(draft, operation)
    batch.CopyFrom(operation.batch)
    batch.create_time_ns, batch.end_time_ns = operation.create_time_ns, operation.end_time_ns
    batch.paid_rows, batch.rejected_rows = progress.paid_rows, batch.rows - batch.accepted_rows + progress.rejected_rows
    if operation.state == STATE_FAILED:
        batch.state, batch.rejected_rows = accounts_pb2.PAYOUT_BATCH_STATE_REJECTED, batch.rows
    elif operation.state == STATE_COMPLETED:
        batch.state = accounts_pb2.PAYOUT_BATCH_STATE_COMPLETED
    elif batch.decide_time_ns:
        batch.state = accounts_pb2.PAYOUT_BATCH_STATE_APPROVED
    else:
        batch.state = accounts_pb2.PAYOUT_BATCH_STATE_SUBMITTED
    return batch


async def get_batch(
    view: LedgerView, key: ApiKey, request: accounts_pb2.GetPayoutBatchRequest
) -> accounts_pb2.GetPayoutBatchResponse:
    draft = Draft(view.store, view.time_ns())
    operation = batch_operation(draft, key, request.batch_id)
    if operation.key_id != key.key_id:
        parties.require(key, RIGHT_READ, RIGHT_APPROVE)
    response = accounts_pb2.GetPayoutBatchResponse(batch=described_batch(draft, operation))
    if request.with_paid or request.with_rejected or request.with_waiting:
        wanted = (row if _is_wanted(request, row) else None for row in api_rows_of(draft, operation))
        rows, count = await paging.page_of(wanted, request.window, counted_max=operation.batch.rows)
        rows = [add_names(view, row) async for row in paging.paced(rows)]
        response.MergeFrom(accounts_pb2.GetPayoutBatchResponse(rows=rows, **count))
    if request.with_repeats and response.batch.state == accounts_pb2.PAYOUT_BATCH_STATE_SUBMITTED:
        for one in await asyncio.to_thread(repeats_of, Batches(view.store, view), operation):
            response.repeats.add(row=one.row, batch_id=one.batch_id, its_row=one.its_row)
    return response


def _is_wanted(request: accounts_pb2.GetPayoutBatchRequest, row: accounts_pb2.BatchRow) -> bool:
    if not row.end_time_ns:
        return request.with_waiting
    is_wanted = request.with_rejected if row.HasField("refusal") else request.with_paid
    return is_wanted and paging.is_within(request.window, row.end_time_ns)


class SubmitBatchKind(OrderKind):
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._operations, self._keys = parts.view, parts.operations, parts.keys
        self._engine = Engine(parts.view.store, parts.pipeline, parts.admission)
        self._slots = asyncio.Semaphore(_PARTS_AT_ONCE)
        self.prepare, self.store_slice = self._store_rows, self._store_slice

    async def _store_slice(self, key: ApiKey, operation: Operation, some: pb.BatchSlice) -> None:
        """Store the parts that this slice completes, and count all stored rows in the operation."""
        by_row = defaultdict[int, list[pb.NamedParty]](list)
        for one in operation.personal_context.named:
            by_row[one.row].append(one)
        if by_row:
            operation.ClearField("personal_context")  # So many names would not fit into an operation.
        parties.require(key, RIGHT_PAY_OUT)
        order, batch = operation.order.submit_batch, operation.batch
        _check(order, some, self._view.time_ns())
        repeated, first, end = rules.RepeatedRows(key), 0, some.first_row + len(some.rows)
        for number in count():
            if (part := rules.read_api_part(Draft(self._view.store, 0), operation, number)) is not None:
                await asyncio.sleep(0)
            elif order.was_sliced or first < some.first_row:
                sentence = "a slice of the batch is missing; nothing was applied, so try again"
                raise RefusedError(REASON_UNAVAILABLE, "rows", sentence, retry_after_s=1)
            else:
                submitted = rules.part_from(some.rows, first - some.first_row)
                if first + len(submitted) == end and not some.is_last:
                    return
                names = [by_row.get(first + at, []) for at in range(len(submitted))]
                store = partial(self._store_part, key, operation, number, submitted, names, repeated)
                part = await self._operations.write(store)
            repeated.add_part(part)
            for row in part.rows:
                if not row.HasField("refusal"):
                    operation.account_number, batch.currency = row.payer.account_number, row.currency
                    batch.accepted_rows += 1
                    batch.repeated_rows += bool(row.repeats_row)
                    batch.total_minor += row.amount_minor
            if (first := first + len(part.rows)) >= end:
                return

    async def _store_rows(self, key: ApiKey, operation: Operation) -> None:
        order, batch = operation.order.submit_batch, operation.batch
        await self._store_slice(key, operation, pb.BatchSlice(rows=order.rows, is_last=True))
        batch.batch_id = operation.operation_id.hex()
        batch.rows, batch.start_time_ns = len(order.rows), order.start_time_ns
        order.ClearField("rows")

    def _store_part(
        self, key: ApiKey, operation: Operation, number: int, submitted: list[BatchRow],
        names: list[list[pb.NamedParty]], repeated: rules.RepeatedRows, draft: Draft,
    ) -> StoredBatchPart:  # fmt: skip
        """Validate and store one part.

        A part from an earlier attempt is kept, because its operation may be in flight.
        """
        part = rules.read_api_part(draft, operation, number)
        if part is None:
            part = rules.validated_part(self._view, key, submitted, operation.account_number, repeated)
            draft.append_unnamed(API_BATCH_PART, part_key := api_part_key(operation, number), part)
            for at, row in enumerate(part.rows):
                if names[at] and not row.HasField("refusal"):
                    screening.keep_named_parties(self._view, draft, row_payment_id(part_key, at), row, names[at])
        return part

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> None:
        batch = operation.batch
        if not batch.accepted_rows:
            operation.state = STATE_COMPLETED
            return
        parties.require_still_allowed(self._keys, operation)
        operation.wait = pb.WAIT_APPROVAL
        operation.spending.CopyFrom(pb.Spending(amount_minor=batch.total_minor, currency=batch.currency))

    def advance(self, draft: Draft, operation: Operation) -> Next | None:
        batch, progress = operation.batch, _progress_of(draft, operation)
        batch.decide_time_ns = batch.decide_time_ns or draft.now_ns
        if not progress.has_begun:
            parties.require_still_allowed(self._keys, operation)
            if draft.now_ns < batch.start_time_ns:
                operation.expire_time_ns = batch.start_time_ns
                return Next(batch.start_time_ns)
            progress.has_begun, operation.expire_time_ns = True, 0
            draft.append(API_BATCH, operation.operation_id, progress)
        # Only the rows that the approver saw are paid, even if a later slice has stored more.
        is_due = progress.paid_rows + progress.rejected_rows + progress.held_rows < batch.accepted_rows
        if is_due and (part := rules.read_api_part(draft, operation, progress.parts_done)) is not None:
            _keep_references(draft, part)
            return Next(work=partial(self._pay_part, operation, progress.parts_done, part))
        if progress.held_parts:
            operation.wait = pb.WAIT_RESERVED
            return self._follow_held(draft, operation, progress)
        operation.state, operation.spending.amount_minor = STATE_COMPLETED, progress.paid_minor
        return None

    async def _pay_part(self, operation: Operation, number: int, part: StoredBatchPart) -> None:
        """Pay a part and store its outcomes. A repeated call gets each row's original outcome from the pipeline."""
        view, key, currency = self._view, api_part_key(operation, number), operation.batch.currency
        due = {
            at: _payout(view, row_payment_id(key, at), row) for at, row in enumerate(part.rows) if not row.end_time_ns
        }
        accepted, ledger = [part.rows[at] for at in due], view.tariffs.ledger_of(currency)

        def unblocked(numbers: Sequence[int]) -> list[tuple[int, Payout]]:
            return [(at, due[at]) for at in numbers if not screening.named_party_refusal(view, due[at].payment_id)]

        async def orders(numbers: Sequence[int]) -> dict[int, Order]:
            return {at: screening.with_blocks(view, due[at].payment_id, due[at].order(ledger)) for at in numbers}

        async with self._slots:
            while due:
                # The pipeline queues only a few payments for one account, so each wave has a payee only once.
                wave = sorted({one.payee_account: at for at, one in reversed(due.items())}.values())
                results = await self._engine.pay(currency, wave, unblocked, orders, in_order=True)
                for at, result in results.items():
                    if isinstance(result, ServiceError):
                        raise result
                    row = part.rows[at]
                    row.receipt, row.end_time_ns = result.receipt, result.timestamp_ns or view.time_ns()
                    if result.status == PaymentStatus.HELD_FOR_REVIEW:
                        row.receipt, row.end_time_ns = "", 0
                    elif result.status:
                        row.refusal.CopyFrom(refused_by(result.status).refusal)
                    del due[at]
        await self._operations.write(partial(_finish, operation, number, part, accepted))

    def _follow_held(self, draft: Draft, operation: Operation, progress: StoredBatch) -> Next:
        """End the held rows that an analyst has decided. The parts take turns, because all rows may be held."""
        number = progress.held_parts[draft.now_ns // _HELD_TURN_NS % len(progress.held_parts)]
        store, key, ended, reserved = self._view.store, api_part_key(operation, number), list[BatchRow](), list[int]()
        part = draft.read_or_empty(API_BATCH_PART, key)
        for at, row in enumerate(part.rows):
            if row.end_time_ns or (held := store.lookup_payment(row_payment_id(key, at))) is None:
                continue
            if (end := self._view.history.end(held)) == layout.ACTIVE:
                reserved.append(reference_of(held.position, int(held.record["first_transfer"])))
                continue
            row.end_time_ns = draft.now_ns
            ended.append(row)
            if end == layout.POSTED:
                row.receipt = receipt_text(store, held)
            else:
                row.refusal.CopyFrom(refused_by(PaymentStatus.REFUSED_BY_FRAUD_CHECK).refusal)
        if ended:
            progress.held_rows -= len(ended)
            if not reserved:
                progress.held_parts.remove(number)
            _store(draft, operation, progress, number, part, ended)
            return Next(draft.now_ns)
        return Next(draft.now_ns + _HELD_TURN_NS, until=lambda: any(store.pending_end(one) > 0 for one in reserved))

    def may_cancel(self, operation: Operation) -> bool:
        """Return whether the batch can be cancelled, which it can while it waits for its start time."""
        return bool(operation.expire_time_ns)

    def show(self, operation: Operation) -> None:
        operation.batch.CopyFrom(described_batch(Draft(self._view.store, 0), operation))
        if operation.account_number:
            operation.batch.payer.CopyFrom(parties.party_of(self._view, operation.account_number))


def _check(order: SubmitBatch, some: pb.BatchSlice, now_ns: int) -> None:
    if not 0 < len(some.rows) <= BULK_ROWS_MAX - some.first_row:
        raise RefusedError(REASON_INVALID, "rows", f"must have 1 to {BULK_ROWS_MAX} rows")
    if order.start_time_ns > now_ns + BATCH_START_DAYS_MAX * DAY_S * NS:
        raise RefusedError(REASON_INVALID, "start_time_ns", f"must be within {BATCH_START_DAYS_MAX} days from now")
    for number, row in enumerate(some.rows, some.first_row + 1):
        if row.ByteSize() > BATCH_ROW_BYTES_MAX:
            raise RefusedError(REASON_TOO_LARGE, "rows", f"row {number} is larger than {BATCH_ROW_BYTES_MAX} bytes")


class DecideBatchKind(OrderKind):
    """Decides a batch through an order, for API dialects in which a decision has an idempotency key and a callback."""

    def __init__(self, parts: NodeParts) -> None:
        self._operations = parts.operations

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> None:
        parties.require(key, RIGHT_APPROVE)
        order, in_batch = operation.order.decide_batch, cast("OperationBatch", draft)
        decision = pb.DECISION_APPROVE if order.approve else pb.DECISION_REJECT
        operation_id = batch_operation(draft, key, order.batch_id).operation_id
        try:
            answer = self._operations.decide_in(in_batch, operation_id, decision, key.holder, key)
        except RefusedError as error:
            raise RefusedError(error.refusal.reason, "batch_id", error.refusal.sentence) from None
        if answer.HasField("refusal"):  # Raising it would roll back the batch's advance, such as its expiry.
            operation.refusal.CopyFrom(RefusedError(answer.refusal.reason, "batch_id", answer.refusal.sentence).refusal)
            operation.state = STATE_FAILED
        else:
            operation.state, operation.account_number = STATE_COMPLETED, answer.operation.account_number
            operation.batch.CopyFrom(described_batch(draft, answer.operation))
