"""The party of a payment who has no account here, such as the holder of a bank account.

The ledger knows only the partner's account. A product that keeps the party's details registers a function to read them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from kibubu.payments.v1 import payments_pb2

from node.storage.books.ledger_store import LedgerStore, StoredPayment


class OutsideParty(NamedTuple):
    name: str
    number: str  # a phone, meter or account number
    institution: str
    institution_name: str
    note: str = ""  # the payer's own reference
    receive_minor: int = 0  # what the party gets, if a quote promised it
    receive_currency: str = ""
    is_payer: bool = False

    def add_to(self, answer: payments_pb2.Outcome | payments_pb2.QuotePaymentResponse) -> None:
        answer.institution_name = self.institution_name
        if not self.is_payer:
            answer.payee_name = self.name or self.number
            answer.payee_amount_minor, answer.payee_currency = self.receive_minor, self.receive_currency


PartyFinder = Callable[[LedgerStore, StoredPayment], OutsideParty | None]
PARTY_FINDERS: dict[int, PartyFinder] = {}  # by payment kind


def outside_party(store: LedgerStore, stored: StoredPayment) -> OutsideParty | None:
    """Return the payment's outside party, or None if it has none or was refused before its details were stored."""
    find = PARTY_FINDERS.get(int(stored.record["kind"]))
    return find(store, stored) if find is not None else None
