"""Whom an account pays often, as of a moment: the menu reads the lists anew at each step, and a key must not come to
mean somebody else meanwhile. All hangs on accounts, so a number's next holder neither sees nor gets anything."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import NS
from node.payments.kinds import KINDS
from node.service.limits import LAST_PAYEES_MAX, RECENT_WALK_MAX
from node.service.payments.habits import billers
from node.service.payments.past import id_of, payment_id_of, reference_text
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

_REPEATABLE = (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL, PaymentKind.PAY_BILL, PaymentKind.BUY_AIRTIME)
_CODES = frozenset(KINDS[kind].code for kind in _REPEATABLE)


class Payees:
    def __init__(self, view: LedgerView, account: int, as_of_ns: int) -> None:
        self._view, self._account, self._as_of_ns = view, account, as_of_ns
        self._voided_since: set[int] = set()  # ids of payments
        self._newest = 0  # the reference of the account's last transfer up to that moment
        for transfer in islice(view.past.transfers(account), RECENT_WALK_MAX):
            if transfer.timestamp_ns <= as_of_ns:
                self._newest = reference_of(transfer.position, transfer.offset)
                break
            if int(transfer.record["flags"]) & TransferFlag.VOID:
                self._voided_since.add(payment_id_of(transfer))

    def habits(self) -> payments_pb2.Habits:
        habits = payments_pb2.Habits(billers=self._billers())
        lists = {payments_pb2.PAYMENT_KIND_SEND_MONEY: habits.payees, payments_pb2.PAYMENT_KIND_PAY_TILL: habits.tills}
        for payment in filter(None, map(self._offered, self._newest_to_each(habits))):
            if not habits.HasField("last"):
                habits.last.CopyFrom(payment)
            if payment.kind in lists and len(lists[payment.kind]) < LAST_PAYEES_MAX:
                lists[payment.kind].append(payment)
            if len(habits.payees) == len(habits.tills) == LAST_PAYEES_MAX:
                break
        return habits

    def _billers(self) -> list[payments_pb2.PastPayment]:
        saved = billers.saved(self._view, self._account, self._as_of_ns)
        payments = filter(None, (self._view.past.named(one.payment_id) for one in saved))
        return list(filter(None, map(self._offered, payments)))

    def _newest_to_each(self, so_far: payments_pb2.Habits) -> Iterator[StoredPayment]:
        """The newest payment to a payee decides: a wrong number may have been paid twice, and asked back once."""
        view, seen = self._view, set()
        for debit in view.store.debits(self._account, self._newest, RECENT_WALK_MAX):
            if debit.code not in _CODES or debit.payee in seen:
                continue
            if len(so_far.payees) == LAST_PAYEES_MAX and view.parties.kind_of(debit.payee) != AccountKind.TILL:
                continue  # only tills are still wanted, and a payment is costly to read
            stored = view.past.payment_of(view.store.transfer_at(debit.reference))
            if stored is not None and int(stored.record["kind"]) in _REPEATABLE:
                seen.add(debit.payee)
                yield stored

    def _offered(self, stored: StoredPayment) -> payments_pb2.PastPayment | None:
        record, parties = stored.record, self._view.parties
        terms, payee = KINDS[int(record["kind"])], int(record["payee_account"])
        number = name = reference_text(stored)
        if not terms.reference_is_payee:
            number, name = parties.handle_of(payee, terms.payee_key), parties.name_of(payee)
        if parties.payee(int(record["ledger"]), terms, number) != payee or not self._stood(stored):
            return None
        return payments_pb2.PastPayment(
            kind=payments_pb2.PaymentKind.ValueType(terms.kind),
            payee=number,
            payee_name=name,
            reference=reference_text(stored) if terms.reference_needed else "",
            amount_minor=int(record["amount_minor"]),
            pay_time_ns=stored.timestamp_ns,
        )

    def _stood(self, stored: StoredPayment) -> bool:
        """At that moment it was neither refused, stopped, out of time nor asked back."""
        past = self._view.past
        end = past.end(stored)
        if end == layout.VOIDED:
            return id_of(stored) in self._voided_since
        if end == layout.EXPIRED:
            return stored.timestamp_ns + int(stored.transfers["timeout_s"][0]) * NS > self._as_of_ns
        return end == layout.ACTIVE or (past.moved(stored) and not 0 < past.asked_back_ns(stored) <= self._as_of_ns)
