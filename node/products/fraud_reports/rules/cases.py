"""Opens and decides reports, and describes them to staff and in a data export.

Each function that changes a report adds all of its effects to one transaction.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.records import asked_id
from node.ledger.tiers import NS
from node.products.fraud_reports.notices import notify
from node.products.fraud_reports.rules import holds
from node.products.fraud_reports.rules.holds import amount_of, holder_of, key_of, payment_at
from node.products.fraud_reports.rules.payouts import ReportLosses
from node.products.rails.public import waiting_payments
from node.protection import DAY_NS
from node.service.approvals.proposals import EXPIRY_DAYS
from node.service.approvals.reservations import letters_of
from node.service.limits import REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX
from node.service.payments.fraud_reports import (
    LABEL,
    REGISTER,
    REGISTER_KEY,
    REPORT,
    REPORTER,
    FraudReport,
    OwnReports,
    ReportRegister,
    reports_since,
)
from node.service.payments.history import receipt_text
from node.service.payments.mini_statement import counterparty
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.storage.archive.catalog import ArchiveError
from node.storage.books.ledger_store import LedgerStore, StoredPayment

PAYMENTS_MAX = 50  # in one report, which takes the largest
DEPTH_MAX, LATER_STEPS_MAX = 3, 50  # the steps of each depth, besides those that money was held for
UNRECOVERED_DAYS = 90


def made_by(store: LedgerStore, account: int) -> list[FraudReport]:
    return REPORT.read_each(store, REPORTER.read_or_empty(store, account).numbers)


def recent_numbers(store: LedgerStore) -> range:
    """Return the numbers of the oldest active report and of all later ones."""
    register = REGISTER.read_or_empty(store, REGISTER_KEY)
    return range(register.first_active, register.last + 1)


def _is_active(report: FraudReport, now_ns: int) -> bool:
    """Return whether a report is open or may hold money."""
    return report.state == pb.REPORT_STATE_OPEN or now_ns < max(report.hold_end_ns, report.watch_end_ns)


def unreported(payments: Sequence[StoredPayment], earlier: Sequence[FraudReport]) -> list[StoredPayment]:
    """Return the payments for a new report, oldest first. An analyst's rejected report does not count."""
    counted = (one for one in earlier if not (one.is_by_analyst and one.state == pb.REPORT_STATE_REJECTED))
    reported = {key for one in counted for key in one.payments}
    largest = sorted((one for one in payments if key_of(one) not in reported), key=amount_of)[-PAYMENTS_MAX:]
    return sorted(largest, key=lambda one: (one.position, one.offset))


def filed_position(store: LedgerStore, report: FraudReport) -> int:
    return REPORT.at(store, report.number, 1).position


def cancel_waiting(view: LedgerView, transaction: Transaction, report: FraudReport) -> FraudReport:
    """Cancel the disputed payments that still wait. A blocked wallet's other waiting outside payments end too."""
    waiting = waiting_payments(view, report.account) if report.has_blocked else ()
    if report.number:  # It is already filed, and the owner may have paid again since.
        waiting = [one for one in waiting if one.position <= filed_position(view.store, report)]
    keys = dict.fromkeys([*report.payments, *map(key_of, waiting)])
    payments = (payment_at(view.store, key) for key in keys)
    cancelled_minor = sum(amount_of(one) for one in payments if holds.cancel_payment(view, transaction, one))
    if cancelled_minor:  # Transfers need a write beside them.
        transaction.put(REPORTER, report.account, transaction.read_or_empty(REPORTER, report.account))
    return replace(report, cancelled_minor=report.cancelled_minor + cancelled_minor)


def open_case(view: LedgerView, transaction: Transaction, report: FraudReport, hold_ns: int) -> FraudReport:
    number = transaction.read_or_empty(REGISTER, REGISTER_KEY).last + 1
    report = holds.HoldPlan(view, transaction, replace(report, number=number)).place(hold_ns)
    earlier = transaction.read_or_empty(REPORTER, report.account)
    transaction.put(REPORTER, report.account, OwnReports((number, *earlier.numbers)))
    notify(transaction, report, report.account, pb.REPORT_OCCASION_REPORTED)
    _write(view.store, transaction, report)
    return report


