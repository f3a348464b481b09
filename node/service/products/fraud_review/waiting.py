"""Describes to fraud analysts the payments that customer protection makes wait.

The list leaves out vouchers, because all unredeemed ones would have to be read. It also leaves out money at a till or a
paybill, because a reported business can have thousands of waits.
"""

from __future__ import annotations

from kibubu.review.v1 import review_pb2

from node.ledger.columns import AccountKind, Column
from node.ledger.layout import P_DEBIT, P_REF
from node.ledger.statuses import TransferCode
from node.service.approvals.reservations import review_party
from node.service.operations.paging import paced
from node.service.payments import waits
from node.service.payments.history import payment_id_of
from node.service.payments.outside import outside_party
from node.service.payments.view import LedgerView
from node.service.products.fraud_review.queue import ReviewQueue
from node.storage.books.ledger_store import StoredPayment


class WaitingPayments:
    def __init__(self, view: LedgerView, queue: ReviewQueue) -> None:
        self._view, self._store, self._queue = view, view.store, queue

    async def page(self, size: int, skip: int) -> review_pb2.ListWaitingPaymentsResponse:
        store, found = self._store, dict[int, None]()  # A partly recovered payment can have several waits.
        inside = store.waiting_rows((waits.CODE,), timed=True)
        in_wallets = inside[store.columns[inside[:, P_DEBIT], Column.KIND] == AccountKind.CUSTOMER, P_REF].tolist()
        unsent = store.waiting_references((TransferCode.PRINCIPAL,), timed=False)
        async for reference in paced(sorted(in_wallets + unsent)):
            if len(found) > skip + size:
                break
            leg = store.transfer_at(reference)
            is_marked = waits.is_of_wait(store, leg) or int(leg.record["reference"]) >> 32 == waits.MARK
            if is_marked and self._waiting(number := payment_id_of(leg)) is not None:
                found[number] = None
        payments = [self.find(number) async for number in paced([*found][skip : skip + size])]
        return review_pb2.ListWaitingPaymentsResponse(payments=filter(None, payments), total=len(found))

    def find(self, payment_id: int) -> review_pb2.HeldPayment | None:
        if (found := self._waiting(payment_id)) is None:
            return None
        stored, until_ns = found
        payment = self._queue.describe(stored)
        payment.state, payment.expire_time_ns = review_pb2.REVIEW_STATE_WAITING, until_ns
        if (party := outside_party(self._store, stored)) is not None:
            name = ", ".join(filter(None, (party.name, party.institution_name)))
            payment.payee.CopyFrom(review_pb2.Party(name=name, handle=party.number))
        else:
            payment.payee.CopyFrom(review_party(self._store, self._view.past.received(stored).account))
        return payment

    def _waiting(self, payment_id: int) -> tuple[StoredPayment, int] | None:
        stored = self._view.past.payment(payment_id)
        if stored is not None and (until_ns := waits.ends_ns(self._store, stored, self._view.time_ns())):
            return stored, until_ns
        return None
