"""A row's reference may be longer than the 20 bytes of a payment's record. The record then has its beginning, and the
whole text is a document under the payment's content hash, written before the row is paid. An operation of a business
keeps its own."""

from __future__ import annotations

from collections.abc import Callable

from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.statuses import PaymentKind
from node.service.records.codecs import TEXT
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

LONG_REFERENCE = RecordType("bulk-reference", "{:016x}".format, TEXT)  # by the payment's content hash
CUT_BYTES_MIN = REFERENCE_BYTES_MAX - 3  # a character that did not fit has at most four bytes
REFERENCE_FINDERS: list[Callable[[LedgerStore, StoredPayment], str]] = []
"""Products that keep a payment's whole reference in a record of their own add a function that reads it."""


def beginning(reference: str) -> str:
    """As many whole characters as the record holds."""
    return reference.encode()[:REFERENCE_BYTES_MAX].decode(errors="ignore")


def whole_reference(store: LedgerStore, stored: StoredPayment) -> str:
    """Of a payment of any kind."""
    record = stored.record
    if int(record["kind"]) == PaymentKind.BULK_PAYOUT:
        whole = LONG_REFERENCE.read(store, int(record["content_hash"]))
        if whole is not None:
            return whole
    kept = bytes(record["reference"]).rstrip(b"\0")
    text = kept.decode("utf-8", "replace")
    if len(kept) >= CUT_BYTES_MIN:
        for find in REFERENCE_FINDERS:
            if beginning(reference := find(store, stored)) == text:
                return reference
    return text
