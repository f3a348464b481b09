"""Carries out a business's request for a standing order. The customer approves, declines or lets it expire."""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, WAIT_CUSTOMER, Operation
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb

from kibubu_client.country_clock import clock_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.products.standing_orders import rules
from node.products.standing_orders.records import OrderStore
from node.service.api_keys.keys import ApiKey
from node.service.operations import parties
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.refusals import RefusedError, refused_by
from node.service.operations.stored import Draft
from node.service.payments.view import LedgerView

ANSWER_S, NAME_LENGTH_MAX = 3_600, 64
REQUESTS_MAX, REQUESTS_OF_BUSINESS_MAX = 10, 2  # unanswered, for one customer
_HANDLES: dict[int, str] = {PaymentKind.PAY_TILL: "till", PaymentKind.PAY_BILL: "paybill"}


class AskStandingOrderKind(OrderKind):
    def __init__(self, view: LedgerView) -> None:
        self._view = view

    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> Next | None:
        order_store, ask = OrderStore(self._view, draft), operation.order.ask_standing_order
        terms = ask.terms
        parties.require(key, RIGHT_COLLECT)
        if terms.kind not in _HANDLES:
            raise RefusedError(common.REASON_INVALID, "kind", "must be a payment to a till or a paybill")
        if not 0 < len(ask.name) <= NAME_LENGTH_MAX:
            raise RefusedError(common.REASON_INVALID, "name", f"must have 1 to {NAME_LENGTH_MAX} characters")
        payee = common.Party(kind=_HANDLES[terms.kind], number=terms.payee)
        payee = parties.require_own_account(self._view, key, payee, terms.currency, "payee")
        operation.account_number = payee.account_number
        if problem := rules.schedule_problem(terms, order_store.today(terms.currency)):
            field, _, rule = problem.partition(": ")
            raise RefusedError(common.REASON_INVALID, field, rule)
        new = order_store.drafted(self._view.parties.customer(terms.currency, ask.msisdn), terms)
        if isinstance(new, PaymentStatus):
            raise refused_by(new)
        _check_room(order_store.open_of(new.account_number), key.business, ask.name)
        # An order pays from the day after its approval, so a later approval would miss the first instalment.
        first_ns = clock_of(terms.currency).day_start_ns(new.terms.first_day)
        new.expire_time_ns = operation.expire_time_ns = min(draft.now_ns + ANSWER_S * NS, first_ns)
        new.state, new.business, new.name = pb.ORDER_STATE_REQUESTED, key.business, ask.name
        new.operation_id, operation.wait = operation.operation_id, WAIT_CUSTOMER
        order_store.add(new, operation.operation_id)
        return Next(operation.expire_time_ns)

    def advance(self, draft: Draft, operation: Operation) -> Next | None:
        stored = OrderStore(self._view, draft).created_by(operation.operation_id) or pb.StoredOrder()
        if stored.approve_time_ns:
            operation.state = STATE_COMPLETED
            return None
        if stored.state != pb.ORDER_STATE_REQUESTED:
            raise RefusedError(common.REASON_DECLINED, "", "the customer declined the standing order")
        if draft.now_ns >= stored.expire_time_ns:
            raise RefusedError(common.REASON_EXPIRED, "", "the customer did not approve the standing order in time")
        return Next(operation.expire_time_ns)


def _check_room(others: list[pb.StoredOrder], business: str, name: str) -> None:
    if any((one.business, one.name) == (business, name) for one in others):
        raise RefusedError(common.REASON_DUPLICATE, "name", "this customer already has a standing order of that name")
    askers = [one.business for one in others if one.state == pb.ORDER_STATE_REQUESTED]
    if len(askers) >= REQUESTS_MAX or askers.count(business) >= REQUESTS_OF_BUSINESS_MAX:
        raise RefusedError(common.REASON_PAYER_BUSY, "payer", "has too many unanswered requests for standing orders")
