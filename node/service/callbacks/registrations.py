"""The addresses that a business has registered for a till or paybill, and what it learns there of a payment."""

from __future__ import annotations

from kibubu.business.v1.callbacks_pb2 import Incoming, Registration

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind
from node.payments.kinds import MERCHANT_KEYS
from node.service.callbacks.records import REGISTRATION
from node.service.keys.keys import Keys
from node.service.payments.view import LedgerView

MERCHANTS = {int(AccountKind.TILL): "till", int(AccountKind.PAYBILL): "paybill"}
RETURNS = (PaymentKind.REVERSAL, PaymentKind.REFUND)  # a shop would take its own money, coming back, for a sale


class Registrations:
    def __init__(self, view: LedgerView, keys: Keys) -> None:
        self._store, self._keys = view.store, keys

    def of(self, account: int, position: int = 0) -> Registration | None:
        """The one in force at a position of the log, 0 = now. It ends when the account goes to another business."""
        document = self._store.document(REGISTRATION.name, str(account))
        while document is not None and 0 < position < document.position:
            older = self._store.document_versions(REGISTRATION.name, str(account), document.version, 1)
            document = older[0] if older else None
        if document is None:
            return None
        registration = REGISTRATION.decoded(document.body)
        return registration if registration.business == self._keys.business_of(account) else None


def incoming_between(view: LedgerView, payer_account: int, payee_account: int) -> Incoming:
    payer_name, payer = view.parties.shown(payer_account)
    return Incoming(
        currency=view.tariffs.currency_of(int(view.store.columns[payee_account, Column.LEDGER])),
        account_key=MERCHANTS[view.parties.kind_of(payee_account)],
        short_code=view.parties.handle_of(payee_account, *MERCHANT_KEYS),
        payer=payer,
        payer_name=payer_name,
    )
