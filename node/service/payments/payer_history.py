"""Reads a payer's recent payments at a bounded cost to the leader, and decides whether a destination is known.

Scanning a transfer takes microseconds, and reading a whole payment takes over ten times as long. Only a few payments
are therefore read whole. The others count as payments to new payees.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from node.ledger import relations
from node.ledger.columns import AccountKind, Column
from node.ledger.features import HOUR_NS, OUTSIDE_KINDS
from node.ledger.statuses import COUNTED_CODES, PaymentKind
from node.payments.kinds import KINDS, KindTerms
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.extensions import REVERSAL_FINDERS
from node.service.payments.fraud_reports import is_labelled_fraud
from node.service.payments.history import GONE, reference_text
from node.service.payments.order import Order, Promise
from node.service.payments.parties import OutsideParty, outside_party
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment
from node.storage.books.payments_made import PaymentMade

PARTNER_KINDS = (AccountKind.AIRTIME, AccountKind.LIQUIDITY)
_RAILS = (PaymentKind.BUY_AIRTIME, *OUTSIDE_KINDS)
_YOUNG_NS = relations.YOUNG_H * HOUR_NS
READS_MAX = 40  # for one decision
ARCHIVED_READS_MAX = 8  # The scan stops after this many archived entries, because each takes milliseconds.
# Of a route's payments, this many of the largest are read from the last week, and as many from before.
ROUTE_READS_MAX, SHARED_ROUTE_READS_MAX = 2, 12


def is_own_phone(view: LedgerView, order: Order) -> bool:
    """Return whether the order buys airtime for the payer's own phone."""
    is_airtime = order.terms.kind is PaymentKind.BUY_AIRTIME
    return is_airtime and order.reference.decode() == view.parties.handle_of(order.payer_account, "msisdn")


def is_own_bank(view: LedgerView, order: Order, earlier: Iterable[StoredPayment]) -> bool:
    """Return whether the bank's sealed look-up gave the customer's own names, in any order. Nobody can type that name.

    A fraud label on one of the `earlier` payments to the account ends this.
    """
    if order.terms.kind is not PaymentKind.SEND_TO_BANK or (outside := order.promise.outside) is None:
        return False
    names, payer = _words(outside.name), order.payer_account
    may_be_own = len(names) > 1 and view.parties.kind_of(payer) == AccountKind.CUSTOMER
    is_own = may_be_own and names == _words(view.parties.name_of(payer))
    return is_own and not any(is_labelled_fraud(view.store, one) for one in earlier)


def _words(name: str) -> list[str]:
    return sorted(name.casefold().replace(",", " ").split())


def is_known_destination(
    view: LedgerView, order: Order, now_ns: int, earlier: Iterable[StoredPayment] | None = None
) -> bool:
    """Return whether the destination gets, within a week, at most twice the largest amount that it received earlier.

    Only delivered payments that are over a week old count as earlier, so a thief cannot quickly make a destination
    known. The payer's own phone counts as having received the payer's usual amount. A payment that is labelled as
    fraud makes its destination unknown, or a reported theft would vouch for the next one.

    A destination is a phone, a meter or an account behind a partner. An account's row remembers only the partner, so
    the fraud model treats every destination as new. The payer's history is read only when the model would stop the
    payment, so that other payments cost nothing more.
    """
    if order.terms.kind not in _RAILS:
        return False
    row, recent_minor = view.store.columns[order.payer_account], order.amount_minor
    largest_minor = relations.usual_minor(row, relations.OUT_WORD) if is_own_phone(view, order) else 0
    for stored in _earlier_payments(view, order) if earlier is None else earlier:
        if is_labelled_fraud(view.store, stored):
            return False
        amount_minor = int(stored.record["amount_minor"])
        if stored.timestamp_ns > now_ns - _YOUNG_NS:
            recent_minor += 0 if view.history.end(stored) in GONE else amount_minor
        elif amount_minor > largest_minor and was_delivered(view, stored):
            largest_minor = amount_minor
    return bool(recent_minor <= 2 * largest_minor)


def _earlier_payments(view: LedgerView, order: Order) -> Iterator[StoredPayment]:
    """Yield the payer's recent payments to the order's destination, through any partner."""
    store, payer = view.store, order.payer_account
    wanted = destination_identity(order.promise.outside, order.reference.decode())
    for debit in store.debits(payer, store.newest_move(payer)[1], RECENT_WALK_MAX):
        if debit.code != order.terms.code or view.parties.kind_of(debit.payee) not in PARTNER_KINDS:
            continue
        stored = view.history.payment_of(store.transfer_at(debit.reference))
        if stored is None or int(stored.record["kind"]) != order.terms.kind:
            continue
        if destination_identity(outside_party(store, stored), reference_text(stored)) == wanted:
            yield stored


