"""Declares the bulk product."""

from __future__ import annotations

from kibubu.bulk.v1 import bulk_pb2_grpc

from node.products.bulk.api import DecideBatchKind, SubmitBatchKind
from node.products.bulk.jobs import TERMS
from node.products.bulk.servicer import BULK, BulkServicer
from node.service.payments.holdings import Holdings
from node.service.product import PaymentType, Product, Service
from node.service.rpc.roles import ALL_METHODS, APPROVERS

PRODUCT = Product(
    holdings=Holdings(none_because="a batch belongs to a business, and reserves nothing"),
    payment_types=[PaymentType(TERMS, ("Bulk payment sent", "Business payment received"))],
    services=[Service(bulk_pb2_grpc.add_BulkServiceServicer_to_server, BulkServicer)],
    approval_policies=[BULK],
    permissions={
        "kibubu.bulk.v1.BulkService": {
            ALL_METHODS: {"operator"},
            "SubmitBatch SubmitBatchPage DecideBatch PayRows GetBatch ListBatches": APPROVERS,
        }
    },
    api_orders=lambda parts: {"submit_batch": SubmitBatchKind(parts), "decide_batch": DecideBatchKind(parts)},
)
