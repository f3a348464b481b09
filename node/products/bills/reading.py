"""Lists billers, bills and their payments.

A bill is visible to its biller and to anyone who may read its customer's account.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator

import numpy as np
from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ, Key
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_BILL

from node.ledger.columns import AccountKind, Column
from node.products.bills.keys import BILL, BILLERS, BILLS, PAYMENTS, bill_key, business_key
from node.service.accounts.blocks import SHUT
from node.service.operations import account_lookup, paging, parties
from node.service.operations.checks import with_plain_spaces
from node.service.operations.party_names import add_names
from node.service.operations.refusals import RefusedError
from node.service.operations.statement_entries import Statement, list_entries, moves_of
from node.service.payments.history import id_of
from node.service.payments.long_references import whole_reference
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

_ACCOUNTS_AT_ONCE = 4_096


class Bills:
    def __init__(self, view: LedgerView) -> None:
        self._view, self._store = view, view.store
        self._paybills: set[int] = set()  # An account's kind never changes, so each account is checked once.
        self._accounts_seen = 0

    async def list_billers(self, key: Key, request: pb.ListBillersRequest) -> pb.ListBillersResponse:
        accounts: Iterable[int]
        if request.paybill:
            named = Party(kind="paybill", number=request.paybill)
            accounts = [account_lookup.needed(self._view, key, named, field="paybill").account_number]
        elif request.HasField("account"):
            accounts = self._billers_of(key, account_lookup.needed(self._view, key, request.account).account_number)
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

    def _billers_of(self, key: Key, customer: int) -> Iterator[int]:
        parties.require(key, RIGHT_READ)
        sees_all = account_lookup.may_read(self._view, key, customer)
        billers = (int(one.value) for one in paging.appended(self._store, BILLERS, str(customer), paging.EVER))
        return (one for one in billers if sees_all or parties.own_account(key, one))

    def _biller(self, account: int, currencies: set[str]) -> pb.Account | None:
        """Describe a paybill. Return None if it is frozen or closed, has no number, or is in another currency."""
        view, number = self._view, self._view.parties.handle_of(account, "paybill")
        currency = view.tariffs.currency_of(int(self._store.columns[account, Column.LEDGER]))
        if not number or currency not in currencies or self._store.columns[account, Column.FLAGS] & SHUT:
            return None
        party = Party(kind="paybill", number=number, name=view.parties.name_of(account), account_number=account)
        return pb.Account(party=party, name=party.name, currency=currency, status=pb.ACCOUNT_STATUS_OPEN)

    async def list_bills(self, key: Key, request: pb.ListBillsRequest) -> pb.ListBillsResponse:
        parties.require(key, RIGHT_READ, RIGHT_COLLECT)
        bills, count = await paging.page_of(self._bills(key, request, request.window), request.window)
        async for bill in paging.paced(bills):
            add_names(self._view, bill)
            async for payment in paging.paced(self._payments(bill, paging.EVER)):
                bill.paid_minor += self._paid_minor(payment)
        return pb.ListBillsResponse(bills=bills, **count)

    def with_paid(self, bill: pb.Bill) -> pb.Bill:
        bill.paid_minor = sum(map(self._paid_minor, self._payments(bill, paging.EVER)))
        return add_names(self._view, bill)

    def _paid_minor(self, payment: StoredPayment) -> int:
        past = self._view.past
        return int(payment.record["amount_minor"]) - past.returned_minor(id_of(payment)) if past.moved(payment) else 0

    def _bills(self, key: Key, request: pb.ListBillsRequest, window: pb.Window) -> Iterator[pb.Bill | None]:
        accounts = [own.account_number for own in key.accounts if own.kind == "paybill"]
        if request.account.number:
            accounts = [account_lookup.needed(self._view, key, request.account).account_number]
        readable = {
            one for one in accounts if parties.own_account(key, one) or account_lookup.may_read(self._view, key, one)
        }
        if request.reference:
            names = [bill_key(one, with_plain_spaces(request.reference).encode()) for one in accounts]
        else:
            names = [str(one) if one in readable else business_key(one, key.business) for one in accounts]
        lists = (paging.appended(self._store, BILLS, name, window) for name in names)
        seen = set[bytes]()  # One of the key's paybills may be a customer of another.
        for listed in heapq.merge(*lists, key=lambda one: -one.position):
            bill = BILL.read_or_empty(self._store, listed.value).bill
            is_shown = readable or any(
                parties.own_account(key, one.account_number) for one in (bill.biller, bill.customer)
            )
            yield bill if is_shown and listed.body not in seen else None
            seen.add(listed.body)

    def _payments(self, bill: pb.Bill, window: pb.Window) -> Iterator[StoredPayment]:
        """Yield the bill's payments.

        They are linked by the first 20 bytes of the reference, so the rest is checked here.
        """
        biller = bill.biller.account_number
        key = bill_key(biller, bill.reference.encode())
        for noted in paging.appended(self._store, PAYMENTS, key, window):
            payment = self._view.past.named(noted.value)
            if payment is not None and bill_key(biller, whole_reference(self._store, payment).encode()) == key:
                yield payment

    async def list_payments(self, key: Key, request: pb.ListBillsRequest) -> pb.ListEntriesResponse:
        """List a bill's payments: all of them for the biller, and only the customer's for a reader of that account."""
        view, window = self._view, request.window
        parties.require(key, RIGHT_READ)
        if not request.reference:
            named = request.account if request.account.number else Party(kind="paybill")
            return await list_entries(
                view, key, pb.ListEntriesRequest(account=named, window=window, kinds=[PAYMENT_KIND_PAY_BILL])
            )
        bill = next(filter(None, self._bills(key, request, paging.EVER)), None)
        if bill is None:
            raise RefusedError(REASON_NOT_FOUND, "reference", "no bill with this reference is visible to this API key")
        reader = bill.biller if account_lookup.may_read(view, key, bill.biller.account_number) else bill.customer
        statement = Statement(view, key, reader.account_number)
        found = (statement.of_moves(moves_of(view, payment)) for payment in self._payments(bill, window))
        lines, count = await paging.page_of(found, window)
        return pb.ListEntriesResponse(entries=[statement.entry(one) async for one in paging.paced(lines)], **count)
