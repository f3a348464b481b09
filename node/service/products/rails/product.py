"""Declares the product for outgoing payments."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2_grpc

from node.ledger.statuses import PaymentKind
from node.service.config import NodeConfig
from node.service.payments.extensions import OrderMaker
from node.service.product import NodeParts, Notification, Product, Service, Setting
from node.service.products.rails import booking, review, routes
from node.service.products.rails.engine import OutgoingEngine
from node.service.products.rails.metrics import RailsMetrics
from node.service.products.rails.servicer import ConnectorServicer, RailsServicer
from node.service.products.rails.states import FOLLOW_UP
from node.service.rpc.roles import ALL_METHODS, APPROVERS, CARE, CONNECTOR


def _order_makers(parts: NodeParts, config: NodeConfig) -> dict[int, OrderMaker]:
    if config.airtime_provider != "connectors":
        return {}
    return {PaymentKind.BUY_AIRTIME: parts.shared(OutgoingEngine).routes.buy_airtime}


PRODUCT = Product(
    order_makers=_order_makers,
    settings=[Setting(routes.RAILS.name, routes.check_document, routes.describe_change)],
    notifications=[Notification(FOLLOW_UP.name, booking.refund_event)],
    approval_policies=[review.RESOLUTION],
    services=[
        Service(rails_pb2_grpc.add_ConnectorServiceServicer_to_server, ConnectorServicer),
        Service(rails_pb2_grpc.add_RailsServiceServicer_to_server, RailsServicer),
    ],
    permissions={
        "kibubu.rails.v1.ConnectorService": {ALL_METHODS: {CONNECTOR}},
        "kibubu.rails.v1.RailsService": {
            ALL_METHODS: {"operator"},
            "ListOutgoingPayments GetOutgoingPayment": APPROVERS | {CARE},
            "ProposeResolution GetPartnerReport": APPROVERS,
        },
    },
    # The engine runs under every setting, so that pending payments still end after the operator has switched back.
    jobs=lambda parts, consensus, config: [parts.shared(OutgoingEngine).run()],
    collectors=lambda parts: [RailsMetrics(parts)],
)
