"""Declares the overdraft product."""

from __future__ import annotations

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.overdraft.v1 import overdraft_pb2_grpc

from node.ledger.columns import AccountKind
from node.ledger.statuses import TransferCode
from node.products.overdraft import jobs, notices, orders, servicer, terms
from node.products.overdraft.jobs import COLLECTION_JOB, POLL_S, Collector
from node.products.overdraft.records import CONSENT, WRITE_OFF, overdraft_of
from node.service import daily_run
from node.service.payments.holdings import Holdings
from node.service.payments.view import LedgerView
from node.service.product import Notification, PaymentType, Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, AUDITOR, BUSINESS, COMPLIANCE, FINANCE, STAFF
from node.service.supervision import Job


def _export(view: LedgerView, account: PersonalAccount) -> None:
    own = overdraft_of(view, account.account_number, view.time_ns())
    if own.debt_account or own.limit_minor:
        account.overdraft.CopyFrom(own.described(view.parties))


PRODUCT = Product(
    holdings=Holdings(debts={AccountKind.DEBT: "overdraft"}, export=_export),
    payment_types=[PaymentType(jobs.REPAYMENT, ("Overdraft repaid", "Overdraft repayment"))],
    payment_rules=[orders.RULE],
    settings=[Setting(terms.TERMS.record.name, terms.TERMS.check_document, terms.describe_change)],
    notifications=[
        Notification(notices.NOTICE.name, notices.payment_event, is_optional=True),
        Notification(CONSENT.name, notices.consent_event),
        Notification(notices.REMINDER.name, notices.reminder_event, is_optional=True),
        Notification(WRITE_OFF.name, notices.write_off_event),
    ],
    approval_policies=[servicer.WRITE_OFF_POLICY],
    collectors=lambda parts: [jobs.LenderFunds(parts.view)],
    transfer_notifications={TransferCode.OVERDRAFT_DRAW: notices.draw_events},
    services=[Service(overdraft_pb2_grpc.add_OverdraftServiceServicer_to_server, servicer.OverdraftServicer)],
    permissions={
        "kibubu.overdraft.v1.OverdraftService": {
            ALL_METHODS: {"operator"},
            "ManageOverdraft GetOverdraftTerms": {"edge"},
            "ProposeWriteOff": {FINANCE},
            "GetOverdraft": STAFF | {AUDITOR, COMPLIANCE},
            "SetOverdraftLimits": {"api", BUSINESS},
            "ListOverdrafts GetLoanBook": {"api", BUSINESS, FINANCE},
        }
    },
    paused_by_restore={COLLECTION_JOB: terms.TERMS.record.name},
    jobs={
        COLLECTION_JOB: lambda parts, *_: Job(Collector(parts.view, parts.admission, parts.pipeline).poll, POLL_S),
        jobs.REMINDER_JOB: lambda parts, *_: Job(jobs.Reminders(parts.view, parts.admission).poll, daily_run.POLL_S),
    },
    transfer_texts={
        TransferCode.OVERDRAFT_DRAW: ("Overdraft lent", "Overdraft used"),
        TransferCode.DEBT: ("Overdraft lent", "Overdraft used"),
        TransferCode.DEBT_FEE: ("Overdraft fee", "Overdraft fee"),
        TransferCode.OVERDRAFT_WRITE_OFF: ("Overdraft written off", "Overdraft written off"),
    },
    is_offered=lambda view, currency: terms.terms_now(view, currency) is not None,
    is_closed=lambda view, currency: (now := terms.terms_now(view, currency)) is not None and not now.limit_max_minor,
)