def destination_identity(party: OutsideParty | None, reference: str) -> tuple[str, str]:
    """Return the institution and the number, because the same number elsewhere belongs to somebody else."""
    return (party.institution, party.number) if party is not None else ("", reference)


def was_delivered(view: LedgerView, stored: StoredPayment) -> bool:
    is_reversed = view.history.asked_back_ns(stored) or any(find(view, stored) for find in REVERSAL_FINDERS)
    return view.history.moved(stored) and not is_reversed


class Read(NamedTuple):
    by_payee: dict[object, list[tuple[Order, StoredPayment]]]
    unread_minor: int  # paid in the last week


def takes_money_out(terms: KindTerms) -> bool:
    """The other kinds move a customer's money between own accounts, or return it to its payer or lender."""
    return bool(terms.scored_as) and not terms.moves_to_payer


def route_of(terms: KindTerms, payee: int) -> int:
    """Return the payee's account, or the negated kind if the reference names the payee."""
    return -terms.kind if terms.reference_is_payee else payee


class PayerHistory:
    def __init__(self, view: LedgerView, account: int, now_ns: int) -> None:
        self._view, self._account, self._old_ns = view, account, now_ns - _YOUNG_NS
        self._read: dict[int, Read] = {}
        self._reads_left, store = READS_MAX, view.store
        self.by_route: defaultdict[int, list[PaymentMade]] = defaultdict(list)
        ((made, rest),) = store.payments_made(
            [account], [store.newest_move(account)[1]], RECENT_WALK_MAX, COUNTED_CODES, archived_max=ARCHIVED_READS_MAX
        )
        self.unseen_until_ns = store.transfer_at(rest).timestamp_ns if rest else 0
        for one in made:
            if (terms := KINDS.get(one.kind)) is not None and takes_money_out(terms):
                self.by_route[route_of(terms, one.payee)].append(one)

    def stands(self, one: PaymentMade) -> bool:
        return not one.was_reserved or self._view.store.pending_end(one.reference) not in GONE

    def earlier(self, order: Order) -> tuple[list[StoredPayment], int]:
        """Return the payments to the order's payee that were read, and how much more it may have got this week."""
        by_payee, unread_minor = self.read(route_of(order.terms, order.payee_account))
        return [stored for _, stored in by_payee.get(self._payee(order), ())], unread_minor

    def order(self, one: PaymentMade, stored: StoredPayment | None = None) -> Order:
        """Rebuild a payment's order. Without `stored`, it lacks the reference and the outside party."""
        store, account = self._view.store, self._account
        return Order(
            one.payment_id, KINDS[one.kind], store.columns.item(account, Column.LEDGER), 0, account, account, one.payee,
            amount_minor=one.amount_minor, reference=reference_text(stored).encode() if stored else b"",
            promise=Promise(outside=outside_party(store, stored) if stored else None),
        )  # fmt: skip

    def is_shared(self, route: int) -> bool:
        """Return whether payments on this route go to different payees, depending on their references."""
        return route < 0 or self._view.parties.kind_of(route) == AccountKind.PAYBILL

    def read(self, route: int) -> Read:
        if route not in self._read:
            count = min(SHARED_ROUTE_READS_MAX if self.is_shared(route) else ROUTE_READS_MAX, self._reads_left // 2)
            made = sorted(self.by_route.get(route, ()), key=lambda one: -one.amount_minor)
            young = [one for one in made if one.timestamp_ns > self._old_ns]
            by_payee = defaultdict(list)
            for one in young[:count] + [one for one in made if one.timestamp_ns <= self._old_ns][:count]:
                self._reads_left -= 1
                if (stored := self._view.history.payment(one.payment_id)) is not None:
                    order = self.order(one, stored)
                    by_payee[self._payee(order)].append((order, stored))
            self._read[route] = Read(by_payee, sum(one.amount_minor for one in young[count:]))
        return self._read[route]

    def _payee(self, order: Order) -> object:
        if order.terms.reference_is_payee:
            return destination_identity(order.promise.outside, order.reference.decode())
        return order.reference if self.is_shared(order.payee_account) else b""
