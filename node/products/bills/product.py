"""Declares the bills product."""

from __future__ import annotations

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.payments import fee_policies
from node.payments.tariff_changes import Changes
from node.products.bills.api import PresentBillKind
from node.products.bills.records import BILL, BILLS, BillNotes, Bills
from node.service.operations.paging import ALL_TIME, appended
from node.service.payments.holdings import Holdings
from node.service.payments.view import LedgerView
from node.service.product import Product, Setting
from node.service.settings.documents import DocumentChanges


def _describe_biller(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    changes, (letters, handle, number) = present.of_table(put), put.key.split("/", 2)
    currency = CURRENCIES.get(letters)
    if currency is None or not present.store.account_by_handle(currency.number, handle, number):
        changes.add(f"there is no {handle} {number} in {letters} yet, so this document has no effect")
    return changes


def _export(view: LedgerView, account: PersonalAccount) -> None:
    for listed in appended(view.store, BILLS, str(account.account_number), ALL_TIME):
        account.bills.append(Bills(view).with_paid(BILL.read_or_empty(view.store, listed.value).bill))


PRODUCT = Product(
    holdings=Holdings(export=_export),
    settings=[Setting(fee_policies.BILLER_KIND, fee_policies.check_biller_document, _describe_biller)],
    api_orders=lambda parts: {"present_bill": PresentBillKind(parts.view)},
    merchant_notes=[BillNotes],
)
