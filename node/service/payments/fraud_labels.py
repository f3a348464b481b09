"""The record that says whether a payment turned out to be fraud. Analysts and customers' answers write it."""

from __future__ import annotations

from node.ledger.records import asked_id
from node.payments.document_rules import parse_toml
from node.service.payments.history import id_of
from node.service.records.codecs import ID_KEY, TEXT
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

CUSTOMER_AUTHOR = "customer"  # The author of a fraud label that comes from a customer's answer.
LABEL = RecordType("fraud_label", ID_KEY, TEXT, CUSTOMER_AUTHOR)  # TOML; products/fraud_review/labels.py validates it


def is_labelled_fraud(store: LedgerStore, stored: StoredPayment) -> bool:
    """Return whether the payment is labelled as fraud. A challenged payment may be labelled under either of its IDs."""
    labels = (LABEL.read(store, number) for number in {id_of(stored), asked_id(stored.record)})
    return any(label and parse_toml(label.encode()).get("label") == "fraud" for label in labels)
