"""Stores operations: their records, their IDs, each account's index, and the transaction that writes a batch.

An operation's record gets a version when it is created, when the reason for its wait changes, and when it ends.
"""

from __future__ import annotations

import hashlib
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import cached_property

from kibubu.business.v1.operations_pb2 import (
    STATE_COMPLETED,
    STATE_FAILED,
    STATE_PENDING,
    ListOperationsResponse,
    Operation,
)
from kibubu.business.v1.operations_pb2 import AccountOperationsPage as Page

from node.ledger.columns import Column
from node.ledger.ruleset import SAFEGUARDS
from node.service import sources
from node.service.operations.personal_data import DETAILS, Named, remove_names, take_details
from node.service.operations.posted import Posted, posted_payments
from node.service.records.codecs import BYTES_KEY, TEXT_KEY, JsonRecord, plain_proto, versioned_json, versioned_proto
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment

OPERATION = RecordType(
    "operation", BYTES_KEY, versioned_proto(Operation), is_finished=lambda one: one.state != STATE_PENDING,
    is_joined=True,
)  # fmt: skip
_LISTED = b"\x12%c%c%c%b"  # an item of `ListOperationsResponse.operations`, with its length padded to three bytes
# Every ended operation contains one of these encodings of its state.
_COMPLETED, _FAILED = (Operation(state=one).SerializeToString() for one in (STATE_COMPLETED, STATE_FAILED))
ID_BYTES = 16
AUTHOR = "api"
ID_SECRET_KEY = "all"
_PAGES = RecordType("operations-of-account", TEXT_KEY, plain_proto(Page), is_joined=True)


def operation_id_of(business: str, dialect: str, idempotency_key: str, secret: bytes = b"") -> bytes:
    """Derive an operation's ID. Callers should use `OperationIds.of`, which chooses the secret."""
    name = f"{business}\x1f{len(dialect)}\x1f{dialect}{idempotency_key}"
    return hashlib.blake2b(name.encode(), digest_size=ID_BYTES, person=b"operation", key=secret).digest()


def number_of(operation_id: bytes) -> int:
    """Return the operation's ID as an integer, the form that payments and transfers use."""
    return int.from_bytes(operation_id, "big")


def id_in(text: str) -> bytes:
    """Return the operation ID that a consent ID or a batch ID stands for, or empty bytes if the text is malformed."""
    try:
        operation_id = bytes.fromhex(text.replace("-", ""))
    except ValueError:
        return b""
    return operation_id if len(operation_id) == ID_BYTES else b""


def read(store: LedgerStore, operation_id: bytes) -> Operation | None:
    return OPERATION.read(store, operation_id) if len(operation_id) == ID_BYTES else None


def decode_all(bodies: Sequence[bytes]) -> Sequence[Operation]:
    """Decode stored operations as one message, because each call of the parser has a high fixed cost.

    Keeping one of the operations keeps the memory of all of them.
    """
    items = [_LISTED % (len(one) & 0x7F | 0x80, len(one) >> 7 & 0x7F | 0x80, len(one) >> 14, one) for one in bodies]
    operations = ListOperationsResponse.FromString(b"".join(items)).operations[:]
    if any(one.format > OPERATION.codec.format_version for one in operations):
        return [*map(OPERATION.decode, bodies)]  # This raises the error.
    return operations


def final_among(bodies: Sequence[bytes]) -> dict[int, Operation]:
    """Return by index those stored operations that have ended. Most of the others need no decoding."""
    likely = [at for at, body in enumerate(bodies) if _COMPLETED in body or _FAILED in body]
    return {at: one for at, one in zip(likely, decode_all([bodies[at] for at in likely]), strict=True) if is_final(one)}


def read_all(store: LedgerStore, operation_ids: Sequence[bytes]) -> dict[bytes, Operation]:
    """Return those operations that exist, by ID. They share their memory, as in `decode_all`."""
    valid = [one for one in operation_ids if len(one) == ID_BYTES]
    return _by_id(valid, store.document_bodies(OPERATION.name, [*map(OPERATION.key, valid)]))


