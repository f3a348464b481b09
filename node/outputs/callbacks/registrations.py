"""Looks up the callback URLs registered for a till or paybill, and describes the payments reported to them."""

from __future__ import annotations

from kibubu.business.v1.callbacks_pb2 import Incoming, Registration

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind
from node.outputs.callbacks.records import REGISTRATION
from node.payments.kinds import MERCHANT_KEYS
from node.service.api_keys.keys import Keys
from node.service.api_keys.records import BUSINESS_ACCOUNT
from node.service.limits import NAMES_REMEMBERED_MAX
from node.service.payments.view import LedgerView
from node.service.records.record_type import RecordVersion

MERCHANTS = {int(AccountKind.TILL): "till", int(AccountKind.PAYBILL): "paybill"}
RETURNS = (PaymentKind.REVERSAL, PaymentKind.REFUND)  # a shop would mistake its own returned money for a sale
ONE_URL_FOR_BOTH = "must differ from the confirmation URL while validation is on"


class Registrations:
    def __init__(self, view: LedgerView, keys: Keys) -> None:
        self._store, self._keys = view.store, keys
        # each account's registration, with its log position
        self._newest: dict[int, tuple[int, Registration | None]] = {}
        self._versions = (-1, -1)

    def of(self, account: int, position: int = 0) -> Registration | None:
        """Return the registration in force at a log position, or now for 0.

        It is cached, as every shop payment reads it.
        """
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
        """Return the registration, or None if its account has since moved to another business."""
        registration = record.value
        owned = self._keys.business_account(int(record.key))
        if owned is None or owned.business != registration.business:
            return None
        registration.is_validation_off = owned.has_validation is False
        return registration


def has_one_url(registration: Registration) -> bool:
    """Return whether validation and confirmation share a URL, in which case a receiver would book each payment
    twice.
    """
    return bool(registration.validation_url) and registration.validation_url == registration.confirmation_url


def incoming_between(view: LedgerView, payer_account: int, payee_account: int) -> Incoming:
    payer_name, payer = view.parties.shown(payer_account)
    return Incoming(
        currency=view.tariffs.currency_of(view.store.columns.item(payee_account, Column.LEDGER)),
        account_key=MERCHANTS[view.parties.kind_of(payee_account)],
        short_code=view.parties.handle_of(payee_account, *MERCHANT_KEYS),
        payer=payer,
        payer_name=payer_name,
        payer_account=payer_account if payer_name else 0,
    )
