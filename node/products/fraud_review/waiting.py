"""Describes to fraud analysts the payments that customer protection makes wait.

The list has only what a report can stop, so it leaves out remittances within the cluster. It also leaves out vouchers,
because all unredeemed ones would have to be read, and money at tills and paybills.
"""

from __future__ import annotations

import numpy as np
from kibubu.review.v1 import review_pb2

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.default_amounts import KES_REFERENCE_MINOR, reference_minor
from node.ledger.columns import AccountKind, Column
from node.ledger.layout import P_AMOUNT, P_CODE, P_DEBIT, P_EXPIRES_NS, P_LEDGER, P_REF
from node.ledger.statuses import PaymentKind, TransferCode
from node.products.fraud_review.queue import ReviewQueue
from node.service.operations.paging import paced
from node.service.payments import waits
from node.service.payments.history import id_of, payment_id_of
from node.service.payments.outside import outside_party
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment


class WaitingPayments:
    def __init__(self, view: LedgerView, queue: ReviewQueue) -> None:
        self._view, self._store, self._queue = view, view.store, queue

    async def page(self, size: int, skip: int) -> review_pb2.ListWaitingPaymentsResponse:
        store, past, found = self._store, self._view.past, dict[int, tuple[StoredPayment, int]]()
        async for reference, code, expires_ns in paced(self._reservations()):
            if len(found) > skip + size:
                break
            leg = store.transfer_at(reference)
            if not (waits.is_of_wait(store, leg) or int(leg.record["reference"]) >> 32 == waits.MARK):
                continue
            if (stored := past.payment(payment_id_of(leg))) is not None and _can_be_stopped(stored):
                until_ns = expires_ns if code == waits.CODE else waits.due_ns(store, stored)
                if until_ns > self._view.time_ns():
                    found[id_of(stored)] = stored, until_ns
        payments = [self._described(*one) async for one in paced([*found.values()][skip : skip + size])]
        return review_pb2.ListWaitingPaymentsResponse(payments=payments, total=len(found))

    def find(self, payment_id: int) -> review_pb2.HeldPayment | None:
        if (stored := self._view.past.payment(payment_id)) is None or not _can_be_stopped(stored):
            return None
        until_ns = waits.ends_ns(self._store, stored, self._view.time_ns())
        return self._described(stored, until_ns) if until_ns else None

    def _reservations(self) -> list[list[int]]:
        """Return the reference, code and expiry of each reservation that may be a wait.

        The most valuable is first, so that a flood of small payments cannot hide it.
        """
        inside = self._store.waiting_rows((waits.CODE,), timed=True)
        in_wallets = inside[self._store.columns[inside[:, P_DEBIT], Column.KIND] == AccountKind.CUSTOMER]
        rows = np.concatenate([in_wallets, self._store.waiting_rows((TransferCode.PRINCIPAL,), timed=False)])
        ledgers, ledger_of_row = np.unique(rows[:, P_LEDGER], return_inverse=True)
        units = [
            reference_minor(BY_NUMBER[one]) if one in BY_NUMBER else KES_REFERENCE_MINOR for one in ledgers.tolist()
        ]
        order = np.lexsort((rows[:, P_REF], -rows[:, P_AMOUNT] / np.array(units)[ledger_of_row]))
        reservations: list[list[int]] = rows[order][:, [P_REF, P_CODE, P_EXPIRES_NS]].tolist()
        return reservations

    def _described(self, stored: StoredPayment, until_ns: int) -> review_pb2.HeldPayment:
        payment = self._queue.describe(stored)
        payment.state, payment.expire_time_ns = review_pb2.REVIEW_STATE_WAITING, until_ns
        if (party := outside_party(self._store, stored)) is not None:
            name = ", ".join(filter(None, (party.name, party.institution_name)))
            payment.payee.CopyFrom(review_pb2.Party(name=name, handle=party.number))
        return payment


def _can_be_stopped(stored: StoredPayment) -> bool:
    return int(stored.record["kind"]) != PaymentKind.REMITTANCE or waits.waits_with_payer(stored)
