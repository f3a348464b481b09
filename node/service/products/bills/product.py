"""Declares the bills product."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.payments import billers
from node.payments.tariff_changes import Changes
from node.service.product import Product, Setting
from node.service.products.bills.keys import BillNotes
from node.service.products.bills.presenting import PresentBillKind
from node.service.settings.changes import DocumentChanges


def _describe_biller(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    changes, (letters, handle, number) = present.of_table(put), put.key.split("/", 2)
    currency = CURRENCIES.get(letters)
    if currency is None or not present.store.account_by_handle(currency.number, handle, number):
        changes.add(f"there is no {handle} {number} in {letters} yet, so this document has no effect")
    return changes


PRODUCT = Product(
    settings=[Setting(billers.KIND, billers.check_document, _describe_biller)],
    api_orders=lambda parts: {"present_bill": PresentBillKind(parts.view)},
    merchant_notes=[BillNotes],
)
