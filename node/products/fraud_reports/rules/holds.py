"""Traces the payments that a report disputes, and holds their money at its recipients and one step further.

A hold is a reservation with a time-out towards a system account, so the ledger itself ends it. Its reference is the
report's number, and its narrative names the payment that brought the money. A hold gives the reporter nothing yet.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import NamedTuple

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.holdings.v1 import holdings_pb2
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.records import AMOUNT_MINOR_MAX, Records, TransferFlag, asked_id, reference_of
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import KindTerms, terms_of
from node.payments.plan import Leg, derived_id, pack_chain, pack_stop_end, stop_end_id
from node.products.fraud_reports.notices import notify
from node.products.rails.public import cancel_in, refund_claim
from node.products.reversals.public import sent_back
from node.protection import DAY_NS, divide_hold
from node.service import sources
from node.service.approvals.reservations import letters_of
from node.service.limits import RECENT_WALK_MAX
from node.service.payments import waits
from node.service.payments.fraud_reports import REPORT, FraudReport, ReportHold
from node.service.payments.history import REVERSALS_OF_A_PAYMENT_MAX, PaymentHistory, id_of, receipt_text
from node.service.payments.holdings import fund_accounts
from node.service.payments.mini_statement import counterparty
from node.service.payments.stops import is_stoppable
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment

REPORTER_WALK_MAX = 1_000  # transfers
_PRINCIPALS = (TransferCode.PRINCIPAL, TransferCode.AIRTIME, TransferCode.VOUCHER)
_HOLDERS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL)
ACCOUNT, CODE = "fraud-holds", TransferCode.FRAUD_HOLD
HOLDS_MAX, WATCHED_MAX = 150, 50  # of one report


class Loss(NamedTuple):
    """What a payment's payer has not got back in any way.

    A transfer that repays it must have the ID `claim_id`. The payment's next reversal or refund needs the same ID, so
    the ledger accepts only one of the two, and the other then sees a smaller loss.
    """

    amount_minor: int = 0
    claim_id: int = 0


def key_of(stored: StoredPayment) -> str:
    return f"{id_of(stored):032x}"


def payment_at(store: LedgerStore, key: str) -> StoredPayment:
    if (stored := store.lookup_payment(int(key, 16))) is None:
        raise LookupError(f"the reported payment {key} is not in the ledger")
    return stored


def amount_of(stored: StoredPayment) -> int:
    return int(stored.record["amount_minor"])


def _terms(stored: StoredPayment) -> KindTerms:
    return terms_of(int(stored.record["kind"]), int(stored.record["signer"]))


def loss_of(store: LedgerStore, stored: StoredPayment) -> Loss:
    past = PaymentHistory(store)
    if not past.moved(stored := past.paid_out(stored)):
        return Loss()
    if (claim := refund_claim(store, stored)) is not None:
        return Loss(*claim)
    number, taken_minor = past.reversals(id_of(stored))
    if number == REVERSALS_OF_A_PAYMENT_MAX:
        return Loss()
    if _terms(stored).is_reversible and (back := sent_back(past, stored)) is not None:
        taken_minor += back.amount_minor
    received_minor = past.received(stored).amount_minor  # A remittance's reversals count in the other currency.
    left_minor = max(received_minor - taken_minor, 0) * amount_of(stored) // received_minor
    return Loss(left_minor, derived_id(id_of(stored), "reversal", number))


def holder_of(view: LedgerView, stored: StoredPayment) -> int:
    """Return the recipient, or 0 if the money went to an agent, to a partner or abroad."""
    stored = view.history.paid_out(stored)
    terms, payee = _terms(stored), int(stored.record["payee_account"])
    return payee if terms.stays_as_money and not terms.ends_abroad and view.parties.kind_of(payee) in _HOLDERS else 0


def _payments_of(view: LedgerView, account: int, transfers_max: int) -> Iterator[StoredPayment]:
    """Yield the account's payments that moved or reserved money, newest first."""
    store = view.store
    for debit in store.debits(account, store.newest_move(account)[1], transfers_max):
        if debit.code in _PRINCIPALS and (stored := view.history.payment_of(store.transfer_at(debit.reference))):
            yield stored


def payments_after(view: LedgerView, holder: int, received: StoredPayment) -> list[StoredPayment]:
    """Return the holder's payments since receiving this one, oldest first."""
    place, payments = (received.position, received.offset), _payments_of(view, holder, RECENT_WALK_MAX)
    return [*takewhile(lambda one: (one.position, one.offset) > place, payments)][::-1]


