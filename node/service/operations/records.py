"""Consents, bills and batches as documents: messages whose first field is their format."""

from __future__ import annotations

from typing import TypeVar

from kibubu.business.v1.accounts_pb2 import StoredBatch, StoredBatchPart, StoredBill, StoredConsent, StoredPhoneConsents

from node.service.operations.draft import Draft

FORMAT = 1
Record = StoredConsent | StoredPhoneConsents | StoredBill | StoredBatch | StoredBatchPart
KINDS: dict[type, str] = {
    StoredConsent: "consent",
    StoredPhoneConsents: "consents-of-phone",
    StoredBill: "bill",
    StoredBatch: "payout-batch",
    StoredBatchPart: "payout-batch-part",
}
R = TypeVar("R", bound=Record)


def read(draft: Draft, kind: type[R], key: str) -> R | None:
    body = draft.read(KINDS[kind], key)
    return decoded(kind, body) if body is not None else None


def decoded(kind: type[R], body: bytes) -> R:
    record = kind()
    record.ParseFromString(body)
    if record.format > FORMAT:
        raise ValueError(f"{KINDS[kind]}: format {record.format} is that of a newer release")
    return record


def write(draft: Draft, key: str, record: Record) -> None:
    record.format = FORMAT
    draft.append(KINDS[type(record)], key, record.SerializeToString())


def id_in(text: str) -> bytes:
    """The operation by which a consent or batch is known; empty = the text names none."""
    try:
        operation_id = bytes.fromhex(text.replace("-", ""))
    except ValueError:
        return b""
    return operation_id if len(operation_id) == 16 else b""
