"""Defines the records of bills, and links payments to bills.

A paybill payment whose reference matches a bill is linked to it in the payment's own log entry, whatever the payer or
channel. Whether the money moved or was reversed is looked up in the ledger when the bill is read.
"""

from __future__ import annotations

import hashlib

from kibubu.business.v1.accounts_pb2 import StoredBill
from kibubu.raft.v1 import raft_pb2

from node.payments.plan import derived_id
from node.service.limits import NAMES_REMEMBERED_MAX
from node.service.operations.draft import AUTHOR
from node.service.payments.order import Order
from node.service.records.codecs import BYTES, TEXT, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore

BILL = RecordType("bill", TEXT_KEY, versioned_proto(StoredBill))  # by bill_key
# These records are lists, with one version for each item.
PAYMENTS = RecordType("bill-payments", TEXT_KEY, BYTES, AUTHOR)  # payment IDs, by bill_key
BILLS = RecordType("bills", TEXT_KEY, TEXT)  # bill keys: by account, by account and reference, and by business_key
BILLERS = RecordType("billers-of-customer", TEXT_KEY, TEXT)  # account numbers, by customer


def bill_key(account: int, reference: bytes) -> str:
    return f"{account}/{hashlib.blake2b(reference.strip().upper(), digest_size=16).hexdigest()}"


def business_key(customer: int, business: str) -> str:
    return f"{customer}:{business}"


class BillNotes:
    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._has_bills: dict[int, bool] = {}  # by account; cleared whenever a bill is presented
        self._version = -1

    def of(self, order: Order) -> list[raft_pb2.Command]:
        """Return the command that links a paybill payment to its bill, if any. It is logged with the payment's legs."""
        if not self.concerns(order.payee_account):
            return []
        key = bill_key(order.payee_account, order.reference)
        if not BILL.version(self._store, key):
            return []
        request_id = derived_id(order.payment_id, "bill")
        return [PAYMENTS.put(key, order.payment_id.to_bytes(16, "big"), request_id=request_id)]

    def concerns(self, payee_account: int) -> bool:
        """Return whether the paybill has presented any bill. Most have not, and this cache saves them a disk read."""
        version = self._store.kind_version(BILLS.name)
        if version != self._version or len(self._has_bills) >= NAMES_REMEMBERED_MAX:
            self._version, self._has_bills = version, {}
        if payee_account not in self._has_bills:
            self._has_bills[payee_account] = BILLS.version(self._store, str(payee_account)) > 0
        return self._has_bills[payee_account]