def disputed_in(
    view: LedgerView, account: int, request: pb.ReportFraudRequest, since_ns: int, report_ns: int,
    position_max: int | None = None, reported: Iterable[str] = (),
) -> list[StoredPayment]:  # fmt: skip
    """Return the account's payments from `since_ns` on that a request made at `report_ns` names, newest first.

    Payments after the log position `position_max` are ignored. A request that selects nothing names the last day's
    payments to the newest payee, and to the payees of the `reported` payments.
    """
    recent = takewhile(lambda one: one.timestamp_ns >= since_ns, _payments_of(view, account, REPORTER_WALK_MAX))
    found = [one for one in recent if position_max is None or one.position <= position_max]
    match request.WhichOneof("disputed"):
        case "since_s":
            return [one for one in found if one.timestamp_ns >= report_ns - request.since_s * NS]
        case "receipt":
            return [one for one in found if receipt_text(view.store, one) == request.receipt.strip().upper()]
        case "payment_id":
            return [one for one in found if asked_id(one.record).to_bytes(16) == request.payment_id]
        case "payee":
            typed = "".join(request.payee.split())
            phone = normalised(typed, letters_of(view.store.columns.item(account, Column.LEDGER)))
            numbers = {typed, typed.upper().replace("-", ""), typed.removeprefix("+"), phone} - {""}
            paid = [one for one in found if counterparty(view, account, one)[1] in numbers]
            # A phone asks for either in one field, and an outside account number can look like a receipt.
            return paid or [one for one in found if receipt_text(view.store, one) in numbers]
    of_day = (one for one in found if one.timestamp_ns > found[0].timestamp_ns - DAY_NS)
    known = *found[:1], *(payment_at(view.store, key) for key in reported)
    payees = {counterparty(view, account, one) for one in known}
    return [one for one in of_day if counterparty(view, account, one) in payees]


def new_id() -> int:
    return int.from_bytes(sources.random_bytes(16))


def active_holds(store: LedgerStore, report: FraudReport) -> dict[ReportHold, int]:
    """Return the report's holds that have not ended, each with the account that it reserves from."""
    found = ((one, store.lookup_transfer(int(one.transfer, 16))) for one in report.holds)
    return {
        hold: int(leg.record["debit_account"])
        for hold, leg in found
        if leg is not None and not store.pending_end(reference_of(leg.position, leg.offset))
    }


def sum_minor(holds: Iterable[ReportHold]) -> int:
    return sum(one.amount_minor for one in holds)


def totals[K](amounts: Iterable[tuple[K, int]]) -> Counter[K]:
    sums = Counter[K]()
    for key, minor in amounts:
        sums[key] += minor
    return sums


def ending_leg(hold: ReportHold, posted_minor: int = 0) -> Leg:
    """Return the leg that takes this much of a hold, and releases the rest."""
    end = TransferFlag.POST if posted_minor else TransferFlag.VOID
    return Leg(0, 0, posted_minor, CODE, 0, ends=int(hold.transfer, 16), end=end, transfer_id=new_id())


def _reservations(store: LedgerStore, holder: int) -> Iterator[Records]:
    for account in fund_accounts(store, holder):
        for leg in map(store.transfer_at, store.waiting_references((CODE,), debit_account=account)):
            if store.rules_at(leg.position) >= ATOMIC_GROUPS:  # Before that, any client could use the code.
                yield leg.record


def held_by_report(store: LedgerStore, holder: int) -> Counter[int]:
    return totals((int(one["reference"]), int(one["amount_minor"])) for one in _reservations(store, holder))


def listed_holds(view: LedgerView, holder: int) -> Iterator[holdings_pb2.Holding]:
    for number, minor in held_by_report(view.store, holder).items():
        yield holdings_pb2.Holding(
            kind=holdings_pb2.HOLDING_KIND_RESERVED, name="fraud_hold", amount_minor=minor, reference=str(number),
            until_time_ns=REPORT.read_or_empty(view.store, number).hold_end_ns,
        )  # fmt: skip


