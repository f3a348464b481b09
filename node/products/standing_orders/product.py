"""Declares the standing orders product."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.feed.v1 import feed_pb2
from kibubu.holdings.v1.holdings_pb2 import Holding
from kibubu.raft.v1 import raft_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from kibubu.standing_orders.v1.standing_orders_pb2_grpc import add_StandingOrdersServiceServicer_to_server

from node.products.standing_orders import rules
from node.products.standing_orders.api import AskStandingOrderKind
from node.products.standing_orders.jobs import JOB, POLL_S, OrderRun
from node.products.standing_orders.orders import NOTICE, event_of, payee_name
from node.products.standing_orders.records import ORDER, OrderStore, key_of
from node.products.standing_orders.servicer import StandingOrdersServicer
from node.products.standing_orders.terms import SETTINGS, settings_now
from node.service.payments.holdings import Holdings, scheduled
from node.service.payments.view import LedgerView
from node.service.product import Notification, Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, APPROVERS, AUDITOR, CARE, COMPLIANCE, STAFF
from node.service.supervision import Job


def _addressed(view: LedgerView, event: pb.StandingOrderEvent) -> feed_pb2.Event:
    """Add the current phone number, because an earlier one may now belong to somebody else."""
    event.msisdn = view.parties.handle_of(event.account_number, "msisdn")
    event.language = view.parties.language_of(event.account_number)
    return feed_pb2.Event(standing_order=event)


def _noticed(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    event = NOTICE.decode(put.body)
    place = pb.StoredOrder(account_number=event.account_number, number=event.order.number, terms=event.order.terms)
    if (stored := ORDER.read(view.store, key_of(place))) is not None:
        event.order.payee_name, event.payee_account = payee_name(view, stored), stored.payee_account
    return _addressed(view, event)


def _state_changed(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    stored = ORDER.decode(put.body)
    day = rules.next_due_day(stored.terms, stored.active_from_day) if stored.state == pb.ORDER_STATE_ACTIVE else 0
    return _addressed(view, event_of(view, stored, pb.OCCASION_STATE_CHANGED, stored.state, day))


def _export(view: LedgerView, account: PersonalAccount) -> None:
    account.standing_orders.extend(OrderStore(view).ever_of(account.account_number))


def _scheduled(view: LedgerView, account: int) -> Iterator[Holding]:
    for one in OrderStore(view).open_of(account):
        yield scheduled("standing_order", one.terms.amount_minor, one.number, payee_name(view, one))


PRODUCT = Product(
    holdings=Holdings(items=_scheduled, export=_export),
    settings=[Setting(SETTINGS.record.name, SETTINGS.check_document)],
    notifications=[Notification(ORDER.name, _state_changed), Notification(NOTICE.name, _noticed)],
    services=[Service(add_StandingOrdersServiceServicer_to_server, StandingOrdersServicer)],
    permissions={
        "kibubu.standing_orders.v1.StandingOrdersService": {
            ALL_METHODS: {"operator"},
            "QuoteStandingOrder CreateStandingOrder ChangeStandingOrder ListStandingOrders": {"edge"},
            "StopStandingOrder": {CARE},
            "GetAccountOrders": STAFF | {AUDITOR, COMPLIANCE, "edge"},
            "ListRuns": APPROVERS | {"edge"},
        }
    },
    api_orders=lambda parts: {"ask_standing_order": AskStandingOrderKind(parts.view)},
    jobs={JOB: lambda parts, *_: Job(OrderRun(parts).poll, POLL_S)},
    paused_by_restore={JOB: SETTINGS.record.name},
    is_offered=lambda view, currency: settings_now(view, currency) is not None,
    is_closed=lambda view, currency: (now := settings_now(view, currency)) is not None and not now.orders_max,
)
