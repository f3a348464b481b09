"""Reads operations for an API key.

An operation that the key may not see is reported as not found, so nothing about other businesses is revealed.
"""

from __future__ import annotations

import asyncio

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_READ, Key

from node.ledger.records import answered_id
from node.service.api_keys.limits import BUSINESS_FORM
from node.service.operations import approvals, parties, stored
from node.service.operations.listing import Listing
from node.service.operations.operation_ids import OperationIds
from node.service.operations.operation_limits import OPERATIONS_PAGE_DEFAULT, OPERATIONS_PAGE_MAX
from node.service.operations.refusals import RefusedError
from node.service.operations.transactions import Transactions
from node.service.payments.view import LedgerView
from node.service.records.long_reads import long_read

_FOR_EVER_NS = 1 << 63


class OperationReader:
    def __init__(self, view: LedgerView) -> None:
        self._view, self._store = view, view.store
        self._transactions, self._ids = Transactions(view), OperationIds(view.store)

    def get(self, key: Key, lookup: pb.Lookup) -> pb.Operation:
        operation = self.find(key, lookup)
        if operation is None:
            raise RefusedError(
                common.REASON_NOT_FOUND,
                lookup.WhichOneof("by") or "operation_id",
                "no operation visible to this API key has this value",
            )
        if operation.key_id != key.key_id:
            parties.require(key, RIGHT_READ)
        if operation.state == pb.STATE_COMPLETED and (number := stored.number_of(operation.transaction.payment_id)):
            ids = number, answered_id(number)  # after a step-up challenge, the ledger uses the second ID
            operation.transaction.returned_minor = sum(map(self._view.past.returned_minor, ids))
        return operation

    def find(self, key: Key, lookup: pb.Lookup) -> pb.Operation | None:
        """Return the operation if it concerns the key's accounts, otherwise None. The key's rights are not checked."""
        if lookup.receipt:
            return self._by_receipt(key, lookup.receipt)
        operation_id = lookup.operation_id or self._ids.of(key.business, lookup.dialect, lookup.idempotency_key)
        operation = stored.read(self._store, operation_id)
        return operation if operation is not None and parties.concerns(key, operation) else None

    def _by_receipt(self, key: Key, receipt: str) -> pb.Operation | None:
        payment = self._transactions.by_receipt(receipt)
        if payment is None:
            return None
        operation = stored.of_payment(self._store, payment)
        if operation is not None and parties.concerns(key, operation):
            return operation
        for side in ("payee_account", "payer_account"):
            if (own := parties.own_account(key, int(payment.record[side]))) is not None:
                operation = self._transactions.as_operation(payment)
                operation.business, operation.account_number = key.business, own.account_number
                return operation
        return None

    async def page(self, key: Key | None, request: pb.ListOperationsRequest) -> tuple[list[pb.Operation], int]:
        """Return a page of operations, newest first, and their total count. An operator passes no key."""
        if request.count > OPERATIONS_PAGE_MAX:
            raise RefusedError(common.REASON_INVALID, "count", f"must be at most {OPERATIONS_PAGE_MAX}")
        business = request.business if key is None else key.business
        if business and not BUSINESS_FORM.fullmatch(business):
            raise RefusedError(common.REASON_INVALID, "business", "is not a valid business name")
        if key is not None and not (request.only_awaiting_approval and RIGHT_APPROVE in key.rights):
            parties.require(key, RIGHT_READ)
        from_ns, to_ns = request.from_time_ns, request.to_time_ns or _FOR_EVER_NS
        offset, count = request.offset, request.count or OPERATIONS_PAGE_DEFAULT
        if not request.only_awaiting_approval:
            listing = Listing(self._store, business, self._account(key, request))
            ids, total = listing.between(from_ns, to_ns, offset, count)
            return await long_read(self._store, self._read, ids), total

        def read_waiting() -> list[pb.Operation]:
            found = [
                one for one in self._read(approvals.waiting(self._store, business))
                if from_ns <= one.create_time_ns < to_ns and (key is None or parties.concerns(key, one))
            ]  # fmt: skip
            return sorted(found, key=lambda one: one.create_time_ns)[::-1]

        waiting = await asyncio.to_thread(read_waiting)
        return waiting[offset : offset + count], len(waiting)

    def _account(self, key: Key | None, request: pb.ListOperationsRequest) -> int:
        found = parties.find(self._view, key or Key(), request.account, request.currency).account_number
        if not found or (key is not None and parties.own_account(key, found) is None):
            raise RefusedError(common.REASON_NOT_FOUND, "account", "the business has no such account")
        return found

    def _read(self, ids: list[bytes]) -> list[pb.Operation]:
        return [operation for one in ids if (operation := stored.read(self._store, one)) is not None]
