"""Declares the fraud reports product."""

from __future__ import annotations

from kibubu.fraud_reports.v1.fraud_reports_pb2_grpc import add_FraudReportsServiceServicer_to_server

from node.ledger.statuses import TransferCode
from node.products.fraud_reports import jobs, notices, servicer
from node.products.fraud_reports.rules import cases, holds, payouts
from node.products.fraud_reports.servicer import FraudReportsServicer
from node.service.payments.holdings import Holdings
from node.service.product import Notification, Product, Service
from node.service.rpc.roles import ALL_METHODS, ANALYST, AUDITOR, CARE, COMPLIANCE, STAFF
from node.service.supervision import Job

PRODUCT = Product(
    holdings=Holdings(items=holds.listed_holds, export=cases.export_reports, check_closing=payouts.check_closing),
    services=[Service(add_FraudReportsServiceServicer_to_server, FraudReportsServicer)],
    notifications=[Notification(notices.NOTICE.name, notices.event_of)],
    jobs={jobs.JOB: lambda parts, consensus, _: Job(jobs.HoldRenewals(parts, consensus).poll, jobs.POLL_S)},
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
    is_offered=lambda view, currency: servicer.settings_of(view, view.tariffs.ledger_of(currency)) is not None,
)
