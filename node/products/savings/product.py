"""Declares the savings product."""

from __future__ import annotations

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.savings.v1 import savings_pb2_grpc

from node.ledger.columns import AccountKind
from node.ledger.statuses import TransferCode
from node.products.savings import jobs, orders, records, terms
from node.products.savings.servicer import SavingsServicer
from node.service.daily_run import POLL_S
from node.service.payments.holdings import Holdings
from node.service.payments.view import LedgerView
from node.service.product import Notification, PaymentType, Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, AUDITOR, COMPLIANCE, STAFF
from node.service.supervision import Job


def _export(view: LedgerView, account: PersonalAccount) -> None:
    if (savings := records.savings_of(view, account.account_number)).ByteSize():
        account.savings.CopyFrom(savings)


PRODUCT = Product(
    holdings=Holdings(
        funds={AccountKind.SAVINGS: "savings", AccountKind.LOCKED_SAVINGS: "locked_savings"},
        export=_export,
        check_closing=records.check_closing,
    ),
    payment_types=[
        PaymentType(orders.SAVE, ("Moved to savings", "Saved"), orders.make_deposit),
        PaymentType(orders.WITHDRAW, ("Moved to the wallet", "Withdrawn from savings"), orders.make_order),
        PaymentType(orders.LOCK, ("Moved to locked savings", "Locked"), orders.make_order),
    ],
    payment_rules=orders.RULES,
    settings=[Setting(terms.SAVINGS.name, terms.TERMS.check_document, terms.describe_change)],
    notifications=[Notification(records.NOTICE.name, records.notice_event)],
    services=[Service(savings_pb2_grpc.add_SavingsServiceServicer_to_server, SavingsServicer)],
    permissions={
        "kibubu.savings.v1.SavingsService": {
            ALL_METHODS: {"operator"},
            "ManageSavings GetSavingsTerms": {"edge"},
            "GetSavings GetSavingsTerms": STAFF,
            "GetSavings": {AUDITOR, COMPLIANCE},
        }
    },
    paused_by_restore={jobs.JOB: terms.SAVINGS.name},
    jobs={jobs.JOB: lambda parts, *_: Job(jobs.daily_run(parts.view, parts.admission).poll, POLL_S)},
    transfer_texts={
        TransferCode.INTEREST: ("Interest paid", "Interest"),
        TransferCode.WITHHOLDING_TAX: ("Withholding tax", "Withholding tax"),
        TransferCode.SAVINGS_RELEASED: ("Moved to savings", "Locked savings released"),
    },
    is_offered=lambda view, currency: terms.terms_now(view, currency) is not None,
    is_closed=lambda view, currency: (now := terms.terms_now(view, currency)) is not None and not now.balance_max_minor,
)
