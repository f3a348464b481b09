"""Describes a payment to or from somebody without an account here, for sanctions screening."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2

from kibubu_client.currencies import BY_NUMBER
from node.service.payments.history import PaymentHistory, id_of, receipt_text
from node.service.payments.named_parties import NAMED
from node.service.payments.outside import outside_party
from node.storage.books.ledger_store import LedgerStore, StoredPayment


def named_payments(store: LedgerStore, first_id: int) -> list[feed_pb2.OutsidePayment]:
    """Return a business's payment once for each person whom its request names."""
    if (record := NAMED.newest(store, first_id)) is None:
        return []
    named, leg = record.value, store.lookup_transfer(first_id)
    common = feed_pb2.OutsidePayment(
        payment_id=first_id.to_bytes(16, "big"), timestamp_ns=record.timestamp_ns, account_number=named.account,
        amount_minor=named.amount_minor, currency=named.currency,
    )  # fmt: skip
    if leg is not None and (stored := PaymentHistory(store).payment_of(leg)) is not None:
        common.receipt, common.timestamp_ns = receipt_text(store, stored), stored.timestamp_ns
        common.position, common.offset = stored.position, stored.offset
    payments = []
    for number, person in enumerate(named.people, 1):
        payments.append(feed_pb2.OutsidePayment(name=person.name, is_incoming=person.is_sender, named_party=number))
        payments[-1].MergeFrom(common)
    return payments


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
