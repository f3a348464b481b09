"""Declares the donations product. docs/internals/adding-a-product.md explains it step by step."""

from __future__ import annotations

from typing import Any

import grpc
from google.protobuf.wrappers_pb2 import StringValue
from kibubu.raft.v1 import raft_pb2

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KindTerms, new_kind
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary
from node.service.payments import plain_orders
from node.service.payments.order import Order, Request
from node.service.payments.view import LedgerView
from node.service.product import PaymentType, Product, ProductServicer, Service
from node.service.records.codecs import NUMBER_KEY, TEXT
from node.service.records.record_type import RecordType
from node.service.rpc.auth import person_of
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only
from node.service.rpc.roles import FINANCE
from node.storage.books.ledger_store import LedgerStore

SERVICE = "example.donations.v1.DonationsService"

# 1. The record type: the name of each registered charity, by its account number.
CHARITY = RecordType("charity", NUMBER_KEY, TEXT)

# 2. The payment kind. The fraud model scores a donation like a bill payment.
DONATION = KindTerms(new_kind("DONATION", 100), "paybill", scored_as=int(PaymentKind.PAY_BILL), stays_as_money=True)


def make_order(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Returns a plain order, which is refused unless the payee is a registered charity."""
    order = plain_orders.pay(view, request)
    if isinstance(order, Order) and CHARITY.read(view.store, order.payee_account) is None:
        return order.refused(PaymentStatus.PAYEE_NOT_FOUND)
    return order


# 3. The approval: a second approver must confirm each new charity.
def summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    return Summary(f"Register {CHARITY.written_by(proposed.commands[0])} as a charity")


NEW_CHARITY = ProposalPolicy("new-charity", summarise, roles=frozenset({FINANCE}))


# 4. The service. A real product generates its messages and `add_to_server` from a .proto file.
class DonationsServicer(ProductServicer):
    @leader_only
    async def ProposeCharity(self, paybill: StringValue, context: Any) -> StringValue:  # noqa: N802
        """Proposes a Kenyan paybill as a charity, and returns the proposal's ID."""
        parties, maker = self._view.parties, person_of(context.auth_context())
        account = parties.account(self._view.tariffs.ledger_of("KES"), "paybill", paybill.value)
        if not account:
            raise InvalidRequestError("paybill: no account has this number")
        command = CHARITY.put(account, parties.name_of(account), author=maker)
        return StringValue(value=(await self._proposals.propose(NEW_CHARITY, maker, [command])).request_id)


def add_to_server(servicer: DonationsServicer, server: Any) -> None:
    method = grpc.unary_unary_rpc_method_handler(
        servicer.ProposeCharity, StringValue.FromString, StringValue.SerializeToString
    )
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(SERVICE, {"ProposeCharity": method})])


# 5. The declaration, which the node finds when it starts.
PRODUCT = Product(
    payment_types=[PaymentType(DONATION, ("Donation given", "Donation received"), make_order)],
    approval_policies=[NEW_CHARITY],
    services=[Service(add_to_server, DonationsServicer)],
    permissions={SERVICE: {"ProposeCharity": {"operator", FINANCE}}},
)
