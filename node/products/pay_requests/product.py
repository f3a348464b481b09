"""Declares the pay requests product."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.feed.v1 import feed_pb2
from kibubu.holdings.v1.holdings_pb2 import Holding
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from node.products.pay_requests import orders
from node.products.pay_requests.records import REQUEST, PayRequests, request_of
from node.products.pay_requests.servicer import PayRequestsServicer
from node.products.pay_requests.terms import PAY_REQUEST_OF_BILLER, PAY_REQUEST_OF_TILL
from node.service.operations import stored
from node.service.operations.stored import OPERATION
from node.service.payments.extensions import StoredOrders
from node.service.payments.holdings import Holdings, scheduled
from node.service.payments.view import LedgerView
from node.service.product import Notification, PaymentType, Product, Service
from node.service.rpc.roles import ALL_METHODS


def _event(view: LedgerView, request: payments_pb2.PayRequest) -> feed_pb2.Event:
    requests = PayRequests(view)
    request.merchant_name, payer = requests.merchant_name(request), requests.account_to_notify(request)
    if not payer:
        # The event stays, because later events are numbered after it. Without a phone number, it causes no SMS.
        request.payer_msisdn = ""
    language = view.parties.language_of(payer)
    return feed_pb2.Event(
        pay_request=feed_pb2.PayRequestEvent(request=request, payer_language=language, payer_account=payer)
    )


def _event_of_operation(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Return an event for the first version of an API operation that awaits the customer, otherwise None."""
    if put.replaces_version:
        return None
    operation = OPERATION.decode(put.body)
    return _event(view, request_of(operation)) if operation.request_number and not stored.is_final(operation) else None


def _scheduled(view: LedgerView, account: int) -> Iterator[Holding]:
    requests = PayRequests(view)
    for one in requests.open_of(account):
        yield scheduled("request_to_pay", one.amount_minor, one.number, requests.merchant_name(one))


PRODUCT = Product(
    holdings=Holdings(items=_scheduled),
    payment_types=[
        PaymentType(
            PAY_REQUEST_OF_TILL,
            ("Request paid", "Payment of a request"),
            StoredOrders(orders.pay, orders.open_orders),
            variants=[PAY_REQUEST_OF_BILLER],
            find_original=lambda view, payment: PayRequests(view).paid_by(payment),
        )
    ],
    notifications=[
        Notification(REQUEST.name, lambda view, put: _event(view, REQUEST.decode(put.body)), rank=0),
        Notification(OPERATION.name, _event_of_operation, rank=2, is_optional=True),
    ],
    services=[Service(payments_pb2_grpc.add_PayRequestsServiceServicer_to_server, PayRequestsServicer)],
    permissions={"kibubu.payments.v1.PayRequestsService": {ALL_METHODS: {"operator", "edge"}}},
)
