"""Declares the compliance product."""

from __future__ import annotations

from kibubu.compliance.v1 import compliance_pb2_grpc

from node.products.compliance import reversals
from node.products.compliance.servicer import ComplianceServicer
from node.service.payments.holdings import Holdings
from node.service.product import Product, Service
from node.service.rpc.roles import ALL_METHODS, COMPLIANCE, CONSOLE

PRODUCT = Product(
    holdings=Holdings(none_because="neither staff nor the customer may learn of a case"),
    payment_rules=[reversals.RULE],
    services=[Service(compliance_pb2_grpc.add_ComplianceServiceServicer_to_server, ComplianceServicer)],
    permissions={
        "kibubu.compliance.v1.ComplianceService": {
            ALL_METHODS: {"operator"},
            # The console calls in its own name, so that the ledger's audit log names no compliance officer.
            "ListAccountHolders ListAccountOwners GetOutsidePayment SetLegalFreeze SetPartyBlock": {CONSOLE},
            "ListAccountHolders GetOutsidePayment": {COMPLIANCE},
        }
    },
)
