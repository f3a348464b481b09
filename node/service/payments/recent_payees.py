"""Whom an account pays often, as of a moment: the menu reads the lists anew at each step, and a key must not come to
mean somebody else meanwhile. All hangs on accounts, so a number's next holder neither sees nor gets anything."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import NS
from node.payments.kinds import KINDS
from node.service.accounts import blocks
from node.service.limits import (
    HABITS_BURST_S,
    HABITS_SHARE,
    LAST_PAYEES_MAX,
    RECENT_WALK_MAX,
    TRAIL_DEBITS_MAX,
    TRAILS_MAX,
)
from node.service.payments import saved_billers
from node.service.payments.history import id_of, payment_id_of, reference_text
from node.service.payments.view import LedgerView, moment_ns
from node.storage.books.debits import Step
from node.storage.books.ledger_store import StoredPayment

ListKey = tuple[int, int]  # account and kind of payment
REPEATABLE = (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL, PaymentKind.PAY_BILL, PaymentKind.BUY_AIRTIME)
_CODES = frozenset(KINDS[kind].code for kind in REPEATABLE)


class RecentPayees:
    def __init__(self, view: LedgerView, account: int, as_of_ns: int, trails: HistoryCache) -> None:
        """`as_of_ns`: 0 = now."""
        self._view, self._account, self._as_of_ns = view, account, as_of_ns or moment_ns(view)
        self._trails = HistoryCache() if as_of_ns else trails  # they lead back from now
        self._voided_since: set[int] = set()  # ids of payments
        self._newest = self._newest_then() if as_of_ns else view.store.newest_move(account)[1]

    def _newest_then(self) -> int:
        """The reference of the account's last transfer up to that moment."""
        for transfer in islice(self._view.past.transfers(self._account), RECENT_WALK_MAX):
            if transfer.timestamp_ns <= self._as_of_ns:
                return reference_of(transfer.position, transfer.offset)
            if int(transfer.record["flags"]) & TransferFlag.VOID:
                self._voided_since.add(payment_id_of(transfer))
        return 0

    def habits(self, only: int = 0) -> payments_pb2.Habits:
        if blocks.is_locked(self._view.store, self._account):  # the phone may be in a thief's hands
            return payments_pb2.Habits()
        if only == PaymentKind.PAY_BILL:
            return payments_pb2.Habits(billers=self._billers())
        is_all = only not in (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL)
        habits = payments_pb2.Habits(billers=self._billers() if is_all else ())
        lists: dict[int, Any] = {PaymentKind.SEND_MONEY: habits.payees, PaymentKind.PAY_TILL: habits.tills}
        wanted: set[int] = set(REPEATABLE) if is_all else {only}
        for payment in filter(
            None, map(self._offered, self._newest_to_each(wanted, HistoryCache() if is_all else self._trails))
        ):
            if is_all and not habits.HasField("last"):
                habits.last.CopyFrom(payment)
                wanted.intersection_update(lists)
            if payment.kind in wanted:
                lists[payment.kind].append(payment)
                if len(lists[payment.kind]) == LAST_PAYEES_MAX:
                    wanted.remove(payment.kind)
            if not wanted:
                break
        return habits

    def _billers(self) -> list[payments_pb2.PastPayment]:
        saved = saved_billers.saved(self._view, self._account, self._as_of_ns)
        payments = filter(None, (self._view.past.named(one.payment_id) for one in saved))
        return list(filter(None, map(self._offered, payments)))

    def _newest_to_each(self, wanted: set[int], trails: HistoryCache) -> Iterator[StoredPayment]:
        """The newest payment to a payee decides: a wrong number may have been paid twice, and asked back once."""
        view, seen, key = self._view, {}, (self._account, min(wanted))
        for debit in trails.shortened(key, view.store.debits(self._account, self._newest, RECENT_WALK_MAX)):
            if debit.code not in _CODES or debit.payee in seen:
                continue
            if not any(self._may_be(kind, debit.code, debit.payee) for kind in wanted):
                continue  # a payment is costly to read
            stored = view.past.payment_of(view.store.transfer_at(debit.reference))
            if stored is not None and int(stored.record["kind"]) in REPEATABLE:
                seen[debit.payee] = debit
                yield stored
        trails.keep(key, self._newest, list(seen.values()))

    def _may_be(self, kind: int, code: int, payee: int) -> bool:
        """Sends, tills and bills are paid under one code."""
        is_other = kind == PaymentKind.PAY_TILL and self._view.parties.kind_of(payee) != AccountKind.TILL
        return KINDS[kind].code == code and not is_other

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


class HistoryCache:
    """From any thread. Only places in the history are kept: whether a payment still stands is read each time."""

    def __init__(self) -> None:
        self._kept: dict[ListKey, tuple[int, tuple[Step, ...]]] = {}

    def shortened(self, key: ListKey, debits: Iterator[Step]) -> Iterator[Step]:
        began, found = self._kept.get(key, (0, ()))
        for debit in debits:
            if debit.reference <= began:
                yield from found
                return
            yield debit

    def keep(self, key: ListKey, began: int, found: Sequence[Step]) -> None:
        if len(self._kept) >= TRAILS_MAX:
            self._kept.clear()
        if len(found) <= TRAIL_DEBITS_MAX:
            self._kept[key] = began, tuple(found)


class CpuBudget:
    """Limits the leader's time for these lists while payments wait. One list costs as much as many payments."""

    def __init__(self, payments_waiting: Callable[[], int], monotonic: Callable[[], float] = time.monotonic) -> None:
        self._payments_waiting = payments_waiting
        self._monotonic = monotonic
        self._paid_off_s = 0.0  # when the share will have made up for what was spent

    def is_spent(self) -> bool:
        owed_s = (self._paid_off_s - self._monotonic()) * HABITS_SHARE
        return owed_s > HABITS_BURST_S and self._payments_waiting() > 0

    def spend(self, cpu_s: float) -> None:
        """A leader without payments may go beyond its share, and is not kept paying for that for long."""
        now_s = self._monotonic()
        latest_s = now_s + 2 * HABITS_BURST_S / HABITS_SHARE
        self._paid_off_s = min(max(self._paid_off_s, now_s) + cpu_s / HABITS_SHARE, latest_s)
