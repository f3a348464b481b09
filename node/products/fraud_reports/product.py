"""Declares the fraud reports product."""

from __future__ import annotations

from kibubu.fraud_reports.v1.fraud_reports_pb2_grpc import add_FraudReportsServiceServicer_to_server

from node.ledger.statuses import TransferCode
from node.products.fraud_reports import filing, holds, notices, payouts, reading, renewals
from node.products.fraud_reports.servicer import FraudReportsServicer
from node.service.payments.holdings import Holdings
from node.service.product import Notification, Product, Service
from node.service.rpc.roles import ALL_METHODS, ANALYST, AUDITOR, CARE, COMPLIANCE, STAFF
from node.service.supervision import Job

PRODUCT = Product(
    holdings=Holdings(items=holds.listed, export=reading.export, check_closing=payouts.check_closing),
    services=[Service(add_FraudReportsServiceServicer_to_server, FraudReportsServicer)],
    notifications=[Notification(notices.NOTICE.name, notices.event_of)],
    jobs={renewals.JOB: lambda parts, consensus, _: Job(renewals.HoldRenewals(parts, consensus).look, renewals.POLL_S)},
    approval_policies=[payouts.POLICY],
    permissions={
        "kibubu.fraud_reports.v1.FraudReportsService": {
            ALL_METHODS: {"operator"},
            "ReportFraud": {"edge", CARE, ANALYST},
            "ListFraudReports GetFraudReport": STAFF | {AUDITOR, COMPLIANCE},
            "DecideFraudReport ProposeFraudPayout": {ANALYST},
        }
    },
    transfer_texts={
        TransferCode.FRAUD_HOLD: ("Disputed payment", "Disputed payment"),
        TransferCode.REIMBURSEMENT: ("Reimbursement", "Reimbursement"),
    },
    is_offered=lambda view, currency: filing.settings_of(view, view.tariffs.ledger_of(currency)) is not None,
)
