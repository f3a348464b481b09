"""Opens and decides reports. Each function adds all of its effects to one transaction."""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from msgspec.structs import replace

from node.ledger.records import asked_id
from node.ledger.tiers import NS
from node.products.fraud_reports.holds import HoldPlan, active, cancel
from node.products.fraud_reports.notices import notify
from node.products.fraud_reports.tracing import amount_of, key_of, payment_at
from node.products.rails.public import waiting_payments
from node.protection import DAY_NS
from node.service.approvals.proposals import EXPIRY_DAYS
from node.service.payments.fraud_labels import LABEL
from node.service.payments.fraud_reports import (
    REGISTER,
    REGISTER_KEY,
    REPORT,
    REPORTER,
    FraudReport,
    OwnReports,
    ReportRegister,
)
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore, StoredPayment

PAYMENTS_MAX = 50  # in one report, which takes the largest


def made_by(store: LedgerStore, account: int) -> list[FraudReport]:
    return REPORT.read_each(store, REPORTER.read_or_empty(store, account).numbers)


def active_reports(store: LedgerStore, now_ns: int) -> Iterator[FraudReport]:
    """Yield the reports that are open or may hold money, oldest first."""
    register = REGISTER.read_or_empty(store, REGISTER_KEY)
    reports = (REPORT.read_or_empty(store, number) for number in range(register.first_active, register.last + 1))
    return (
        one for one in reports if one.state == pb.REPORT_STATE_OPEN or now_ns < max(one.hold_end_ns, one.watch_end_ns)
    )


def unreported(payments: Sequence[StoredPayment], earlier: Sequence[FraudReport]) -> list[StoredPayment]:
    """Return the payments for a new report, oldest first. An analyst's rejected report does not count."""
    counted = (one for one in earlier if not (one.is_by_analyst and one.state == pb.REPORT_STATE_REJECTED))
    reported = {key for one in counted for key in one.payments}
    largest = sorted((one for one in payments if key_of(one) not in reported), key=amount_of)[-PAYMENTS_MAX:]
    return sorted(largest, key=lambda one: (one.position, one.offset))


def cancel_waiting(view: LedgerView, transaction: Transaction, report: FraudReport) -> FraudReport:
    """Cancel the disputed payments that still wait. A blocked wallet's other waiting outside payments end too."""
    waiting = waiting_payments(view, report.account) if report.has_blocked else ()
    keys = dict.fromkeys([*report.payments, *map(key_of, waiting)])
    payments = (payment_at(view.store, key) for key in keys)
    cancelled_minor = sum(amount_of(one) for one in payments if cancel(view, transaction, one))
    if cancelled_minor:  # Transfers need a write beside them.
        transaction.put(REPORTER, report.account, transaction.read_or_empty(REPORTER, report.account))
    return replace(report, cancelled_minor=report.cancelled_minor + cancelled_minor)


def open_case(view: LedgerView, transaction: Transaction, report: FraudReport, hold_ns: int) -> FraudReport:
    number = transaction.read_or_empty(REGISTER, REGISTER_KEY).last + 1
    report = HoldPlan(view, transaction, replace(report, number=number)).place(hold_ns)
    earlier = transaction.read_or_empty(REPORTER, report.account)
    transaction.put(REPORTER, report.account, OwnReports((number, *earlier.numbers)))
    notify(transaction, report, report.account, pb.REPORT_OCCASION_REPORTED)
    _write(view.store, transaction, report)
    return report


def extend(
    view: LedgerView, transaction: Transaction, number: int, late: Sequence[StoredPayment], hold_ns: int
) -> FraudReport:
    """Add payments to a report that was just opened."""
    before = transaction.read_or_empty(REPORT, number)
    keys, disputed_minor = (*before.payments, *map(key_of, late)), before.disputed_minor + sum(map(amount_of, late))
    report = cancel_waiting(view, transaction, replace(before, payments=keys, disputed_minor=disputed_minor))
    report = HoldPlan(view, transaction, report).place(0 if report.is_limited else hold_ns)
    _write(view.store, transaction, report)
    return report


def renewal(view: LedgerView, number: int) -> Transaction | None:
    """Return the transaction that places a report's holds again for the rest of their time, if that holds more."""
    transaction = Transaction(view.store, view.time_ns(), "kibubu")
    before = transaction.read_or_empty(REPORT, number)
    if (left_ns := before.watch_end_ns - transaction.now_ns) < NS:
        return None
    report = HoldPlan(view, transaction, before).place(left_ns)
    if sum(one.amount_minor for one in report.holds) <= sum(one.amount_minor for one in active(view.store, before)):
        transaction.rollback(0)  # Otherwise two reports would renew each other indefinitely.
        transaction.transfers, report = b"", replace(before, watched=report.watched)
    transaction.put(REPORT, number, report)
    return transaction


def decide(
    view: LedgerView, transaction: Transaction, request: pb.DecideFraudReportRequest, request_key: str, analyst: str
) -> None:
    """Uphold or reject a report, unless this request has done so. Raises InvalidRequestError."""
    if (before := transaction.read(REPORT, request.number)) is None:
        raise InvalidRequestError("number: there is no such report")
    if is_retry(request_key, before.request_ids[1:]):
        return
    upholds = request.state == pb.REPORT_STATE_UPHELD
    if not upholds and (before.returned or before.reimbursed_minor):
        raise InvalidRequestError("state: cannot be rejected, because the reporter has already been paid")
    report = replace(
        before, state=request.state, analyst=analyst, comment=request.comment, decide_time_ns=transaction.now_ns,
        request_ids=(*before.request_ids, request_key), spared=(*request.spared_accounts,),
    )  # fmt: skip
    report = HoldPlan(view, transaction, report).place(EXPIRY_DAYS * DAY_NS * upholds)
    for stored in (payment_at(view.store, key) for key in report.payments):
        is_fraud = upholds and view.past.received(view.past.paid_out(stored)).account not in request.spared_accounts
        if is_fraud or before.state == pb.REPORT_STATE_UPHELD:
            label = f'label = "{"fraud" if is_fraud else "honest"}"\nsource = "confirmed"\n'
            transaction.put_if_changed(LABEL, asked_id(stored.record), label)
    if not upholds and before.state != report.state:
        notify(transaction, report, report.account, pb.REPORT_OCCASION_REJECTED)
    _write(view.store, transaction, report)


def request_key_of(request_id: bytes, *content: object) -> str:
    """Return a request's ID with a checksum of its content."""
    return f"{id_from_bytes(request_id, 'request_id'):032x}{zlib.crc32(repr(content).encode()):08x}"


def is_retry(request_key: str, earlier: Sequence[str]) -> bool:
    """Raises InvalidRequestError if an earlier request has the same ID, but other content."""
    if request_key not in earlier and any(one[:32] == request_key[:32] for one in earlier):
        raise InvalidRequestError("request_id: was already used for another request")
    return request_key in earlier


def _write(store: LedgerStore, transaction: Transaction, report: FraudReport) -> None:
    number, last = report.number, transaction.read_or_empty(REGISTER, REGISTER_KEY).last
    first = min(next(active_reports(store, transaction.now_ns), report).number, number)
    transaction.put(REGISTER, REGISTER_KEY, ReportRegister(last=max(last, number), first_active=first, changed=number))
    transaction.put(REPORT, number, report)
