"""Accepts API orders, at most once for each idempotency key, and decisions about pending operations."""

from __future__ import annotations

import hashlib
import hmac
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import lru_cache, partial
from typing import TypeVar

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.keys_pb2 import RIGHT_READ
from kibubu.business.v1.operations_pb2 import (
    Answer,
    DecideOperationRequest,
    Decision,
    Operation,
    Submission,
    SubmitOperationsResponse,
)

from kibubu_shared.process.key_formats import KEYS_MAX, fingerprint_of
from node.service.api_keys.keys import ApiKey, Keys
from node.service.operations import approvals, parties, stored
from node.service.operations import operation_limits as limits
from node.service.operations.kinds import OrderKind
from node.service.operations.lifecycle import Lifecycle, OperationBatch
from node.service.operations.parties import shown_to
from node.service.operations.personal_data import add_details, add_names
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import OPERATION, OperationIds, has_id_secret
from node.service.operations.writer import OperationWriter
from node.service.payments.scheduling import Claims
from node.service.payments.screening import NAMES_MAX
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.key_ring import KeyRing
from node.storage.archive.catalog import ArchiveError

_log = logging.getLogger("kibubu.service")
T = TypeVar("T")
_Shown = tuple[Operation, ApiKey]  # an operation, and the key to which it is shown
_COPIED = (  # the fields that an operation takes from its submission, with their maximum lengths
    ("dialect", limits.DIALECT_CHARACTERS_MAX),
    ("idempotency_key", limits.IDEMPOTENCY_KEY_CHARACTERS_MAX),
    ("callback_url", limits.CALLBACK_URL_CHARACTERS_MAX),
    ("context", limits.CONTEXT_BYTES_MAX),
    ("attempt_id", stored.ID_BYTES),
    ("short_code", limits.NUMBER_CHARACTERS_MAX),
)
_FAULT = common.Refusal(reason=common.REASON_UNAVAILABLE, sentence="internal error; nothing was applied")
_UNREADABLE = common.Refusal(
    reason=common.REASON_UNKNOWN_OUTCOME, sentence="the outcome is unknown, because an archive file cannot be read"
)


