"""The recent payees and tills, and the saved billers, that the USSD menu offers as shortcuts.

The menu reads the lists again at each step, so they are computed as of a fixed time, and a menu key keeps its meaning.
They are based on accounts, so the next holder of a phone number neither sees a list nor receives a payment from one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag, reference_of
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import NS
from node.payments.kinds import KINDS
from node.payments.plan import derived_id
from node.service import sources
from node.service.accounts import status
from node.service.limits import (
    HABITS_BURST_S,
    HABITS_SHARE,
    LAST_PAYEES_MAX,
    RECENT_WALK_MAX,
    SAVED_BILLERS_MAX,
    TRAIL_DEBITS_MAX,
    TRAILS_MAX,
)
from node.service.payments.history import id_of, payment_id_of, reference_text
from node.service.payments.order import Order
from node.service.payments.repeats import bill_account
from node.service.payments.view import LedgerView, moment_ns
from node.service.records.codecs import NUMBER_KEY, plain_proto
from node.service.records.record_type import RecordType
from node.storage.archive.catalog import ArchiveError
from node.storage.books.ledger_store import StoredPayment
from node.storage.books.payments_made import Debit

_SAVED = RecordType("saved-billers", NUMBER_KEY, plain_proto(payments_pb2.SavedBillers), author="payments")
_VERSIONS_LOOKED_AT = 2 * SAVED_BILLERS_MAX  # More than one USSD session can write.
Biller = payments_pb2.SavedBillers.Biller
ListKey = tuple[int, int]  # An account and a payment kind.
REPEATABLE = (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL, PaymentKind.PAY_BILL, PaymentKind.BUY_AIRTIME)
_CODES = frozenset(KINDS[kind].code for kind in REPEATABLE)


def saved_billers(view: LedgerView, account: int, as_of_ns: int) -> list[Biller]:
    versions = _SAVED.versions(view.store, account, limit=_VERSIONS_LOOKED_AT)
    return next((_listed(view, one.value) for one in versions if one.timestamp_ns <= as_of_ns), [])


def _listed(view: LedgerView, saved: payments_pb2.SavedBillers) -> list[Biller]:
    """Return the billers of a record, newest first.

    A record is written even if the ledger refuses the payment to its newest biller. That biller is then left out, and
    the list is as it was before.
    """
    billers = saved.billers[:]
    with suppress(ArchiveError):  # Bill payments must go on without the archive.
        newest = view.history.named(billers[0].payment_id) if billers else None
        if newest is not None and any(newest.legs["status"].tolist()):
            del billers[0]
    return billers[:SAVED_BILLERS_MAX]


def with_biller_saved(view: LedgerView, order: Order) -> Order:
    """Return the order with a command that saves its biller. A full list drops its oldest biller.

    Each account has one record of billers, which is written with the first payment to a new biller. The history is not
    enough, because school fees, for example, are paid only three times a year.
    """
    saved, reference = _SAVED.read_or_empty(view.store, order.payer_account), order.reference.decode()
    same = [one for one in saved.billers[:SAVED_BILLERS_MAX] if _is_biller(one, order.payee_account, reference)]
    if same and _was_paid(view, same[0]):
        return order
    payment_id = order.payment_id.to_bytes(16, "big")
    new = Biller(account_number=order.payee_account, reference=reference, payment_id=payment_id)
    others = [one for one in _listed(view, saved) if not _is_biller(one, order.payee_account, reference)]
    command = _put_billers(view, order.payer_account, [new, *others])
    return replace(order, posting=replace(order.posting, command=command))


def forget_biller_command(
    view: LedgerView, account: int, biller_account: int, reference: str
) -> raft_pb2.Command | None:
    """Return the command that removes a biller, or None if it is not on the list."""
    billers = _listed(view, _SAVED.read_or_empty(view.store, account))
    others = [one for one in billers if not _is_biller(one, biller_account, reference)]
    return _put_billers(view, account, others) if others != billers else None


def _was_paid(view: LedgerView, biller: Biller) -> bool:
    """Return whether the biller's payment stands. If not, the biller is not offered until it is paid again."""
    stored = view.history.named(biller.payment_id)
    return stored is not None and view.history.moved(stored) and not view.history.asked_back_ns(stored)


def _is_biller(biller: Biller, account: int, reference: str) -> bool:
    return biller.account_number == account and bill_account(biller.reference) == bill_account(reference)


def _put_billers(view: LedgerView, account: int, billers: Sequence[Biller]) -> raft_pb2.Command:
    # The extra place keeps the displaced biller in case the new one's payment is refused. An older node would offer it.
    count = SAVED_BILLERS_MAX + 1 if view.store.rules >= ATOMIC_GROUPS else SAVED_BILLERS_MAX
    kept, version = payments_pb2.SavedBillers(billers=billers[:count]), _SAVED.version(view.store, account)
    request_id = derived_id(account, f"{_SAVED.name} {_SAVED.encode(kept).hex()}", version)
    return _SAVED.put(account, kept, request_id=request_id, replaces_version=version)


