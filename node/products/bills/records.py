"""Defines the records of bills, links payments to bills, and lists billers, bills and their payments.

A paybill payment whose reference matches a bill is linked to it in the payment's own log entry, whatever the payer or
channel. Whether the money moved or was reversed is looked up in the ledger when the bill is read.
"""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Iterable, Iterator

import numpy as np
from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.accounts_pb2 import StoredBill
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_BILL
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind, Column
from node.payments.plan import derived_id
from node.service.accounts.status import SHUT
from node.service.api_keys.keys import ApiKey
from node.service.limits import NAMES_REMEMBERED_MAX
from node.service.operations import paging, parties
from node.service.operations.payment_orders import with_plain_spaces
from node.service.operations.personal_data import add_names
from node.service.operations.refusals import RefusedError
from node.service.operations.statement_entries import Statement, list_entries, moves_of
from node.service.operations.stored import AUTHOR
from node.service.payments.history import id_of, whole_reference
from node.service.payments.order import Order
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType
from node.storage.books.ledger_store import LedgerStore, StoredPayment

BILL = RecordType("bill", TEXT_KEY, versioned_proto(StoredBill))  # by bill_key
# These records are lists, with one version for each item.
PAYMENTS = RecordType("bill-payments", TEXT_KEY, BYTES, AUTHOR)  # payment IDs, by bill_key
BILLS = RecordType("bills", TEXT_KEY, TEXT)  # bill keys: by account, by account and reference, and by business_key
BILLERS = RecordType("billers-of-customer", TEXT_KEY, TEXT)  # account numbers, by customer
_ACCOUNTS_AT_ONCE = 4_096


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