class Operations:
    """The entry point for submitting and deciding API operations."""

    def __init__(
        self, view: LedgerView, keys: Keys, claims: Claims, admission: Admission, barrier: ReadBarrier, guard: Guard
    ) -> None:
        self.kinds: dict[str, OrderKind] = {}  # by the name of their field in Order
        self._lifecycle = Lifecycle(self.kinds)
        self.writer = OperationWriter(view, self._lifecycle, claims, admission, barrier, guard)
        self._view, self._store, self._keys = view, view.store, keys
        self._key_ring, self._ids = view.key_ring, OperationIds(view.store)
        claims.on_decided = lambda number: self.wake(number.to_bytes(stored.ID_BYTES, "big"))

    def wake(self, operation_id: bytes) -> None:
        """Schedule the operation to be advanced, because something that it awaits may have happened."""
        self.writer.schedule.wake(operation_id)

    async def write(self, change: Callable[[OperationBatch], T]) -> T:
        """Run a change in the next batch. Return its result, or raise its error, once the batch is logged."""
        (result,) = await self.writer.write_all([change])
        if isinstance(result, Exception):
            raise result
        return result

    def show(self, operation: Operation, key: ApiKey | None = None) -> Operation:
        """Prepare a stored operation for its business, removing internal fields and whatever the key may not see."""
        add_names(self._view, operation).ClearField("content_hash")
        if operation.has_details or operation.registration_id:
            add_details(self._store, operation)
        if key is not None and operation.transaction.HasField("balance_minor") and RIGHT_READ not in key.rights:
            operation.transaction.ClearField("balance_minor")
        if (kind := self.kinds.get(operation.order.WhichOneof("kind") or "")) is not None:
            kind.show(operation)
        if key is not None and operation.HasField("consent"):
            shown_to(key, operation.consent)
        return operation

    async def submit_all(
        self, submissions: Sequence[Submission], response: SubmitOperationsResponse | None = None
    ) -> list[Answer]:
        """Return an answer for each submission. They are built within the response, because copying them is slow."""
        if self._ids.needs_secret():
            await self.write(self._ids.make_secret)
        add_answer = (response or SubmitOperationsResponse()).answers.add
        answers, pin_key = [add_answer() for _ in submissions], self._key_ring.current
        changes: list[Callable[[OperationBatch], _Shown | None]] = []
        unread: dict[OrderKind, list[Operation]] = {}
        is_keyed = self._ids.secret() is not None
        for submission, answer in zip(submissions, answers, strict=True):
            try:
                key = parties.key_of(self._keys, submission.credential)
                if submission.HasField("batch_slice"):
                    await self._store_slice(key, submission)
                    changes.append(lambda _: None)
                    continue
                kind = self._fill(new := answer.operation, key, submission, pin_key)
                if kind.prepare is not None:
                    await self._prepare(kind.prepare, key, new)
                    kind = self._lifecycle.kind_of(new)
                unread.setdefault(kind, []).append(new)
                changes.append(partial(self._submit, key, answer, new, submission, is_keyed, unread))
            except (RefusedError, ArchiveError) as error:
                changes.append(partial(_refuse, error))
        for answer, result in zip(answers, await self.writer.write_all(changes), strict=True):
            if isinstance(result, Exception):
                answer.CopyFrom(refusal_for(result))
            elif result is not None:
                try:
                    self.show(*result)
                except ArchiveError as error:
                    answer.CopyFrom(refusal_for(error))
        return answers

    async def _store_slice(self, key: ApiKey, submission: Submission) -> None:
        if not submission.is_content_whole or submission.HasField("order"):
            raise RefusedError(common.REASON_INVALID, "batch_slice", "needs is_content_whole and no order")
        whole = Submission()
        whole.CopyFrom(submission)
        whole.order.submit_batch.SetInParent()
        self._fill(new := Operation(), key, whole, self._key_ring.current)
        if stored.read(self._store, new.operation_id) is None:
            await self.kinds["submit_batch"].store_slice(key, new, submission.batch_slice)

    def _fill(self, new: Operation, key: ApiKey, submission: Submission, pin_key: bytes) -> OrderKind:
        """Check a submission's form, copy it into an empty operation, and return the kind of its order."""
        for name, length_max in _COPIED:
            if value := getattr(submission, name):
                if len(value) > length_max:
                    raise RefusedError(common.REASON_TOO_LARGE, name, f"its length must be at most {length_max}")
                setattr(new, name, value)
        order, dialect, idempotency_key = submission.order, submission.dialect, submission.idempotency_key
        if not idempotency_key:
            raise RefusedError(common.REASON_MISSING, "idempotency_key", "is required")
        if (kind := self.kinds.get(order.WhichOneof("kind") or "")) is None:
            raise RefusedError(
                common.REASON_MISSING, "order", "is missing, or is of a kind that this node does not support"
            )
        new.operation_id = self._ids.of(key.business, dialect, idempotency_key)
        new.content_hash = content_hash_of(submission, pin_key)
        new.business, new.key_id, new.maker = key.business, key.key_id, key.holder
        new.format = OPERATION.codec.format_version
        new.order.CopyFrom(order)
        if submission.HasField("personal_context"):
            new.personal_context.CopyFrom(personal := submission.personal_context)
            if len(new.context) + len(personal.payer.encode() + personal.payee.encode()) > limits.CONTEXT_BYTES_MAX:
                sentence = f"its length must be at most {limits.CONTEXT_BYTES_MAX}"
                raise RefusedError(common.REASON_TOO_LARGE, "context", sentence)
            if not (personal.payer + personal.payee).isprintable():  # Escaping could exceed a record's size.
                raise RefusedError(common.REASON_INVALID, "personal_context", "must have only printable characters")
            rows = Counter(one.row if order.HasField("submit_batch") else 0 for one in personal.named)
            if max(rows.values(), default=0) > NAMES_MAX:
                sentence = f"must have at most {NAMES_MAX} names for one payment"
                raise RefusedError(common.REASON_TOO_LARGE, "personal_context", sentence)
        if submission.expire_s and order.HasField("pay"):
            new.order.pay.expire_s = submission.expire_s
        return kind

    async def _prepare(
        self, prepare: Callable[[ApiKey, Operation], Awaitable[None]], key: ApiKey, new: Operation
    ) -> None:
        """Run the kind's `prepare` step.

        A refusal replaces the order, so that the usual rules decide if it is stored.
        """
        if stored.read(self._store, new.operation_id) is None:
            try:
                await prepare(key, new)
            except RefusedError as error:
                new.order.refused.CopyFrom(error.refusal)

    def _submit(
        self, key: ApiKey, answer: Answer, new: Operation, submission: Submission, is_keyed: bool,
        unread: dict[OrderKind, list[Operation]], draft: OperationBatch,
    ) -> _Shown:  # fmt: skip
        while unread:  # The first submission of a call reads for all.
            self._lifecycle.read_ahead(draft, *unread.popitem())
        if (first := draft.operation(new.operation_id)) is not None:
            if not is_repeat(self._key_ring, first, submission) or not parties.concerns(key, first):
                raise RefusedError(
                    common.REASON_DUPLICATE, "idempotency_key", "was already used for a different request"
                )
            new.CopyFrom(first)
            answer.duplicate = True
            return new, key
        if not is_keyed and has_id_secret(draft):  # A retry may meanwhile have been given the keyed ID.
            sentence = "the cluster has just been upgraded; nothing was applied, so try again"
            raise RefusedError(common.REASON_UNAVAILABLE, "idempotency_key", sentence, retry_after_s=1)
        if rights := submission.rights[:]:
            parties.require(key, *rights)
        if new.ByteSize() > limits.OPERATION_BYTES_MAX:
            raise RefusedError(
                common.REASON_TOO_LARGE, "order", f"must be at most {limits.OPERATION_BYTES_MAX} bytes in total"
            )
        if self.writer.schedule.backlog.get(key.business, 0) >= limits.BACKLOG_MAX:
            sentence = "this business has too many queued payments; nothing was applied, so try again"
            raise RefusedError(common.REASON_RATE_LIMITED, "order", sentence, retry_after_s=1)
        self._lifecycle.create(draft, key, new, keeps_refusals=submission.keeps_refusals)
        return new, key

    async def decide(self, request: DecideOperationRequest, operator: str = "") -> Answer:
        """Approve, reject or cancel an operation. `operator` is a certificate's name, which replaces the credential."""
        (result,) = await self.writer.write_all([partial(self._decide, request, operator)])
        if isinstance(result, Exception):
            return refusal_for(result)
        key, answer = result
        if answer.HasField("operation"):
            self.show(answer.operation, key)
        return answer

    def _decide(
        self, request: DecideOperationRequest, operator: str, draft: OperationBatch
    ) -> tuple[ApiKey | None, Answer]:
        key = None if operator else parties.key_of(self._keys, request.credential)
        person = operator if key is None else key.holder
        return key, self.decide_in(draft, request.operation_id, request.decision, person, key)

    def decide_in(
        self, draft: OperationBatch, operation_id: bytes, decision: Decision.ValueType, person: str, key: ApiKey | None
    ) -> Answer:
        if not decision or decision not in Decision.values():
            raise RefusedError(common.REASON_INVALID, "decision", "must be approve, reject or cancel")
        operation = draft.operation(operation_id)
        if operation is None or (key is not None and not parties.concerns(key, operation)):
            raise RefusedError(common.REASON_NOT_FOUND, "operation_id", "there is no such operation")
        approvals.check_person(self._keys, operation, decision, person, key)
        if operation.decision == decision:
            return Answer(operation=operation, duplicate=True)
        if not stored.is_final(operation) and not self.writer.is_busy(draft, operation.operation_id):
            self._lifecycle.advance(draft, operation)  # It may just have been paid, or have expired.
            if not stored.is_final(operation):
                self._lifecycle.decide(draft, operation, decision, person)
        if operation.decision == decision:
            return Answer(operation=operation)
        error = RefusedError(
            common.REASON_WRONG_STATE, "operation_id", "the operation's current state does not allow this decision"
        )
        return Answer(refusal=error.refusal)  # Raising the error would roll back the advance.


