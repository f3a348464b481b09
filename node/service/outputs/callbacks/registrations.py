"""The addresses that a business has registered for a till or paybill, and what it learns there of a payment."""

from __future__ import annotations

from kibubu.business.v1.callbacks_pb2 import Incoming, Registration

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind
from node.payments.kinds import MERCHANT_KEYS
from node.service.api_keys.keys import Keys
from node.service.api_keys.records import BUSINESS_ACCOUNT
from node.service.limits import NAMES_REMEMBERED_MAX
from node.service.outputs.callbacks.records import REGISTRATION
from node.service.payments.view import LedgerView
from node.service.records.record_type import RecordVersion

MERCHANTS = {int(AccountKind.TILL): "till", int(AccountKind.PAYBILL): "paybill"}
RETURNS = (PaymentKind.REVERSAL, PaymentKind.REFUND)  # a shop would take its own money, coming back, for a sale
ONE_URL_FOR_BOTH = "must differ from the confirmation URL while validation is on"


class Registrations:
    def __init__(self, view: LedgerView, keys: Keys) -> None:
        self._store, self._keys = view.store, keys
        self._newest: dict[int, tuple[int, Registration | None]] = {}  # since which position, by account
        self._versions = (-1, -1)

    def of(self, account: int, position: int = 0) -> Registration | None:
        """The one in force at a position of the log, 0 = now. Every payment to a shop asks, so it is remembered."""
        versions = self._store.kind_version(REGISTRATION.name), self._store.kind_version(BUSINESS_ACCOUNT.name)
        if versions != self._versions or len(self._newest) >= NAMES_REMEMBERED_MAX:
            self._versions, self._newest = versions, {}
        if account not in self._newest:
            record = REGISTRATION.newest(self._store, account)
            self._newest[account] = (record.position, self._if_of_owner(record)) if record else (0, None)
        since, registration = self._newest[account]
        return self._earlier(account, position) if 0 < position < since else registration

    def _earlier(self, account: int, position: int) -> Registration | None:
        versions = REGISTRATION.versions(self._store, account, limit=1)
        while versions and versions[0].position > position:
            versions = REGISTRATION.versions(self._store, account, versions[0].version, 1)
        return self._if_of_owner(versions[0]) if versions else None

    def _if_of_owner(self, record: RecordVersion[Registration]) -> Registration | None:
        """A registration ends when its account goes to another business."""
        registration = record.value
        owned = self._keys.business_account(int(record.key))
        if owned is None or owned.business != registration.business:
            return None
        registration.is_validation_off = owned.has_validation is False
        return registration


def has_one_url(registration: Registration) -> bool:
    """A receiver that gets validation and confirmation at one URL would book each payment twice."""
    return bool(registration.validation_url) and registration.validation_url == registration.confirmation_url


def incoming_between(view: LedgerView, payer_account: int, payee_account: int) -> Incoming:
    payer_name, payer = view.parties.shown(payer_account)
    return Incoming(
        currency=view.tariffs.currency_of(view.store.columns.item(payee_account, Column.LEDGER)),
        account_key=MERCHANTS[view.parties.kind_of(payee_account)],
        short_code=view.parties.handle_of(payee_account, *MERCHANT_KEYS),
        payer=payer,
        payer_name=payer_name,
    )
