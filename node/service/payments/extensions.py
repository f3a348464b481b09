"""The points at which products extend the payment core. Installing a product fills these tables."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.raft.v1 import raft_pb2

from node.ledger.statuses import PaymentStatus
from node.service.payments.order import Order, Posting, Request
from node.service.payments.rules import PaymentRule
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore, StoredPayment

OrderMaker = Callable[[LedgerView, Request], Order | PaymentStatus]
PayeeFinder = Callable[[Payment, int, str], int]  # takes the request, the payer's account and the normalised payee
OriginalFinder = Callable[[LedgerView, StoredPayment], bytes]
ReversalFinder = Callable[[LedgerView, StoredPayment], bool]


@dataclass(frozen=True, slots=True)
class RoutedOrders:
    """An `OrderMaker` whose orders are plain but for the payee's account and the posting, and so keep the fast path.

    `payee_finder` takes one batch's currency and time. Its finder returns the payee's account, or 0 for every payment
    that `make_order` may refuse for a reason of its own.
    """

    make_order: OrderMaker
    payee_finder: Callable[[LedgerView, str, int], PayeeFinder]
    posting: Posting

    def __call__(self, view: LedgerView, request: Request) -> Order | PaymentStatus:
        return self.make_order(view, request)


@dataclass(frozen=True, slots=True)
class StoredOrders:
    """An `OrderMaker` whose payments approve stored orders, and keep the fast path.

    `open_orders` returns by index the orders of those payments that have no refusal and would pass their `recheck`.
    Each must be signed by its payer, and have a claim and a `Posting` with only `first_id`. It must leave out orders
    that depend on `promise`, `signing.refusal` or `signing.if_right`.
    """

    make_order: OrderMaker
    open_orders: Callable[[LedgerView, Sequence[Payment]], dict[int, Order]]

    def __call__(self, view: LedgerView, request: Request) -> Order | PaymentStatus:
        return self.make_order(view, request)


class MerchantNotes(Protocol):
    """Writes a product's records in the same log entry as a payment to a paybill."""

    def concerns(self, payee_account: int) -> bool:
        """Return whether payments to this account may need a record. They then take the staged path."""

    def of(self, order: Order) -> list[raft_pb2.Command]:
        """Return the commands to log with this order's transfers."""


ORDER_MAKERS: dict[int, OrderMaker] = {}
"""Builds the orders of each payment kind. A kind without an entry uses `plain_orders.pay`."""
ORIGINAL_FINDERS: dict[int, OriginalFinder] = {}
"""For each kind, finds the ID of the request that a stored payment pays, if its record has no field for that ID."""
REVERSAL_FINDERS: list[ReversalFinder] = []
"""Each returns whether a partner has taken back a payment that it had reported as delivered."""
PRODUCT_RULES: list[PaymentRule] = []
"""These run together with the rules in stages/validation.py."""
MERCHANT_NOTES: list[Callable[[LedgerStore], MerchantNotes]] = []


class AllMerchantNotes:
    """Combines the `MerchantNotes` of all installed products."""

    def __init__(self, store: LedgerStore) -> None:
        self._notes = [build(store) for build in MERCHANT_NOTES]

    def concerns(self, payee_account: int) -> bool:
        for notes in self._notes:  # noqa: SIM110 (every merchant payment asks, and a generator costs more)
            if notes.concerns(payee_account):
                return True
        return False

    def of(self, order: Order) -> list[raft_pb2.Command]:
        return [command for notes in self._notes for command in notes.of(order)]