def refusal_for(error: Exception) -> Answer:
    if isinstance(error, ArchiveError):  # The request may be the retry of a payment whose operation is archived.
        _log.error("an operation cannot be read: %s", error)
        return Answer(refusal=_UNREADABLE)
    return Answer(refusal=error.refusal if isinstance(error, RefusedError) else _FAULT)


def _refuse(error: Exception, _: OperationBatch) -> None:
    raise error


def content_hash_of(submission: Submission, pin_key: bytes) -> bytes:
    """Return the hash that distinguishes a retry from a different request with the same idempotency key.

    It is keyed, because an order may contain a code that is short enough to guess from a plain hash.
    """
    order = b"" if submission.is_content_whole else submission.order.SerializeToString(deterministic=True)
    keyed, key_id = _keyed_hash(pin_key)
    (hashed := keyed.copy()).update(b"%d:%b%b" % (len(order), order, submission.content))
    return hashed.digest() + key_id


def is_repeat(ring: KeyRing, first: Operation, submission: Submission) -> bool:
    """Return whether the submission is a retry of `first`.

    If its hash key was lost, the orders are compared instead.
    """
    for pin_key in ring.all:
        if first.content_hash.endswith(_keyed_hash(pin_key)[1]):
            return first.content_hash == content_hash_of(submission, pin_key)
    return first.order == submission.order


@lru_cache(KEYS_MAX)
def _keyed_hash(pin_key: bytes) -> tuple[hashlib.blake2b, bytes]:
    """Derive the hash key from a PIN key. Return an empty hash with that key, and the ID that ends each hash."""
    hash_key = hmac.digest(pin_key, b"kibubu operations", "sha256")
    return hashlib.blake2b(digest_size=16, key=hash_key), bytes.fromhex(fingerprint_of(hash_key))
