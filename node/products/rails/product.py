"""Declares the product for payments through outside partners."""

from __future__ import annotations

from kibubu.rails.v1 import rails_pb2_grpc, reconciliation_pb2_grpc

from node.ledger.statuses import PaymentKind
from node.payments.kinds import KindTerms
from node.products.rails import orders, terms
from node.products.rails.jobs.crediting import INCOMING_JOB, INCOMING_POLL_S, IncomingPayments
from node.products.rails.jobs.engine import JOB, POLL_S, OutgoingEngine
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.records import destinations, incoming
from node.products.rails.records.outgoing import FOLLOW_UP, is_taken_back
from node.products.rails.rules import booking, incoming_review, review, settling
from node.products.rails.servicer.payments import ConnectorServicer, DestinationsServicer
from node.products.rails.servicer.staff import RailsServicer, ReconciliationServicer
from node.service.config import NodeConfig
from node.service.payments.extensions import OrderMaker
from node.service.payments.holdings import Holdings
from node.service.product import NodeParts, Notification, PaymentType, Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, APPROVERS, BUSINESS, CARE, CONNECTOR, STAFF
from node.service.supervision import Job


def _order_makers(parts: NodeParts, config: NodeConfig) -> dict[int, OrderMaker]:
    return {PaymentKind.BUY_AIRTIME: orders.buy_airtime} if config.airtime_provider == "connectors" else {}


def _outgoing(terms: KindTerms, text: str) -> PaymentType:
    return PaymentType(terms, (text, text), orders.pay_institution, find_outside_party=destinations.party_of)


PRODUCT = Product(
    holdings=Holdings(none_because="it keeps only reserved payments"),
    payment_types=[
        _outgoing(terms.PAY_UTILITY, "Utility bill paid"),
        _outgoing(terms.SEND_TO_WALLET, "Sent to another provider"),
        _outgoing(terms.SEND_TO_BANK, "Sent to a bank"),
        _outgoing(terms.SETTLE_TO_BANK, "Settled to the bank"),
        PaymentType(terms.RECEIVE_FROM_PARTNER, ("Money sent", "Money received"), find_outside_party=incoming.party_of),
    ],
    order_makers=_order_makers,
    reference_finders=[destinations.whole_account],
    reversal_finders=[is_taken_back],
    settings=[Setting(terms.RAILS.name, terms.check_document, terms.describe_change)],
    notifications=[
        Notification(FOLLOW_UP.name, booking.refund_event),
        Notification(booking.TOKENS.name, booking.token_event),
        Notification(incoming.RECOVERY.name, incoming.recovery_event),
    ],
    approval_policies=[
        review.RESOLUTION,
        incoming_review.ALLOCATION,
        settling.SETTLEMENT,
        incoming_review.RESOLUTION,
        destinations.BANK_ACCOUNT_REGISTRATION,
    ],
    services=[
        Service(rails_pb2_grpc.add_ConnectorServiceServicer_to_server, ConnectorServicer),
        Service(rails_pb2_grpc.add_DestinationsServiceServicer_to_server, DestinationsServicer),
        Service(rails_pb2_grpc.add_RailsServiceServicer_to_server, RailsServicer),
        Service(reconciliation_pb2_grpc.add_ReconciliationServiceServicer_to_server, ReconciliationServicer),
    ],
    permissions={
        "kibubu.rails.v1.ConnectorService": {ALL_METHODS: {CONNECTOR}},
        "kibubu.rails.v1.DestinationsService": {
            ALL_METHODS: {"operator", "edge"},
            "ListInstitutions": APPROVERS,
            "GetBankAccount": APPROVERS | {CARE, BUSINESS},
        },
        "kibubu.rails.v1.ReconciliationService": {
            ALL_METHODS: {"operator"},
            "ListPartnerEntries RecordStatement ListDifferences ProposeSettlement ListReconciledDays": APPROVERS,
        },
        "kibubu.rails.v1.RailsService": {
            ALL_METHODS: {"operator"},
            "GetOutgoingPayment": STAFF,
            "ProposeIncomingResolution": APPROVERS,
            "CancelOutgoingPayment ListOutgoingPayments ListIncomingPayments": APPROVERS | {CARE},
            "ListPartners GetPartnerReport ProposeResolution ProposeAllocation ProposeBankAccount": APPROVERS,
        },
    },
    # The engine runs under every setting, so that pending payments still end after the operator has switched back.
    jobs={
        JOB: lambda parts, *_: Job(parts.shared(OutgoingEngine).poll, POLL_S, polls_while_paused=True),
        INCOMING_JOB: lambda parts, *_: Job(parts.shared(IncomingPayments).poll, INCOMING_POLL_S),
    },
    paused_by_restore={JOB: terms.RAILS.name},
    collectors=lambda parts: [RailsMetrics(parts)],
)