class Bills:
    """Lists billers, bills and their payments.

    A bill is visible to its biller and to anyone who may read its customer's account.
    """

    def __init__(self, view: LedgerView) -> None:
        self._view, self._store = view, view.store
        self._paybills: set[int] = set()  # An account's kind never changes, so each account is checked once.
        self._accounts_seen = 0

    async def list_billers(self, key: ApiKey, request: pb.ListBillersRequest) -> pb.ListBillersResponse:
        accounts: Iterable[int]
        if request.paybill:
            named = Party(kind="paybill", number=request.paybill)
            accounts = [parties.require_account(self._view, key, named, field="paybill").account_number]
        elif request.HasField("account"):
            accounts = self._billers_of(key, parties.require_account(self._view, key, request.account).account_number)
        else:
            accounts = await self._all_paybills()
        currencies = {own.currency for own in key.accounts}
        billers, count = await paging.page_of((self._biller(one, currencies) for one in accounts), request.window)
        return pb.ListBillersResponse(billers=billers, **count)

    async def _all_paybills(self) -> list[int]:
        end = self._store.accounts_total + 1
        async for first in paging.paced(range(self._accounts_seen, end, _ACCOUNTS_AT_ONCE)):
            kinds = self._store.columns[first : min(first + _ACCOUNTS_AT_ONCE, end), Column.KIND]
            self._paybills.update((np.flatnonzero(kinds == AccountKind.PAYBILL) + first).tolist())
        self._accounts_seen = end
        return sorted(self._paybills)

    def _billers_of(self, key: ApiKey, customer: int) -> Iterator[int]:
        parties.require(key, RIGHT_READ)
        sees_all = parties.may_read(self._view, key, customer)
        billers = (int(one.value) for one in paging.appended(self._store, BILLERS, str(customer), paging.ALL_TIME))
        return (one for one in billers if sees_all or parties.own_account(key, one))

    def _biller(self, account: int, currencies: set[str]) -> pb.Account | None:
        """Describe a paybill. Return None if it is frozen or closed, has no number, or is in another currency."""
        view, number = self._view, self._view.parties.handle_of(account, "paybill")
        currency = view.tariffs.currency_of(int(self._store.columns[account, Column.LEDGER]))
        if not number or currency not in currencies or self._store.columns[account, Column.FLAGS] & SHUT:
            return None
        party = Party(kind="paybill", number=number, name=view.parties.name_of(account), account_number=account)
        return pb.Account(party=party, name=party.name, currency=currency, status=pb.ACCOUNT_STATUS_OPEN)

    async def list_bills(self, key: ApiKey, request: pb.ListBillsRequest) -> pb.ListBillsResponse:
        parties.require(key, RIGHT_READ, RIGHT_COLLECT)
        bills, count = await paging.page_of(self._bills(key, request, request.window), request.window)
        async for bill in paging.paced(bills):
            add_names(self._view, bill)
            async for payment in paging.paced(self._payments(bill, paging.ALL_TIME)):
                bill.paid_minor += self._paid_minor(payment)
        return pb.ListBillsResponse(bills=bills, **count)

    def with_paid(self, bill: pb.Bill) -> pb.Bill:
        bill.paid_minor = sum(map(self._paid_minor, self._payments(bill, paging.ALL_TIME)))
        return add_names(self._view, bill)

    def _paid_minor(self, payment: StoredPayment) -> int:
        past = self._view.history
        return int(payment.record["amount_minor"]) - past.returned_minor(id_of(payment)) if past.moved(payment) else 0

    def _bills(self, key: ApiKey, request: pb.ListBillsRequest, window: pb.Window) -> Iterator[pb.Bill | None]:
        accounts = [own.account_number for own in key.accounts if own.kind == "paybill"]
        if request.account.number:
            accounts = [parties.require_account(self._view, key, request.account).account_number]
        readable = {one for one in accounts if parties.own_account(key, one) or parties.may_read(self._view, key, one)}
        if request.reference:
            names = [bill_key(one, with_plain_spaces(request.reference).encode()) for one in accounts]
        else:
            names = [str(one) if one in readable else business_key(one, key.business) for one in accounts]
        lists = (paging.appended(self._store, BILLS, name, window) for name in names)
        seen = set[bytes]()  # One of the key's paybills may be a customer of another.
        for listed in heapq.merge(*lists, key=lambda one: -one.position):
            bill = BILL.read_or_empty(self._store, listed.value).bill
            sides = bill.biller, bill.customer
            is_shown = readable or any(parties.own_account(key, one.account_number) for one in sides)
            yield bill if is_shown and listed.body not in seen else None
            seen.add(listed.body)

    def _payments(self, bill: pb.Bill, window: pb.Window) -> Iterator[StoredPayment]:
        """Yield the bill's payments.

        They are linked by the first 20 bytes of the reference, so the rest is checked here.
        """
        biller = bill.biller.account_number
        key = bill_key(biller, bill.reference.encode())
        for noted in paging.appended(self._store, PAYMENTS, key, window):
            payment = self._view.history.named(noted.value)
            if payment is not None and bill_key(biller, whole_reference(self._store, payment).encode()) == key:
                yield payment

    async def list_payments(self, key: ApiKey, request: pb.ListBillsRequest) -> pb.ListEntriesResponse:
        """List a bill's payments: all of them for the biller, and only the customer's for a reader of that account."""
        view, window = self._view, request.window
        parties.require(key, RIGHT_READ)
        if not request.reference:
            named = request.account if request.account.number else Party(kind="paybill")
            paid = pb.ListEntriesRequest(account=named, window=window, kinds=[PAYMENT_KIND_PAY_BILL])
            return await list_entries(view, key, paid)
        bill = next(filter(None, self._bills(key, request, paging.ALL_TIME)), None)
        if bill is None:
            raise RefusedError(REASON_NOT_FOUND, "reference", "no bill with this reference is visible to this API key")
        reader = bill.biller if parties.may_read(view, key, bill.biller.account_number) else bill.customer
        statement = Statement(view, key, reader.account_number)
        found = (statement.of_moves(moves_of(view, payment)) for payment in self._payments(bill, window))
        lines, count = await paging.page_of(found, window)
        return pb.ListEntriesResponse(entries=[statement.entry(one) async for one in paging.paced(lines)], **count)