def _by_id(operation_ids: Iterable[bytes], bodies: Iterable[bytes | None]) -> dict[bytes, Operation]:
    found = {one: body for one, body in zip(operation_ids, bodies, strict=True) if body is not None}
    return dict(zip(found, decode_all([*found.values()]), strict=True))


def copied(operation: Operation) -> Operation:
    """Return a copy that shares its memory with no other message."""
    (copy := Operation()).CopyFrom(operation)
    return copy


def is_final(operation: Operation) -> bool:
    return operation.state != STATE_PENDING


def of_payment(store: LedgerStore, payment: StoredPayment) -> Operation | None:
    """Return the operation that caused a payment, or None.

    A payment that a key authorised has the operation's ID itself. One that a customer approved has it in its first leg.
    """
    for record in (*payment.transfers[:1], payment.record):
        operation = read(store, (int(record["id_hi"]) << 64 | int(record["id_lo"])).to_bytes(ID_BYTES, "big"))
        if operation is not None:
            return operation
    return None


class Draft(Transaction):
    """A transaction over operations, which can also hold the payment pipeline's claims.

    The next batch begins only after this one's log entry is applied. Records that only these batches write are
    therefore consistent without locks: a batch reads its own writes here, and all earlier writes in the ledger.
    """

    def __init__(self, store: LedgerStore, now_ns: int, claims: set[int] | None = None) -> None:
        super().__init__(store, now_ns, AUTHOR)
        self._claims, self._claimed = claims if claims is not None else set(), set[int]()
        self.woken: Sequence[bytes] = ()  # the operations that the batch is about to advance
        self._flags: dict[int, int] = {}  # by account

    @cached_property
    def payments(self) -> dict[bytes, Posted]:
        """The payments of the woken operations, read together. An operation that is absent may still have one."""
        with suppress(Exception):  # Each operation then reads its own payment, so the error fails only one.
            return posted_payments(self._store, self.woken)
        return {}

    def paid_operations(self) -> dict[bytes, Operation]:
        """Return the operations of `payments`, read together. They are about to end, so none is kept for long."""
        with suppress(Exception):  # as in `payments`
            return _by_id(self.payments, [self.body(OPERATION, one) for one in self.payments])
        return {}

    def read_flags_ahead(self, accounts: Sequence[int]) -> None:
        if accounts:
            self._flags.update(zip(accounts, self._store.columns[accounts, Column.FLAGS].tolist(), strict=True))

    def flags_of(self, account: int) -> int:
        """Return an account's flags, which are cached for this batch."""
        if account not in self._flags:
            self._flags[account] = self._store.columns.item(account, Column.FLAGS)
        return self._flags[account]

    def operation(self, operation_id: bytes) -> Operation | None:
        return self.read(OPERATION, operation_id) if len(operation_id) == ID_BYTES else None

    def put_operation(self, operation: Operation, *, if_changed: bool = False) -> None:
        """Write an operation. This removes its customers' names, which `Operations.show` adds again."""
        put = self.put_if_changed if if_changed else self.put
        put(OPERATION, operation.operation_id, remove_names(self._store, operation))

    def put_details(self, operation: Operation) -> None:
        """Move a new operation's personal details, if it has any, into their own record."""
        if (details := take_details(self._store, operation)) is not None:
            self.overwrite(DETAILS, operation.operation_id, details)

    def append_unnamed[K, N: Named](self, record_type: RecordType[K, N], key: K, value: N) -> None:
        """Write a new version of a record, without the names of the customers in it."""
        self.append(record_type, key, remove_names(self._store, deepcopy(value)))

    def may_be_open(self, operation_id: bytes) -> bool:
        """Return False if the operation is known to have ended, without reading it."""
        return True

    def is_claimed_by_another(self, number: int) -> bool:
        return number in self._claims and number not in self._claimed

    def claim(self, number: int) -> bool:
        """Take one of the payment pipeline's claims until this batch ends. Return False if somebody else holds it."""
        if self.is_claimed_by_another(number):
            return False
        self._claims.add(number)
        self._claimed.add(number)
        return True

    def release_claims(self) -> None:
        self._claims -= self._claimed


