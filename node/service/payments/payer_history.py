"""Reads a payer's recent payments for customer protection, at a bounded cost to the leader.

Scanning a transfer takes microseconds, and reading a whole payment takes over ten times as long. Only a few payments
are therefore read whole. The others count as payments to new payees.
"""

from __future__ import annotations

from collections import defaultdict
from typing import NamedTuple

from node.ledger import layout, relations
from node.ledger.columns import AccountKind, Column
from node.ledger.features import HOUR_NS
from node.ledger.statuses import COUNTED_CODES
from node.payments.kinds import KINDS, KindTerms
from node.service.limits import RECENT_WALK_MAX
from node.service.payments.destinations import identity
from node.service.payments.history import reference_text
from node.service.payments.order import Order, Promise
from node.service.payments.outside import outside_party
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment
from node.storage.books.payments_made import PaymentMade

READS_MAX = 40  # for one decision
ARCHIVED_READS_MAX = 8  # The scan stops after this many archived entries, because each takes milliseconds.
# Of a route's payments, this many of the largest are read from the last week, and as many from before.
ROUTE_READS_MAX, SHARED_ROUTE_READS_MAX = 2, 12
_GONE = (layout.VOIDED, layout.EXPIRED)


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
        self._view, self._account, self._old_ns = view, account, now_ns - relations.YOUNG_H * HOUR_NS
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
        return not one.was_reserved or self._view.store.pending_end(one.reference) not in _GONE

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
                if (stored := self._view.past.payment(one.payment_id)) is not None:
                    order = self.order(one, stored)
                    by_payee[self._payee(order)].append((order, stored))
            self._read[route] = Read(by_payee, sum(one.amount_minor for one in young[count:]))
        return self._read[route]

    def _payee(self, order: Order) -> object:
        if order.terms.reference_is_payee:
            return identity(order.promise.outside, order.reference.decode())
        return order.reference if self.is_shared(order.payee_account) else b""
