"""Pays a part of an approved batch, as the bulk pay-outs of node/service/products/bulk. Unlike there, a row has one
id and one
try: a business that is told of a rejection may send that row again, so nothing may pay it later."""

from __future__ import annotations

import asyncio
from functools import partial

from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatch, StoredBatchPart
from kibubu.business.v1.operations_pb2 import Operation

from node.payments.plan import content_hash, derived_id
from node.service.operations.draft import Draft
from node.service.operations.operations import Operations
from node.service.operations.refusals import refused_by
from node.service.payments import long_references
from node.service.payments.long_references import LONG_REFERENCE
from node.service.payments.order import Order, Signing
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.view import LedgerView
from node.service.products.bulk.api_rows import API_BATCH, API_BATCH_PART, part_key
from node.service.products.bulk.batches import TERMS
from node.service.rpc.errors import ServiceError

_PARTS_AT_ONCE = 4  # of all batches, which leaves the pipeline's queue to people


def progress_of(draft: Draft, operation: Operation) -> StoredBatch:
    return draft.read_or_empty(API_BATCH, operation.operation_id)


def keep_references(draft: Draft, part: StoredBatchPart) -> None:
    """Those that a payment's record cannot hold."""
    for row in part.rows:
        if not row.end_time_ns and row.reference != long_references.beginning(row.reference):
            key = _content_hash(row)
            if not draft.version(LONG_REFERENCE, key):
                draft.put(LONG_REFERENCE, key, row.reference)


class PartPayer:
    def __init__(self, view: LedgerView, pipeline: PaymentPipeline, operations: Operations) -> None:
        self._view, self._pipeline, self._operations = view, pipeline, operations
        self._room = asyncio.Semaphore(_PARTS_AT_ONCE)

    async def pay(self, operation: Operation, number: int, part: StoredBatchPart) -> None:
        """May be repeated: the pipeline answers a row's id with its first outcome."""
        due = {at: row for at, row in enumerate(part.rows) if not row.end_time_ns}
        accepted = len(due)
        async with self._room:
            while due:
                # The pipeline lets only a few payments of one account wait, so each wave has a payee once.
                wave = sorted({row.payee.account_number: at for at, row in reversed(due.items())}.values())
                await self._pay_rows(part_key(operation, number), {at: due.pop(at) for at in wave})
        await self._operations.write(partial(_finish, operation, number, part, accepted))

    async def _pay_rows(self, key: str, rows: dict[int, BatchRow]) -> None:
        orders = [(self._order(f"{key}/{at}", row), "") for at, row in rows.items()]
        for row, result in zip(rows.values(), await self._pipeline.decide_all(orders), strict=True):
            if isinstance(result, ServiceError):
                raise result
            row.receipt, row.end_time_ns = result.receipt, result.timestamp_ns or self._view.time_ns()
            if result.status:
                row.refusal.CopyFrom(refused_by(result.status).refusal)

    def _order(self, place: str, row: BatchRow) -> Order:
        """No caller knows the hash in `place`, so none can use the id up first. It is stored, so the id outlasts the
        PIN key. The payee is the account that the number had at first."""
        return Order(
            payment_id=derived_id(0, f"batch row {place}"),
            terms=TERMS,
            ledger=self._view.tariffs.ledger_of(row.currency),
            content_hash=_content_hash(row),
            signer_account=row.payee.account_number,
            payer_account=row.payer.account_number,
            payee_account=row.payee.account_number,
            payee_name=row.payee.name,
            amount_minor=row.amount_minor,
            reference=long_references.beginning(row.reference).encode(),
            signing=Signing(is_authorised=True),
        )


def _content_hash(row: BatchRow) -> int:
    return content_hash(TERMS.kind, row.payer.number, row.payee.number, row.amount_minor, row.currency, row.reference)


def _finish(operation: Operation, number: int, part: StoredBatchPart, accepted: int, draft: Draft) -> None:
    progress = progress_of(draft, operation)
    if progress.parts_done != number:
        return
    paid = [row for row in part.rows if not row.HasField("refusal")]
    progress.parts_done += 1
    progress.paid_rows += len(paid)
    progress.rejected_rows += accepted - len(paid)
    progress.paid_minor += sum(row.amount_minor for row in paid)
    draft.append(API_BATCH_PART, part_key(operation, number), part)
    draft.append(API_BATCH, operation.operation_id, progress)