def cancel_payment(view: LedgerView, transaction: Transaction, stored: StoredPayment) -> bool:
    """Cancel a payment whose money has not left yet, and return whether it is one."""
    past, number = view.history, id_of(stored)
    if past.end(stored) != layout.ACTIVE:
        return False
    if int(stored.record["status"]) == PaymentStatus.PROVIDER_HAS_NOT_ANSWERED:
        return cancel_in(view, transaction, stored)
    if int(stored.record["status"]) == PaymentStatus.VOUCHER_WAITS:
        transaction.transfers += past.pack_end(stored, b"report", TransferFlag.VOID, TransferCode.VOUCHER_END)
    elif is_stoppable(stored):
        tries = past.tries(lambda attempt: stop_end_id(number, attempt))
        transaction.transfers += pack_stop_end(number, len(stored.legs), stopped=True, number=tries)
    else:
        return False
    return True


class HoldPlan:
    """Replaces a report's holds within a transaction. It counts the money that its own transfers free and reserve."""

    def __init__(self, view: LedgerView, transaction: Transaction, report: FraudReport) -> None:
        self._view, self._store, self._transaction, self._report = view, view.store, transaction, report
        self._spared, self._old = {0, report.account, *report.spared}, active_holds(view.store, report)
        self._new: dict[ReportHold, int] = {}  # like `active_holds`
        self._gained = totals((account, hold.amount_minor) for hold, account in self._old.items())  # by account
        self._room: dict[str, int] = {}  # by payment: how much more its recipient can be held for
        self._from_waits = Counter[tuple[int, int]]()  # by holder and payment
        self._wait_ends = {one.through: one.wait_end_ns for one in self._old}
        self._cancelled: set[int] = set()
        self._reached: set[int] = set()  # the recipients and their later payees

    def place(self, hold_ns: int) -> FraudReport:
        """Release the old holds, place new ones for this long if it is not 0, and return the changed report."""
        view, transaction, report = self._view, self._transaction, self._report
        payments = [payment_at(self._store, one) for one in report.payments if hold_ns]
        for stored in payments:  # All first steps come first, because one recipient may have paid another.
            self._hold(stored, stored, AMOUNT_MINOR_MAX)
        for stored in payments:
            self._follow(stored)
        for (holder, payment_id), minor in (+self._from_waits).items():
            transaction.transfers += waits.freeing(view, new_id(), holder, minor, payment_id, only_own=True).transfers
        ledger = self._store.columns.item(report.account, Column.LEDGER)
        watched = self._other_reservations()
        report = replace(report, watched=watched, watch_end_ns=transaction.now_ns + hold_ns if watched else 0)
        hold_ns = max([hold_ns, *(one.wait_end_ns - transaction.now_ns for one in self._new)])
        legs = [
            Leg(account, view.parties.system(ledger, ACCOUNT), hold.amount_minor, CODE, ledger, hold_ns // NS,
                transfer_id=int(hold.transfer, 16), narrative=hold.through.encode(), reference=report.number)
            for hold, account in self._new.items()
        ]  # fmt: skip
        transaction.transfers += pack_chain(new_id(), [*map(ending_leg, self._old), *legs])
        transaction.transfers += b"".join(self._resumed_waits(ledger))
        report = replace(report, holds=(*self._new,), hold_end_ns=transaction.now_ns + hold_ns if legs else 0)
        old, new = (totals((one.holder, one.amount_minor) for one in holds) for holds in (self._old, self._new))
        for holder in old | new:
            occasion = pb.REPORT_OCCASION_HELD if new[holder] else pb.REPORT_OCCASION_RELEASED
            notify(transaction, report, holder, occasion, new[holder] or old[holder])
        return report

    def _other_reservations(self) -> tuple[int, ...]:
        """Return the references of the largest reservations that may hide a part of the disputed money.

        A holder with money left is held for all that it owes, and owes more only if a repayment or another hold ends.
        """
        if sum_minor(self._new) >= self._report.disputed_minor:
            return ()
        store, codes = self._store, [one for one in TransferCode if one is not waits.CODE]
        old = filter(None, (store.lookup_transfer(int(one.transfer, 16)) for one in self._old))
        own = {reference_of(one.position, one.offset) for one in old}
        ledger = store.columns.item(self._report.account, Column.LEDGER)
        claimants = {self._report.account, self._view.parties.system(ledger, ACCOUNT), *self._reached}
        emptied = {holder for holder in self._reached - self._spared if not any(self._free(holder).values())}
        found = sorted(
            (row[layout.P_AMOUNT], row[layout.P_REF])
            for holder in self._reached - self._spared
            for account in fund_accounts(store, holder)
            for row in store.waiting_rows(codes, debit_account=account, held=True).tolist()
            if row[layout.P_REF] not in own and (holder in emptied or row[layout.P_CREDIT] in claimants)
        )
        return tuple(reference for _, reference in found[-WATCHED_MAX:])

    def _resumed_waits(self, ledger: int) -> Iterator[bytes]:
        """Let released money wait again. Otherwise a thief could end a wait with a report that is rejected."""
        kept = totals((one.through, one.amount_minor) for one in self._new)
        waited = totals(((one.holder, one.through), one.amount_minor) for one in self._old if one.wait_end_ns)
        for (holder, key), held_minor in waited.items():
            number, suspense = int(key, 16), self._view.parties.system(ledger, waits.ACCOUNT)
            minor = min(held_minor + self._from_waits[holder, number] - kept[key], self._free(holder)[holder])
            if minor > 0:
                self._gained[holder] -= minor
                until_ns = waits.unless_released(self._store, number, self._wait_ends[key])
                wait = waits.Wait(0, number, minor, until_ns, holder, suspense, ledger)
                yield wait.again(new_id(), minor, self._transaction.now_ns)

    def _follow(self, disputed: StoredPayment) -> None:
        """Look for what the recipient lacks, first in its payments that still wait, and then at its later payees."""
        view, holder = self._view, holder_of(self._view, disputed)
        if holder in self._spared or not self._room_minor(disputed):
            return
        later = payments_after(view, holder, disputed)
        self._hold(disputed, disputed, AMOUNT_MINOR_MAX)  # An earlier cancellation may have freed more than it needed.
        for one in later:
            is_needed = self._room_minor(disputed) and id_of(one) not in self._cancelled
            if is_needed and cancel_payment(view, self._transaction, one):
                self._cancelled.add(id_of(one))
                debits = one.transfers[one.transfers["debit_account"] == holder]
                self._gained[holder] += int(debits["amount_minor"].sum())
                self._hold(disputed, disputed, AMOUNT_MINOR_MAX)
        onward = [(payee, one) for one in later if (payee := holder_of(view, one)) not in self._spared]
        received = totals((payee, self._room_minor(one)) for payee, one in onward)
        waiting = totals((payee, self._waiting_minor(payee, one)) for payee, one in onward)
        most = [(one, min(minor, waiting[one] + sum(self._free(one).values()))) for one, minor in received.items()]
        shares = totals(divide_hold(self._room_minor(disputed), 0, most))
        for payee, one in onward:
            shares[payee] -= self._hold(disputed, one, shares[payee])

    def _hold(self, disputed: StoredPayment, through: StoredPayment, most_minor: int) -> int:
        """Hold money at the recipient of `through`, and return how much."""
        self._reached.add(holder := holder_of(self._view, through))
        if holder in self._spared or not most_minor or len(self._new) >= HOLDS_MAX:
            return 0
        wanted_minor, held_minor = min(most_minor, self._room_minor(through)), 0
        waiting_minor = min(wanted_minor, self._waiting_minor(holder, through))
        self._from_waits[holder, id_of(through)] += waiting_minor
        self._gained[holder] += waiting_minor
        key, ends = key_of(through), [one.until_ns for one in waits.of_payment(self._store, through)]
        end_ns = max(ends, default=self._wait_ends.get(key, 0))
        for account, free_minor in self._free(holder).items():
            if minor := min(wanted_minor - held_minor, free_minor):
                self._new[ReportHold(f"{new_id():032x}", key_of(disputed), key, holder, minor, end_ns)] = account
                self._gained[account] -= minor
                held_minor += minor
        self._room[key] -= held_minor
        return held_minor

    def _free(self, holder: int) -> dict[int, int]:
        """Return what each of the holder's accounts can supply without borrowing."""
        store = self._store
        return {
            one: max(store.newest_move(one)[0] - store.columns.item(one, Column.DEBITS_PENDING) + self._gained[one], 0)
            for one in fund_accounts(store, holder)
        }

    def _waiting_minor(self, holder: int, stored: StoredPayment) -> int:
        own = waits.of_payment(self._store, stored)
        return max(sum(one.amount_minor for one in own) - self._from_waits[holder, id_of(stored)], 0)

    def _room_minor(self, stored: StoredPayment) -> int:
        """Nobody is held for more than they received and kept, however many reports lead to them."""
        if (key := key_of(stored)) not in self._room:
            others_minor = sum(
                int(one["amount_minor"])
                for one in _reservations(self._store, holder_of(self._view, stored))
                if bytes(one["narrative"]) == key.encode() and int(one["reference"]) != self._report.number
            )
            self._room[key] = max(loss_of(self._store, stored).amount_minor - others_minor, 0)
        return self._room[key]
