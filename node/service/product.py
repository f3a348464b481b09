"""Defines the declaration by which a product plugs into the node, and what the products' servicers share."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar, cast

from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1.payments_pb2 import Outcome
from kibubu.raft.v1 import raft_pb2
from prometheus_client.registry import Collector

from node.consensus.contract import Consensus
from node.payments import pin as pin_rules
from node.payments.kinds import PIN_ALONE, KindTerms
from node.service.api_keys.keys import Keys
from node.service.approvals.maker_checker import Policy
from node.service.approvals.proposals import Proposals
from node.service.config import NodeConfig
from node.service.operations.kinds import OrderKind
from node.service.operations.operations import Operations
from node.service.operations.parties import Delegation
from node.service.payments.extensions import MerchantNotes, OrderMaker, OriginalFinder, ReversalFinder
from node.service.payments.holdings import Holdings
from node.service.payments.order import Order
from node.service.payments.parties import PartyFinder
from node.service.payments.pin_orders import current_verdict
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.rules import PaymentRule
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.guard import Guard, Servicer
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.roles import Permissions
from node.service.settings.documents import Describer, Rule
from node.service.settings.key_ring import keyed_hash
from node.service.supervision import Job
from node.storage.batch_codec import OpenBatch
from node.storage.books.ledger_store import LedgerStore, StoredPayment

T = TypeVar("T")


class NodeParts(NamedTuple):
    """The running parts of a node, from which a product builds its own."""

    view: LedgerView
    pipeline: PaymentPipeline
    admission: Admission
    barrier: ReadBarrier
    guard: Guard
    keys: Keys
    operations: Operations
    built: dict[object, object]  # what `shared` has built

    def shared(self, build: Callable[[NodeParts], T]) -> T:
        """Return this node's one instance of something that a product's services, jobs and metrics all use."""
        if build not in self.built:
            self.built[build] = build(self)
        return cast("T", self.built[build])


def pin_attempt(view: LedgerView, ledger: int, account: int, pin: str, *purpose: bytes) -> Order:
    """Return the order that checks a PIN like a payment's, so that the attempt is counted and logged.

    A retry with the same `purpose` and PIN is the same attempt, and one with another PIN is a new attempt.
    """
    attempt_id = view.key_ring.try_id(
        lambda key: int.from_bytes(keyed_hash(key, *purpose, pin_rules.verifier(key, account, pin)))
    )
    return Order(attempt_id, PIN_ALONE, ledger, 0, account, account)


class ProductServicer(Servicer):
    """The base class of a product's gRPC servicer, which is built from the node's parts."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts, self._view, self._store = parts, parts.view, parts.view.store
        self._guard, self._barrier, self._admission = parts.guard, parts.barrier, parts.admission
        self._proposals = Proposals(self._store, parts.admission, parts.view.time_ns)

    async def _check_pin(self, currency: str, account: int, pin: str, *purpose: bytes) -> Outcome:
        """Make a `pin_attempt`, and return its `current_verdict`."""
        order = pin_attempt(self._view, self._view.tariffs.ledger_of(currency), account, pin, *purpose)
        return current_verdict(self._view, account, await self._parts.pipeline.decide(order, pin))


class PaymentType(NamedTuple):
    """A payment kind, with everything that the node needs to make, price and list such payments."""

    terms: KindTerms
    statement_texts: tuple[str, str]  # the line in the payer's statement, and in the payee's
    make_order: OrderMaker | None = None  # None if the terms describe the payment in full
    variants: Sequence[KindTerms] = ()
    find_original: OriginalFinder | None = None
    find_outside_party: PartyFinder | None = None


class Setting(NamedTuple):
    """A kind of configuration document, which operators load with `kibubu document put`."""

    kind: str
    validate: Rule
    describe_change: Describer | None = None  # None compares the two TOML tables key by key


class Notification(NamedTuple):
    """Turns a written record into an event of the change feed, from which customers get their SMS.

    `build` returns None for no event, or a payment for an event that reports that payment as disputed. Within a log
    entry, events are ordered by `rank`. A new notification keeps the default, so that it comes after those that older
    nodes know, and all nodes give those the same offsets.
    """

    record_name: str
    build: Callable[[LedgerView, raft_pb2.PutDocument], feed_pb2.Event | StoredPayment | None]
    rank: int = 4
    is_optional: bool = False  # A reader that asks for `all_brief` does not need it.


TransferNotification = Callable[[LedgerView, OpenBatch, list[int]], Iterable[feed_pb2.Event]]
"""Derives optional events from the transfers at some offsets of an entry with payments, so that no record is needed."""


class Service(NamedTuple):
    """A gRPC service that belongs to one product."""

    add_to_server: Callable[[Any, Any], None]  # the generated add_..._to_server function
    build: Callable[[NodeParts], object]


@dataclass(frozen=True)
class Product:
    """Everything that a product.py adds to the node. docs/internals/adding-a-product.md explains the fields."""

    holdings: Holdings = Holdings()  # noqa: RUF009 (it is frozen)
    payment_types: Sequence[PaymentType] = ()
    order_makers: Callable[[NodeParts, NodeConfig], Mapping[int, OrderMaker]] = lambda parts, config: {}  # by kind
    payment_rules: Sequence[PaymentRule] = ()
    settings: Sequence[Setting] = ()
    notifications: Sequence[Notification] = ()
    transfer_notifications: Mapping[int, TransferNotification] = field(default_factory=dict)  # by transfer code
    approval_policies: Sequence[Policy] = ()
    services: Sequence[Service] = ()
    permissions: Permissions = field(default_factory=dict)
    api_orders: Callable[[NodeParts], Mapping[str, OrderKind]] = lambda parts: {}  # by their field in Order
    jobs: Mapping[str, Callable[[NodeParts, Consensus, NodeConfig], Job | None]] = field(default_factory=dict)
    paused_by_restore: Mapping[str, str] = field(default_factory=dict)  # by job: the setting that puts it in use
    collectors: Callable[[NodeParts], Iterable[Collector]] = lambda parts: ()
    merchant_notes: Sequence[Callable[[LedgerStore], MerchantNotes]] = ()
    reference_finders: Sequence[Callable[[LedgerStore, StoredPayment], str]] = ()
    reversal_finders: Sequence[ReversalFinder] = ()
    delegations: Sequence[Delegation] = ()
    transfer_texts: Mapping[int, tuple[str, str]] = field(default_factory=dict)  # by code: out and in, for statements
    is_offered: Callable[[LedgerView, str], bool] | None = None  # whether customers in this currency can use it now
    is_closed: Callable[[LedgerView, str], bool] | None = None  # whether it serves only its existing business
