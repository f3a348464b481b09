"""Describes a payment to or from somebody without an account here, for sanctions screening."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2

from kibubu_client.currencies import BY_NUMBER
from node.service.payments.history import id_of, receipt_text
from node.service.payments.outside import outside_party
from node.storage.books.ledger_store import LedgerStore, StoredPayment


def outside_payment(store: LedgerStore, stored: StoredPayment) -> feed_pb2.OutsidePayment | None:
    """Return the payment with its outside party, or None if it has none."""
    if (party := outside_party(store, stored)) is None:
        return None
    record = stored.record
    currency = BY_NUMBER.get(int(record["ledger"]))
    return feed_pb2.OutsidePayment(
        payment_id=id_of(stored).to_bytes(16, "big"), receipt=receipt_text(store, stored),
        timestamp_ns=stored.timestamp_ns, is_incoming=party.is_payer,
        account_number=int(record["payee_account" if party.is_payer else "payer_account"]),
        amount_minor=int(record["amount_minor"]), currency=currency.letters if currency else "",
        name=party.name, number=party.number, institution=party.institution,
        position=stored.position, offset=stored.offset,
    )  # fmt: skip