class IdSecret(JsonRecord, frozen=True):
    """The secret from which operation IDs are derived. It is written once and never changed."""

    secret: bytes
    has_unkeyed_ids: bool  # if false, each new operation saves one look-up


ID_SECRET = RecordType("operation_id_secret", TEXT_KEY, versioned_json(IdSecret))


class OperationIds:
    """Derives an operation's ID from its idempotency key, in a way that outsiders cannot reproduce.

    Daraja receivers check no signature, so only the ID keeps a forged callback out. The hash is keyed with a random
    secret in the log. The PIN key is unsuitable, because it can be lost and replaced, and a retry must find its
    operation even then.

    Release 0.2.0 used an unkeyed hash, and its leaders would not find a keyed ID. The secret is therefore created only
    once every node runs a newer release, and earlier operations keep their IDs.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._secret: IdSecret | None = None

    def secret(self) -> IdSecret | None:
        self._secret = self._secret or ID_SECRET.read(self._store, ID_SECRET_KEY)
        return self._secret

    def of(self, business: str, dialect: str, idempotency_key: str) -> bytes:
        """Return the ID that the operation has, or that it would get now."""
        keyed = self.secret()
        if keyed is None or keyed.has_unkeyed_ids:
            unkeyed_id = operation_id_of(business, dialect, idempotency_key)
            if keyed is None or OPERATION.version(self._store, unkeyed_id):
                return unkeyed_id
        return operation_id_of(business, dialect, idempotency_key, keyed.secret)

    def needs_secret(self) -> bool:
        return self._secret is None and self._store.rules >= SAFEGUARDS and self.secret() is None

    def make_secret(self, draft: Draft) -> None:
        if not has_id_secret(draft):
            # A savepoint above zero means that this batch may already have created an operation.
            has_unkeyed_ids = bool(draft.savepoint() or OPERATION.page(self._store, limit=1))
            draft.put(ID_SECRET, ID_SECRET_KEY, IdSecret(sources.random_bytes(32), has_unkeyed_ids))


def has_id_secret(draft: Draft) -> bool:
    return draft.version(ID_SECRET, ID_SECRET_KEY) > 0


def _total(page: Page) -> int:
    return page.earlier + len(page.operation_ids)


def add_to_listing(draft: Draft, business: str, account: int, operation_ids: Sequence[bytes]) -> None:
    key = f"{business}/{account}"
    last = draft.read_or_empty(_PAGES, key)
    time_ns = max(draft.now_ns, last.create_time_ns)  # a new leader's clock may be a little behind
    page = Page(operation_ids=operation_ids, earlier=_total(last), create_time_ns=time_ns)
    draft.append(_PAGES, key, page)


class Listing:
    """Reads the index of an account's operations, which is in time order.

    The index is a record with one version for each batch that created operations. Each version stores how many came
    before it, so a time or an offset is found by binary search.
    """

    def __init__(self, store: LedgerStore, business: str, account: int) -> None:
        self._store, self._key = store, f"{business}/{account}"
        self._versions = range(1, _PAGES.version(store, self._key) + 1)

    def between(self, from_ns: int, to_ns: int, offset: int, count: int) -> tuple[list[bytes], int]:
        """Return a page of the operation IDs in this period, newest first, and the period's total count."""
        first, end = self._count_before(from_ns), self._count_before(to_ns)
        high = end - offset
        low, ids = max(first, high - count), list[bytes]()
        if low < high:
            version = bisect_left(self._versions, high, key=lambda one: self._page(one).earlier)
            while len(ids) < high - low:
                page = self._page(version)
                ids += reversed(page.operation_ids[max(low - page.earlier, 0) : high - page.earlier])
                version -= 1
        return ids, max(end - first, 0)

    def _count_before(self, time_ns: int) -> int:
        version = bisect_left(self._versions, time_ns, key=lambda one: self._page(one).create_time_ns)
        return _total(self._page(version)) if version else 0

    def _page(self, version: int) -> Page:
        return _PAGES.at(self._store, self._key, version).value