def extend(view: LedgerView, transaction: Transaction, number: int, late: Sequence[StoredPayment]) -> FraudReport:
    """Add payments to an open report, and place its holds again for the rest of its hold period, if any is left."""
    before = transaction.read_or_empty(REPORT, number)
    keys, disputed_minor = (*before.payments, *map(key_of, late)), before.disputed_minor + sum(map(amount_of, late))
    report = cancel_waiting(view, transaction, replace(before, payments=keys, disputed_minor=disputed_minor))
    if (left_ns := report.time_ns + report.hold_period_ns - transaction.now_ns) >= NS:
        report = holds.HoldPlan(view, transaction, report).place(left_ns)
    _write(view.store, transaction, report)
    return report


def renewal(view: LedgerView, number: int) -> Transaction | None:
    """Return the transaction that places a report's holds again for the rest of their time, if that holds more."""
    transaction = Transaction(view.store, view.time_ns(), "kibubu")
    before = transaction.read_or_empty(REPORT, number)
    if (left_ns := before.watch_end_ns - transaction.now_ns) < NS:
        return None
    report = holds.HoldPlan(view, transaction, before).place(left_ns)
    if holds.sum_minor(report.holds) <= holds.sum_minor(holds.active_holds(view.store, before)):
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
    report = holds.HoldPlan(view, transaction, report).place(EXPIRY_DAYS * DAY_NS * upholds)
    for stored in (payment_at(view.store, key) for key in report.payments):
        is_fraud = upholds and _recipient_of(view, stored) not in request.spared_accounts
        if is_fraud or before.state == pb.REPORT_STATE_UPHELD:
            label = f'label = "{"fraud" if is_fraud else "honest"}"\nsource = "confirmed"\n'
            transaction.put_if_changed(LABEL, asked_id(stored.record), label)
    if not upholds and before.state != report.state:
        notify(transaction, report, report.account, pb.REPORT_OCCASION_REJECTED)
    _write(view.store, transaction, report)


def _recipient_of(view: LedgerView, stored: StoredPayment) -> int:
    return view.history.received(view.history.paid_out(stored)).account


def request_key_of(request_id: bytes, *content: object) -> str:
    """Return a request's ID with a checksum of its content."""
    return f"{id_from_bytes(request_id, 'request_id'):032x}{zlib.crc32(repr(content).encode()):08x}"


def is_retry(request_key: str, earlier: Sequence[str]) -> bool:
    """Raises InvalidRequestError if an earlier request has the same ID, but other content."""
    if request_key not in earlier and any(one[:32] == request_key[:32] for one in earlier):
        raise InvalidRequestError("request_id: was already used for another request")
    return request_key in earlier


def _write(store: LedgerStore, transaction: Transaction, report: FraudReport) -> None:
    number, before = report.number, transaction.read_or_empty(REGISTER, REGISTER_KEY)
    try:
        recent = (REPORT.read_or_empty(store, one) for one in recent_numbers(store))
        first = next((one.number for one in recent if _is_active(one, transaction.now_ns)), number)
    except ArchiveError:  # A victim's wallet must be secured even if somebody else's old report cannot be read.
        first = before.first_active
    register = ReportRegister(last=max(before.last, number), first_active=min(first, number), changed=number)
    transaction.put(REGISTER, REGISTER_KEY, register)
    transaction.put(REPORT, number, report)


def described_report(view: LedgerView, report: FraudReport) -> pb.FraudReport:
    held_minor = holds.sum_minor(holds.active_holds(view.store, report))
    return pb.FraudReport(
        number=report.number, kind=pb.FraudKind.ValueType(report.kind), state=pb.ReportState.ValueType(report.state),
        account_number=report.account, name=view.parties.name_of(report.account), report_time_ns=report.time_ns,
        currency=letters_of(view.store.columns.item(report.account, Column.LEDGER)), proof=report.proof,
        caller=report.caller, has_blocked=report.has_blocked, analyst=report.analyst, comment=report.comment,
        decide_time_ns=report.decide_time_ns, disputed_minor=report.disputed_minor,
        cancelled_minor=report.cancelled_minor, held_minor=held_minor, hold_end_ns=held_minor and report.hold_end_ns,
        returned_minor=sum(minor for _, minor in report.returned), reimbursed_minor=report.reimbursed_minor,
    )  # fmt: skip


