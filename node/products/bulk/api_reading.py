"""Reports an API batch's progress and the outcomes of its rows."""

from __future__ import annotations

import asyncio

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_READ, Key
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, STATE_FAILED, Operation

from node.products.bulk.api_paying import progress_of
from node.products.bulk.api_rows import rows_of
from node.products.bulk.batches import Batches
from node.products.bulk.repeats import repeats_of
from node.service.operations import paging, parties
from node.service.operations.draft import Draft
from node.service.operations.party_names import add_names
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import id_in
from node.service.payments.view import LedgerView


def batch_operation(draft: Draft, key: Key, batch_id: str) -> Operation:
    """Return the operation that submitted the batch. Raise RefusedError if the key has no such batch."""
    operation = draft.operation(id_in(batch_id))
    if operation is None or not operation.order.HasField("submit_batch") or not parties.concerns(key, operation):
        raise RefusedError(REASON_NOT_FOUND, "batch_id", "this API key has no such batch")
    return operation


def described(draft: Draft, operation: Operation) -> pb.PayoutBatch:
    batch, progress = pb.PayoutBatch(), progress_of(draft, operation)
    batch.CopyFrom(operation.batch)
    batch.create_time_ns, batch.end_time_ns = operation.create_time_ns, operation.end_time_ns
    batch.paid_rows, batch.rejected_rows = progress.paid_rows, batch.rows - batch.accepted_rows + progress.rejected_rows
    if operation.state == STATE_FAILED:
        batch.state, batch.rejected_rows = pb.PAYOUT_BATCH_STATE_REJECTED, batch.rows
    elif operation.state == STATE_COMPLETED:
        batch.state = pb.PAYOUT_BATCH_STATE_COMPLETED
    else:
        batch.state = pb.PAYOUT_BATCH_STATE_APPROVED if batch.decide_time_ns else pb.PAYOUT_BATCH_STATE_SUBMITTED
    return batch


async def get_batch(view: LedgerView, key: Key, request: pb.GetPayoutBatchRequest) -> pb.GetPayoutBatchResponse:
    draft = Draft(view.store, view.time_ns())
    operation = batch_operation(draft, key, request.batch_id)
    if operation.key_id != key.key_id:
        parties.require(key, RIGHT_READ, RIGHT_APPROVE)
    response = pb.GetPayoutBatchResponse(batch=described(draft, operation))
    if request.with_paid or request.with_rejected or request.with_waiting:
        wanted = (row if _is_wanted(request, row) else None for row in rows_of(draft, operation))
        rows, count = await paging.page_of(wanted, request.window, counted_max=operation.batch.rows)
        rows = [add_names(view, row) async for row in paging.paced(rows)]
        response.MergeFrom(pb.GetPayoutBatchResponse(rows=rows, **count))
    if request.with_repeats and response.batch.state == pb.PAYOUT_BATCH_STATE_SUBMITTED:
        for one in await asyncio.to_thread(repeats_of, view, Batches(view.store, view), operation):
            response.repeats.add(row=one.row, batch_id=one.batch_id, its_row=one.its_row)
    return response


def _is_wanted(request: pb.GetPayoutBatchRequest, row: pb.BatchRow) -> bool:
    if not row.end_time_ns:
        return request.with_waiting
    is_wanted = request.with_rejected if row.HasField("refusal") else request.with_paid
    return is_wanted and paging.is_within(request.window, row.end_time_ns)
