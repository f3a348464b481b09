"""Stores operations and derives their IDs.

An operation's record gets a version when it is created, when the reason for its wait changes, and when it ends.
"""

from __future__ import annotations

import hashlib

from kibubu.business.v1.operations_pb2 import STATE_PENDING, Operation

from node.service.records.codecs import BYTES_KEY, versioned_proto
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

OPERATION = RecordType(
    "operation", BYTES_KEY, versioned_proto(Operation), is_finished=lambda one: one.state != STATE_PENDING
)
ID_BYTES = 16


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
