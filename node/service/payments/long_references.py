"""Finds references that are longer than the 20 bytes of a payment record, which then holds only the beginning.

The full reference of a bulk row is stored under the payment's content hash before the row is paid. An API operation
stores its own.
"""

from __future__ import annotations

from collections.abc import Callable

from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.statuses import PaymentKind
from node.service.records.codecs import TEXT
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

LONG_REFERENCE = RecordType("bulk-reference", "{:016x}".format, TEXT)  # Keyed by the payment's content hash.
CUT_BYTES_MIN = REFERENCE_BYTES_MAX - 3  # A UTF-8 character that did not fit has at most four bytes.
REFERENCE_FINDERS: list[Callable[[LedgerStore, StoredPayment], str]] = []
"""Products that keep a payment's whole reference in a record of their own add a function that reads it."""


def beginning(reference: str) -> str:
    """Return as many whole characters of the reference as a payment record holds."""
    return reference.encode()[:REFERENCE_BYTES_MAX].decode(errors="ignore")


def whole_reference(store: LedgerStore, stored: StoredPayment) -> str:
    """Return the full reference of a payment of any kind."""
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
