"""Declares the list of holdings, court holds, early releases of waits and changes of a phone number."""

from __future__ import annotations

from kibubu.holdings.v1 import holdings_pb2_grpc

from node.ledger.statuses import TransferCode
from node.products.holdings import rules
from node.products.holdings.servicer import HoldingsServicer
from node.service.payments import waits
from node.service.payments.holdings import Holdings
from node.service.product import Product, Service
from node.service.rpc.roles import ALL_METHODS, APPROVERS, AUDITOR, CARE, COMPLIANCE, STAFF

PRODUCT = Product(
    holdings=Holdings(items=rules.listed_court_holds, check_closing=waits.check_closing),
    services=[Service(holdings_pb2_grpc.add_HoldingsServiceServicer_to_server, HoldingsServicer)],
    approval_policies=[rules.COURT_HOLD_END, rules.NUMBER_CHANGE, rules.WAIT_RELEASE],
    permissions={
        "kibubu.holdings.v1.HoldingsService": {
            ALL_METHODS: {"operator"},
            "ListHoldings": STAFF | {AUDITOR, COMPLIANCE},
            "PlaceCourtHold ProposeCourtHoldEnd": APPROVERS | {CARE},
            "ProposeWaitRelease": STAFF,
            "ProposeNumberChange": {CARE},
        }
    },
    transfer_texts={TransferCode.COURT_HOLD: ("Court order", "Court order")},
)
