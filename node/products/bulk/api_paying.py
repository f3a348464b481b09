"""Pays the batches of the HTTP API, one stored part at a time.

A row has one ID and one attempt. A business may send a rejected row again, so the original must never be paid later.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial

from kibubu.business.v1.accounts_pb2 import BatchRow, StoredBatch, StoredBatchPart
from kibubu.business.v1.operations_pb2 import Operation

from node.ledger import layout
from node.ledger.records import reference_of
from node.ledger.statuses import PaymentStatus
from node.payments.plan import content_hash, derived_id
from node.products.bulk.api_rows import API_BATCH, API_BATCH_PART, part_key
from node.products.bulk.engine import TERMS, Engine, Payout
from node.service.operations.draft import Draft
from node.service.operations.kinds import Next
from node.service.operations.operations import Operations
from node.service.operations.party_names import current_name
from node.service.operations.refusals import refused_by
from node.service.payments import long_references, named_parties
from node.service.payments.history import receipt_text
from node.service.payments.long_references import LONG_REFERENCE
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.service.rpc.errors import ServiceError

_HELD_TURN_NS = 5 * 10**9
_PARTS_AT_ONCE = 4  # over all batches, so that customers' payments still fit into the pipeline's queue


def progress_of(draft: Draft, operation: Operation) -> StoredBatch:
    return draft.read_or_empty(API_BATCH, operation.operation_id)


def keep_references(draft: Draft, part: StoredBatchPart) -> None:
    """Store the references that are too long for a payment record."""
    for row in part.rows:
        if not row.end_time_ns and row.reference != long_references.beginning(row.reference):
            key = _content_hash(row)
            if not draft.version(LONG_REFERENCE, key):
                draft.put(LONG_REFERENCE, key, row.reference)


class PartPayer:
    def __init__(self, view: LedgerView, engine: Engine, operations: Operations) -> None:
        self._view, self._engine, self._operations = view, engine, operations
        self._slots = asyncio.Semaphore(_PARTS_AT_ONCE)

    async def pay(self, operation: Operation, number: int, part: StoredBatchPart) -> None:
        """Pay a part and store its outcomes. A repeated call gets each row's original outcome from the pipeline."""
        key, currency = part_key(operation, number), operation.batch.currency
        due = {
            at: _payout(self._view, row_payment_id(key, at), row)
            for at, row in enumerate(part.rows)
            if not row.end_time_ns
        }
        accepted, ledger = [part.rows[at] for at in due], self._view.tariffs.ledger_of(currency)

        def refusal(at: int) -> PaymentStatus:
            return named_parties.refusal(self._view, due[at].payment_id)

        async def orders(numbers: Sequence[int]) -> dict[int, Order]:
            return {
                at: named_parties.with_blocks(self._view, due[at].payment_id, due[at].order(ledger)) for at in numbers
            }

        async with self._slots:
            while due:
                # The pipeline queues only a few payments for one account, so each wave has a payee only once.
                wave = sorted({one.payee_account: at for at, one in reversed(due.items())}.values())
                results = await self._engine.pay(
                    currency,
                    wave,
                    lambda some: [(at, due[at]) for at in some if not refusal(at)],
                    orders,
                    in_order=True,
                )
                for at, result in results.items():
                    if isinstance(result, ServiceError):
                        raise result
                    row = part.rows[at]
                    row.receipt, row.end_time_ns = result.receipt, result.timestamp_ns or self._view.time_ns()
                    if result.status == PaymentStatus.HELD_FOR_REVIEW:
                        row.receipt, row.end_time_ns = "", 0
                    elif result.status:
                        row.refusal.CopyFrom(refused_by(result.status).refusal)
                    del due[at]
        await self._operations.write(partial(_finish, operation, number, part, accepted))

    def follow_held(self, draft: Draft, operation: Operation, progress: StoredBatch) -> Next:
        """End the held rows that an analyst has decided. The parts take turns, because all rows may be held."""
        number = progress.held_parts[draft.now_ns // _HELD_TURN_NS % len(progress.held_parts)]
        store, key, ended, reserved = self._view.store, part_key(operation, number), list[BatchRow](), list[int]()
        part = draft.read_or_empty(API_BATCH_PART, key)
        for at, row in enumerate(part.rows):
            if row.end_time_ns or (held := store.lookup_payment(row_payment_id(key, at))) is None:
                continue
            if (end := self._view.past.end(held)) == layout.ACTIVE:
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
    progress = progress_of(draft, operation)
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
    draft.append_unnamed(API_BATCH_PART, part_key(operation, number), part)
    draft.append(API_BATCH, operation.operation_id, progress)
