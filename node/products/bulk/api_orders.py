"""Carries out the API orders that submit and decide a batch. Every batch needs approval, and is paid in parts."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from functools import partial
from itertools import count

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatchPart, SubmitBatch
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_PAY_OUT, Key

from node.ledger.tiers import DAY_S, NS
from node.products.bulk import api_rows
from node.products.bulk.api_paying import PartPayer, keep_references, progress_of, row_payment_id
from node.products.bulk.api_reading import batch_operation, described
from node.products.bulk.api_rows import API_BATCH, API_BATCH_PART
from node.products.bulk.engine import Engine
from node.service.api_keys.keys import Keys
from node.service.limits import BATCH_ROW_BYTES_MAX, BATCH_START_DAYS_MAX, BULK_ROWS_MAX
from node.service.operations import parties
from node.service.operations.draft import Draft
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.lifecycle import OperationBatch
from node.service.operations.operations import Operations
from node.service.operations.refusals import RefusedError
from node.service.payments import named_parties
from node.service.payments.view import LedgerView


class SubmitBatchKind(OrderKind):
    def __init__(self, view: LedgerView, engine: Engine, operations: Operations, keys: Keys) -> None:
        self._view, self._operations, self._keys = view, operations, keys
        self._payer = PartPayer(view, engine, operations)
        self.prepare, self.store_slice = self._store_rows, self._store_slice

    async def _store_slice(self, key: Key, operation: pb.Operation, some: pb.BatchSlice) -> None:
        """Store the parts that this slice completes, and count all stored rows in the operation."""
        by_row = defaultdict[int, list[pb.NamedParty]](list)
        for one in operation.personal_context.named:
            by_row[one.row].append(one)
        if by_row:
            operation.ClearField("personal_context")  # So many names would not fit into an operation.
        parties.require(key, RIGHT_PAY_OUT)
        order, batch = operation.order.submit_batch, operation.batch
        _check(order, some, self._view.time_ns())
        repeated, first, end = api_rows.RepeatedRows(key), 0, some.first_row + len(some.rows)
        for number in count():
            if (part := api_rows.read_part(Draft(self._view.store, 0), operation, number)) is not None:
                await asyncio.sleep(0)
            elif order.was_sliced or first < some.first_row:
                sentence = "a slice of the batch is missing; nothing was applied, so try again"
                raise RefusedError(common.REASON_UNAVAILABLE, "rows", sentence, retry_after_s=1)
            else:
                submitted = api_rows.part_from(some.rows, first - some.first_row)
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

    async def _store_rows(self, key: Key, operation: pb.Operation) -> None:
        order, batch = operation.order.submit_batch, operation.batch
        await self._store_slice(key, operation, pb.BatchSlice(rows=order.rows, is_last=True))
        batch.batch_id, batch.rows, batch.start_time_ns = (
            operation.operation_id.hex(),
            len(order.rows),
            order.start_time_ns,
        )
        order.ClearField("rows")

    def _store_part(
        self, key: Key, operation: pb.Operation, number: int, submitted: list[BatchRow],
        names: list[list[pb.NamedParty]], repeated: api_rows.RepeatedRows, draft: Draft,
    ) -> StoredBatchPart:  # fmt: skip
        """Validate and store one part.

        A part from an earlier attempt is kept, because its operation may be in flight.
        """
        part = api_rows.read_part(draft, operation, number)
        if part is None:
            part = api_rows.validated_part(self._view, key, submitted, operation.account_number, repeated)
            draft.append_unnamed(API_BATCH_PART, part_key := api_rows.part_key(operation, number), part)
            for at, row in enumerate(part.rows):
                if names[at] and not row.HasField("refusal"):
                    named_parties.keep(self._view, draft, row_payment_id(part_key, at), row, names[at])
        return part

    def begin(self, draft: Draft, key: Key, operation: pb.Operation) -> None:
        batch = operation.batch
        if not batch.accepted_rows:
            operation.state = pb.STATE_COMPLETED
            return
        parties.require_still_allowed(self._keys, operation)
        operation.wait = pb.WAIT_APPROVAL
        operation.spending.CopyFrom(pb.Spending(amount_minor=batch.total_minor, currency=batch.currency))

    def advance(self, draft: Draft, operation: pb.Operation) -> Next | None:
        batch, progress = operation.batch, progress_of(draft, operation)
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
        if is_due and (part := api_rows.read_part(draft, operation, progress.parts_done)) is not None:
            keep_references(draft, part)
            return Next(work=partial(self._payer.pay, operation, progress.parts_done, part))
        if progress.held_parts:
            operation.wait = pb.WAIT_RESERVED
            return self._payer.follow_held(draft, operation, progress)
        operation.state, operation.spending.amount_minor = pb.STATE_COMPLETED, progress.paid_minor
        return None

    def may_cancel(self, operation: pb.Operation) -> bool:
        """Return whether the batch can be cancelled, which it can while it waits for its start time."""
        return bool(operation.expire_time_ns)

    def show(self, operation: pb.Operation) -> None:
        operation.batch.CopyFrom(described(Draft(self._view.store, 0), operation))
        if operation.account_number:
            operation.batch.payer.CopyFrom(parties.party_of(self._view, operation.account_number))


def _check(order: SubmitBatch, some: pb.BatchSlice, now_ns: int) -> None:
    if not 0 < len(some.rows) <= BULK_ROWS_MAX - some.first_row:
        raise RefusedError(common.REASON_INVALID, "rows", f"must have 1 to {BULK_ROWS_MAX} rows")
    if order.start_time_ns > now_ns + BATCH_START_DAYS_MAX * DAY_S * NS:
        raise RefusedError(
            common.REASON_INVALID, "start_time_ns", f"must be within {BATCH_START_DAYS_MAX} days from now"
        )
    for number, row in enumerate(some.rows, some.first_row + 1):
        if row.ByteSize() > BATCH_ROW_BYTES_MAX:
            raise RefusedError(
                common.REASON_TOO_LARGE, "rows", f"row {number} is larger than {BATCH_ROW_BYTES_MAX} bytes"
            )


class DecideBatchKind(OrderKind):
    """Decides a batch through an order, for API dialects in which a decision has an idempotency key and a callback."""

    def __init__(self, operations: Operations) -> None:
        self._operations = operations
        self.prepare = self._decide

    async def _decide(self, key: Key, operation: pb.Operation) -> None:
        parties.require(key, RIGHT_APPROVE)
        answer = await self._operations.write(partial(self._decide_in, key, operation))
        if answer.HasField("refusal"):
            raise RefusedError(answer.refusal.reason, "batch_id", answer.refusal.sentence)

    def _decide_in(self, key: Key, operation: pb.Operation, draft: OperationBatch) -> pb.Answer:
        order = operation.order.decide_batch
        decision = pb.DECISION_APPROVE if order.approve else pb.DECISION_REJECT
        operation_id = batch_operation(draft, key, order.batch_id).operation_id
        try:
            return self._operations.decide_in(draft, operation_id, decision, key.holder, key)
        except RefusedError as error:
            raise RefusedError(error.refusal.reason, "batch_id", error.refusal.sentence) from None

    def begin(self, draft: Draft, key: Key, operation: pb.Operation) -> None:
        decided = batch_operation(draft, key, operation.order.decide_batch.batch_id)
        operation.state, operation.account_number = pb.STATE_COMPLETED, decided.account_number
        operation.batch.CopyFrom(described(draft, decided))
