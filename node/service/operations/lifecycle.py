"""Implements the life cycle of every operation: creation, optional approval, advancing, and a single ending.

Operations count towards their API key's daily spending limit, with one record for each key, currency and local day.
An operation is counted in the log entry that accepts it. Any amount that it does not finally move is credited back.

Nothing here awaits. Each step writes to the transaction of the current batch.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Mapping, Sequence
from contextlib import suppress

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.operations_pb2 import Operation

from kibubu_client.country_clock import clock_of
from node.ledger.tiers import NS
from node.service.api_keys.keys import ApiKey
from node.service.operations import approvals, parties, stored
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.records.codecs import DECIMAL, TEXT_KEY
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

SPENDING = RecordType("api-key-spending", TEXT_KEY, DECIMAL)  # in minor units
_NOTHING = Next()
_TRANSIENT = frozenset({common.REASON_RATE_LIMITED, common.REASON_UNAVAILABLE})
_MALFORMED = frozenset({common.REASON_INVALID, common.REASON_MISSING, common.REASON_TOO_LARGE, common.REASON_FORBIDDEN})


def _spending_key(operation: Operation) -> str:
    currency = operation.spending.currency
    # The key ID alone could fill a record key.
    short_id = hashlib.blake2b(operation.key_id.encode(), digest_size=16).hexdigest()
    return f"{short_id}/{currency}/{clock_of(currency).day_number(operation.create_time_ns)}"


def _count_spending(draft: Draft, key: ApiKey, operation: Operation) -> None:
    name, currency = _spending_key(operation), operation.spending.currency
    sum_minor = draft.read_or_empty(SPENDING, name) + operation.spending.amount_minor
    if currency in key.daily_max_minor and sum_minor > key.daily_max_minor[currency]:
        wait_ns = clock_of(currency).midnight_ns(draft.now_ns, 1) - draft.now_ns
        sentence = "exceeds what is left of this API key's daily limit"
        raise RefusedError(common.REASON_RATE_LIMITED, "amount_minor", sentence, retry_after_s=-(-wait_ns // NS))
    draft.put(SPENDING, name, sum_minor)


class OperationBatch(Draft):
    """The transaction of one batch, which also tracks the operations that the batch creates, opens and ends."""

    def __init__(self, store: LedgerStore, now_ns: int, claims: set[int], open_before: Container[bytes]) -> None:
        super().__init__(store, now_ns, claims)
        self.created: dict[tuple[str, int], list[bytes]] = {}  # by business and account
        self.opened: dict[bytes, None] = {}
        self.ended: set[bytes] = set()
        self.steps: dict[bytes, tuple[str, Next]] = {}  # each operation's business and next step
        self._open_before = open_before
        # For each save: the savepoint after it, the operation's ID and its previous step.
        self._replaced: list[tuple[int, bytes, tuple[str, Next] | None]] = []

    def save(self, operation: Operation, step: Next, *, is_final: bool) -> None:
        """Write an operation that was open, and plan its next step or its ending."""
        operation_id = operation.operation_id
        self.put_operation(operation, if_changed=True)
        self._replaced.append((len(self._writes), operation_id, self.steps.get(operation_id)))
        if is_final:
            self.claim(stored.number_of(operation_id))  # Prevent any payment of it while its ending is being logged.
            self.ended.add(operation_id)
        self.steps[operation_id] = operation.business, _NOTHING if is_final else step

    def rollback(self, savepoint: int) -> None:
        """Also discard the steps of the discarded writes, or an approval that was rolled back would still pay."""
        super().rollback(savepoint)
        while self._replaced and self._replaced[-1][0] > savepoint:
            _, operation_id, before = self._replaced.pop()
            self.ended.discard(operation_id)
            del self.steps[operation_id]
            if before is not None:
                self.steps[operation_id] = before

    def may_be_open(self, operation_id: bytes) -> bool:
        return operation_id in self._open_before or operation_id in self.opened


class Lifecycle:
    """Creates, advances and decides operations, by calling the `OrderKind` of each."""

    def __init__(self, kinds: Mapping[str, OrderKind]) -> None:
        self._kinds = kinds

    def kind_of(self, operation: Operation) -> OrderKind:
        return self._kinds[operation.order.WhichOneof("kind") or ""]

    def read_ahead(self, draft: OperationBatch, kind: OrderKind, operations: Sequence[Operation]) -> None:
        """Read together what creating these operations will need."""
        if len(operations) > 1:
            with suppress(Exception):  # Each operation then reads for itself, so the error fails only one.
                draft.read_ahead(stored.OPERATION, [one.operation_id for one in operations])
                kind.read_ahead(draft, operations)

    def create(self, draft: OperationBatch, key: ApiKey, operation: Operation, *, keeps_refusals: bool) -> None:
        """Create an operation.

        Raise RefusedError for refusals that are not stored, leaving the idempotency key unused.
        """
        operation.create_time_ns, operation.state = draft.now_ns, pb.STATE_PENDING
        savepoint, step = draft.savepoint(), _NOTHING
        try:
            step = self._begin(draft, key, operation)
        except RefusedError as error:
            reason, is_of_key = error.refusal.reason, error.refusal.field == parties.CREDENTIAL
            if is_of_key or reason in _TRANSIENT or (reason in _MALFORMED and not keeps_refusals):
                raise
            draft.rollback(savepoint)
            error.record(draft)
            _fail(operation, error)
        operation_id, is_final = operation.operation_id, stored.is_final(operation)
        if is_final:
            operation.ended_at_once, operation.end_time_ns, operation.wait = True, draft.now_ns, pb.WAIT_UNSPECIFIED
        draft.put_details(operation)
        draft.put_operation(operation)
        draft.created.setdefault((key.business, operation.account_number), []).append(operation_id)
        if not is_final:
            draft.opened[operation_id] = None
            draft.steps[operation_id] = key.business, step

    def _begin(self, draft: OperationBatch, key: ApiKey, operation: Operation) -> Next:
        kind = self.kind_of(operation)
        step = kind.begin(draft, key, operation)
        spends = operation.HasField("spending")
        if spends:
            _count_spending(draft, key, operation)
        if stored.is_final(operation):
            return _NOTHING
        if operation.wait == pb.WAIT_APPROVAL or (spends and approvals.is_needed(key, operation)):
            approvals.add(draft, operation)
            return Next(operation.expire_time_ns)
        return step or kind.advance(draft, operation) or _NOTHING

    def advance(self, draft: OperationBatch, operation: Operation) -> None:
        """Advance a pending operation. Its payment must not be in flight."""
        savepoint, counted_minor = draft.savepoint(), operation.spending.amount_minor
        try:
            if operation.wait != pb.WAIT_APPROVAL:
                step = self.kind_of(operation).advance(draft, operation) or _NOTHING
            elif draft.now_ns < operation.expire_time_ns:
                step = Next(operation.expire_time_ns)
            else:
                raise RefusedError(common.REASON_EXPIRED, "", approvals.NOT_DECIDED_IN_TIME)
        except RefusedError as error:
            draft.rollback(savepoint)
            self._end_as_failed(draft, operation, error, counted_minor)
        else:
            _save(draft, operation, step, counted_minor)

    def decide(self, draft: OperationBatch, operation: Operation, decision: pb.Decision.ValueType, person: str) -> None:
        """Approve, reject or cancel a pending operation that has just been advanced. Do nothing if it is too late."""
        is_cancelled = decision == pb.DECISION_CANCEL
        if operation.wait != pb.WAIT_APPROVAL and not (is_cancelled and self.kind_of(operation).may_cancel(operation)):
            return
        # An earlier approver stays on record.
        operation.decision, operation.checker = decision, operation.checker or person
        if is_cancelled:
            operation.canceller = person
            error = RefusedError(common.REASON_CANCELLED, "", "the operation was cancelled")
        elif decision == pb.DECISION_REJECT:
            error = RefusedError(common.REASON_REJECTED, "", "the approver rejected the operation")
        else:
            approvals.remove(draft, operation)
            operation.wait, operation.expire_time_ns = pb.WAIT_UNSPECIFIED, 0
            self.advance(draft, operation)
            return
        self._end_as_failed(draft, operation, error, operation.spending.amount_minor)

    def _end_as_failed(
        self, draft: OperationBatch, operation: Operation, error: RefusedError, counted_minor: int
    ) -> None:
        if operation.wait == pb.WAIT_APPROVAL:
            approvals.remove(draft, operation)
        self.kind_of(operation).release(draft, operation)
        _fail(operation, error)
        _save(draft, operation, _NOTHING, counted_minor)


def _fail(operation: Operation, error: RefusedError) -> None:
    operation.state = pb.STATE_FAILED
    operation.refusal.CopyFrom(error.refusal)
    if operation.HasField("spending"):
        operation.spending.amount_minor = 0


def _save(draft: OperationBatch, operation: Operation, step: Next, counted_minor: int) -> None:
    is_final = stored.is_final(operation)
    if unspent_minor := counted_minor - operation.spending.amount_minor:
        name = _spending_key(operation)  # The amount goes back to the day on which it was counted.
        draft.put(SPENDING, name, draft.read_or_empty(SPENDING, name) - unspent_minor)
    if is_final:
        operation.end_time_ns, operation.wait = draft.now_ns, pb.WAIT_UNSPECIFIED
    draft.save(operation, step, is_final=is_final)
