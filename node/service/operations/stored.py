"""How an operation is named and kept. Its document gets a version when it is created, when what it waits for changes,
and a last one when it ends."""

from __future__ import annotations

import hashlib

from kibubu.business.v1.operations_pb2 import STATE_PENDING, Operation

from node.storage.books.ledger_store import LedgerStore, StoredPayment

KIND = "operation"
FORMAT = 1
ID_BYTES = 16


def operation_id_of(business: str, dialect: str, idempotency_key: str, secret: bytes = b"") -> bytes:
    """Callers use `OperationIds.of`, which chooses the secret."""
    name = f"{business}\x1f{len(dialect)}\x1f{dialect}{idempotency_key}"
    return hashlib.blake2b(name.encode(), digest_size=ID_BYTES, person=b"operation", key=secret).digest()


def number_of(operation_id: bytes) -> int:
    """The id as payments and transfers have it."""
    return int.from_bytes(operation_id, "big")


def decoded(body: bytes) -> Operation:
    operation = Operation.FromString(body)
    if operation.format > FORMAT:
        raise ValueError(f"{KIND}: format {operation.format} is that of a newer release")
    return operation


def read(store: LedgerStore, operation_id: bytes) -> Operation | None:
    document = store.document(KIND, operation_id.hex()) if len(operation_id) == ID_BYTES else None
    return decoded(document.body) if document is not None else None


def is_final(operation: Operation) -> bool:
    return operation.state != STATE_PENDING


def of_payment(store: LedgerStore, payment: StoredPayment) -> Operation | None:
    """What a key has authorised has the operation's id; what a customer has paid has it in its first leg."""
    for record in (*payment.transfers[:1], payment.record):
        operation = read(store, (int(record["id_hi"]) << 64 | int(record["id_lo"])).to_bytes(ID_BYTES, "big"))
        if operation is not None:
            return operation
    return None
