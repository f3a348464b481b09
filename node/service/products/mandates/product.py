"""Declares the mandates product."""

from __future__ import annotations

from kibubu.consents.v1 import consents_pb2_grpc
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from node.service.operations.account_lookup import Delegation
from node.service.payments.view import LedgerView
from node.service.product import NodeParts, Notification, Product, Service
from node.service.products.mandates.lookup import account_of_consent, link_allows_reading
from node.service.products.mandates.notices import consent_notice
from node.service.products.mandates.orders import AskConsentKind, ChangeConsentKind
from node.service.products.mandates.servicer import ConsentsServicer
from node.service.products.mandates.store import CONSENT
from node.service.rpc.roles import ALL_METHODS


def _servicer(parts: NodeParts) -> ConsentsServicer:
    return ConsentsServicer(parts.view, parts.pipeline, parts.operations, parts.barrier, parts.guard)


def _event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    notice = consent_notice(CONSENT.decode(put.body), view)
    return feed_pb2.Event(consent=notice) if notice is not None else None


PRODUCT = Product(
    notifications=[Notification(CONSENT.name, _event, rank=2)],
    services=[Service(consents_pb2_grpc.add_ConsentsServiceServicer_to_server, _servicer)],
    permissions={"kibubu.consents.v1.ConsentsService": {ALL_METHODS: {"operator", "edge"}}},
    api_orders=lambda parts: {
        "ask_consent": AskConsentKind(parts.view, parts.operations.wake),
        "change_consent": ChangeConsentKind(parts.view, parts.operations.wake),
    },
    delegations=[Delegation(account_of_consent, link_allows_reading)],
)
