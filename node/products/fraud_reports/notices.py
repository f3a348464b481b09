"""Notifies the people whom a report concerns. A recipient learns the report's number, but not who made it."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.service.approvals.reservations import letters_of
from node.service.payments.fraud_reports import FraudReport
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, plain_proto
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction

NOTICE = RecordType("fraud-report-notice", NUMBER_KEY, plain_proto(pb.FraudReportEvent), is_finished=always)


def notify(
    transaction: Transaction, report: FraudReport, account: int, occasion: pb.ReportOccasion.ValueType, minor: int = 0
) -> None:
    end_ns = report.hold_end_ns if occasion == pb.REPORT_OCCASION_HELD else 0
    notice = pb.FraudReportEvent(occasion=occasion, number=report.number, amount_minor=minor, hold_end_ns=end_ns)
    transaction.overwrite(NOTICE, account, notice)


def event_of(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event:
    event, account = NOTICE.decode(put.body), int(put.key)
    event.account_number, event.currency = account, letters_of(view.store.columns.item(account, Column.LEDGER))
    event.msisdn, event.language = view.parties.handle_of(account, "msisdn"), view.parties.language_of(account)
    return feed_pb2.Event(fraud_report=event)