class RecentPayees:
    def __init__(self, view: LedgerView, account: int, as_of_ns: int, cache: HistoryCache) -> None:
        """An `as_of_ns` of 0 means now."""
        self._view, self._account, self._as_of_ns = view, account, as_of_ns or moment_ns(view)
        self._cache = HistoryCache() if as_of_ns else cache  # The cache is valid only for the present.
        self._voided_since: set[int] = set()  # IDs of the payments voided after `as_of_ns`.
        self._newest = self._newest_then() if as_of_ns else view.store.newest_move(account)[1]

    def _newest_then(self) -> int:
        """Return the reference of the account's last transfer up to `as_of_ns`."""
        for transfer in islice(self._view.history.transfers(self._account), RECENT_WALK_MAX):
            if transfer.timestamp_ns <= self._as_of_ns:
                return reference_of(transfer.position, transfer.offset)
            if int(transfer.record["flags"]) & TransferFlag.VOID:
                self._voided_since.add(payment_id_of(transfer))
        return 0

    def habits(self, only: int = 0) -> payments_pb2.Habits:
        if status.is_locked(self._view.store, self._account):  # A thief may have the phone.
            return payments_pb2.Habits()
        if only == PaymentKind.PAY_BILL:
            return payments_pb2.Habits(billers=self._billers())
        is_all = only not in (PaymentKind.SEND_MONEY, PaymentKind.PAY_TILL)
        habits = payments_pb2.Habits(billers=self._billers() if is_all else ())
        lists: dict[int, Any] = {PaymentKind.SEND_MONEY: habits.payees, PaymentKind.PAY_TILL: habits.tills}
        wanted: set[int] = set(REPEATABLE) if is_all else {only}
        newest = self._newest_to_each(wanted, HistoryCache() if is_all else self._cache)
        for payment in filter(None, map(self._offered, newest)):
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
        saved = saved_billers(self._view, self._account, self._as_of_ns)
        payments = filter(None, (self._view.history.named(one.payment_id) for one in saved))
        return list(filter(None, map(self._offered, payments)))

    def _newest_to_each(self, wanted: set[int], cache: HistoryCache) -> Iterator[StoredPayment]:
        """Yield the newest payment to each payee.

        Only it counts: a wrong number may be paid twice and reversed once.
        """
        view, seen, key = self._view, {}, (self._account, min(wanted))
        for debit in cache.shortened(key, view.store.debits(self._account, self._newest, RECENT_WALK_MAX)):
            if debit.code not in _CODES or debit.payee in seen:
                continue
            if not any(self._may_be(kind, debit.code, debit.payee) for kind in wanted):
                continue  # Reading the payment would be costly.
            stored = view.history.payment_of(view.store.transfer_at(debit.reference))
            if stored is not None and int(stored.record["kind"]) in REPEATABLE:
                seen[debit.payee] = debit
                yield stored
        cache.keep(key, self._newest, list(seen.values()))

    def _may_be(self, kind: int, code: int, payee: int) -> bool:
        """Return whether a debit may be of this kind.

        Sends, till payments and bill payments share one transfer code.
        """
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
        """Return whether, at `as_of_ns`, the payment was neither refused, stopped, expired nor asked back."""
        past = self._view.history
        end = past.end(stored)
        if end == layout.VOIDED:
            return id_of(stored) in self._voided_since
        if end == layout.EXPIRED:
            return stored.timestamp_ns + int(stored.transfers["timeout_s"][0]) * NS > self._as_of_ns
        return end == layout.ACTIVE or (past.moved(stored) and not 0 < past.asked_back_ns(stored) <= self._as_of_ns)


class HistoryCache:
    """Remembers what the last scan of an account's history found, so that the next scan stops where that one began.

    Most people have fewer payees than a list holds, so their scans would read the whole window. Only log references are
    kept, and each payment's state is read again. It is safe on any thread.
    """

    def __init__(self) -> None:
        self._kept: dict[ListKey, tuple[int, tuple[Debit, ...]]] = {}

    def shortened(self, key: ListKey, debits: Iterator[Debit]) -> Iterator[Debit]:
        began, found = self._kept.get(key, (0, ()))
        for debit in debits:
            if debit.reference <= began:
                yield from found
                return
            yield debit

    def keep(self, key: ListKey, began: int, found: Sequence[Debit]) -> None:
        if len(self._kept) >= TRAILS_MAX:
            self._kept.clear()
        if len(found) <= TRAIL_DEBITS_MAX:
            self._kept[key] = began, tuple(found)


class CpuBudget:
    """Limits the leader's time for these lists while payments wait. One list costs as much as many payments."""

    def __init__(self, payments_waiting: Callable[[], int], monotonic: Callable[[], float] = sources.monotonic) -> None:
        self._payments_waiting = payments_waiting
        self._monotonic = monotonic
        self._paid_off_s = 0.0  # The time by which the allowed share covers the CPU time spent.

    def is_spent(self) -> bool:
        owed_s = (self._paid_off_s - self._monotonic()) * HABITS_SHARE
        return owed_s > HABITS_BURST_S and self._payments_waiting() > 0

    def spend(self, cpu_s: float) -> None:
        """Record CPU time. The debt is capped, because an idle leader may spend far more than the share."""
        now_s = self._monotonic()
        latest_s = now_s + 2 * HABITS_BURST_S / HABITS_SHARE
        self._paid_off_s = min(max(self._paid_off_s, now_s) + cpu_s / HABITS_SHARE, latest_s)