def full_report(view: LedgerView, report: FraudReport) -> pb.FraudReport:
    shown, losses = described_report(view, report), ReportLosses(view.store, report)
    shown.returnable_minor = sum(losses.returnable.values())
    shown.reimbursable_minor = sum(losses.reimbursable.values())
    shown.spared_accounts.extend(report.spared)
    shown.lost_minor = shown.returnable_minor + shown.reimbursable_minor
    held, returned = holds.totals((one.through, one.amount_minor) for one in losses.returnable), dict(report.returned)
    for depth, stored in _path(view, report):
        payer = int(stored.record["payer_account"])
        name, number = counterparty(view, payer, stored)
        shown.path.add(
            depth=depth, payment_id=asked_id(stored.record).to_bytes(16), receipt=receipt_text(view.store, stored),
            payment_kind=int(stored.record["kind"]), pay_time_ns=stored.timestamp_ns, amount_minor=amount_of(stored),
            from_account=payer, from_name=view.parties.name_of(payer), to_name=name, to_number=number,
            to_account=_recipient_of(view, stored),
            is_exit=not holder_of(view, stored),
            is_cancelled=view.history.end(stored) in (layout.VOIDED, layout.EXPIRED), held_minor=held[key_of(stored)],
            returned_minor=returned.get(key_of(stored), 0),
        )  # fmt: skip
    return shown


def _path(view: LedgerView, report: FraudReport) -> Iterator[tuple[int, StoredPayment]]:
    """Yield the disputed payments, and then the later payments of each recipient, with their depths."""
    followed, keys = {0, report.account}, {*report.payments}
    held = {*(one.through for one in report.holds), *dict(report.returned)} - keys
    for depth in range(1, DEPTH_MAX + 1):
        later: list[StoredPayment] = []
        for stored in sorted((payment_at(view.store, key) for key in keys), key=lambda one: (one.position, one.offset)):
            yield depth, stored
            if depth < DEPTH_MAX and view.history.moved(stored) and (holder := holder_of(view, stored)) not in followed:
                followed.add(holder)
                later += holds.payments_after(view, holder, stored)
        keys, held = {*map(key_of, sorted(later, key=amount_of)[-LATER_STEPS_MAX:]), *held}, set()


def listed_reports(view: LedgerView, request: pb.ListFraudReportsRequest) -> pb.ListFraudReportsResponse:
    store, now_ns = view.store, view.time_ns()
    end = request.skip + min(request.page_size or REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
    numbers: Sequence[int]
    if account := request.account_number:
        holding = holds.held_by_report(store, account) if account <= store.accounts_total else ()
        numbers = sorted({*REPORTER.read_or_empty(store, account).numbers, *holding}, reverse=True)
    elif request.unrecovered:
        numbers = [*islice(_unrecovered(view), end + 1)]
    elif request.all:
        numbers = range(REGISTER.read_or_empty(store, REGISTER_KEY).last, 0, -1)
    else:
        active = (one for one in _readable(store, recent_numbers(store)) if _is_active(one, now_ns))
        numbers = [one.number for one in sorted(active, key=lambda one: (one.hold_end_ns <= now_ns, one.hold_end_ns))]
    reports = [described_report(view, one) for one in REPORT.read_each(store, numbers[request.skip : end])]
    return pb.ListFraudReportsResponse(reports=reports, total=len(numbers))


def _readable(store: LedgerStore, numbers: Sequence[int]) -> Iterator[FraudReport]:
    """Yield these reports, except those whose archive file is missing. An open report is never archived."""
    for number in numbers:
        with suppress(ArchiveError):
            yield REPORT.read_or_empty(store, number)


def _unrecovered(view: LedgerView) -> Iterator[int]:
    for report in reports_since(view.store, view.time_ns() - UNRECOVERED_DAYS * DAY_NS):
        losses = (holds.loss_of(view.store, payment_at(view.store, key)).amount_minor for key in report.payments)
        if report.state == pb.REPORT_STATE_UPHELD and any(losses):
            yield report.number


def export_reports(view: LedgerView, account: PersonalAccount) -> None:
    for report in made_by(view.store, account.account_number):
        caller = "" if report.proof == "staff" else report.caller
        account.fraud_reports.append(described_report(view, replace(report, analyst="", comment="", caller=caller)))
