"""Describes reports to staff, and to their reporters in a data export."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.records import asked_id
from node.products.fraud_reports import cases, holds
from node.products.fraud_reports.payouts import ReportLosses
from node.products.fraud_reports.tracing import (
    amount_of,
    holder_of,
    key_of,
    loss_of,
    payment_at,
    payments_after,
)
from node.protection import DAY_NS
from node.service.approvals.reservations import letters_of
from node.service.limits import REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX
from node.service.payments.fraud_reports import REGISTER, REGISTER_KEY, REPORT, REPORTER, FraudReport, reports_since
from node.service.payments.history import receipt_text
from node.service.payments.mini_statement import counterparty
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

DEPTH_MAX, LATER_STEPS_MAX = 3, 50  # the steps of each depth, besides those that money was held for
UNRECOVERED_DAYS = 90


def described(view: LedgerView, report: FraudReport) -> pb.FraudReport:
    held_minor = sum(one.amount_minor for one in holds.active(view.store, report))
    return pb.FraudReport(
        number=report.number, kind=pb.FraudKind.ValueType(report.kind), state=pb.ReportState.ValueType(report.state),
        account_number=report.account, name=view.parties.name_of(report.account), report_time_ns=report.time_ns,
        currency=letters_of(view.store.columns.item(report.account, Column.LEDGER)), proof=report.proof,
        caller=report.caller, has_blocked=report.has_blocked, analyst=report.analyst, comment=report.comment,
        decide_time_ns=report.decide_time_ns, disputed_minor=report.disputed_minor,
        cancelled_minor=report.cancelled_minor, held_minor=held_minor, hold_end_ns=held_minor and report.hold_end_ns,
        returned_minor=sum(minor for _, minor in report.returned), reimbursed_minor=report.reimbursed_minor,
    )  # fmt: skip


def in_full(view: LedgerView, report: FraudReport) -> pb.FraudReport:
    shown, losses = described(view, report), ReportLosses(view.store, report)
    shown.returnable_minor, shown.reimbursable_minor = (
        sum(losses.returnable.values()),
        sum(losses.reimbursable.values()),
    )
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
            to_account=view.past.received(view.past.paid_out(stored)).account, is_exit=not holder_of(view, stored),
            is_cancelled=view.past.end(stored) in (layout.VOIDED, layout.EXPIRED), held_minor=held[key_of(stored)],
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
            if depth < DEPTH_MAX and view.past.moved(stored) and (holder := holder_of(view, stored)) not in followed:
                followed.add(holder)
                later += payments_after(view, holder, stored)
        keys, held = {*map(key_of, sorted(later, key=amount_of)[-LATER_STEPS_MAX:]), *held}, set()


def listed(view: LedgerView, request: pb.ListFraudReportsRequest) -> pb.ListFraudReportsResponse:
    store, now_ns = view.store, view.time_ns()
    end = request.skip + min(request.page_size or REVIEW_PAGE_DEFAULT, REVIEW_PAGE_MAX)
    numbers: Sequence[int]
    if account := request.account_number:
        holding = holds.by_report(store, account) if account <= store.accounts_total else ()
        numbers = sorted({*REPORTER.read_or_empty(store, account).numbers, *holding}, reverse=True)
    elif request.unrecovered:
        numbers = [*islice(_unrecovered(view), end + 1)]
    elif request.all:
        numbers = range(REGISTER.read_or_empty(store, REGISTER_KEY).last, 0, -1)
    else:
        active = cases.active_reports(store, now_ns)
        numbers = [one.number for one in sorted(active, key=lambda one: (one.hold_end_ns <= now_ns, one.hold_end_ns))]
    reports = [described(view, one) for one in REPORT.read_each(store, numbers[request.skip : end])]
    return pb.ListFraudReportsResponse(reports=reports, total=len(numbers))


def _unrecovered(view: LedgerView) -> Iterator[int]:
    for report in reports_since(view.store, view.time_ns() - UNRECOVERED_DAYS * DAY_NS):
        losses = (loss_of(view.store, payment_at(view.store, key)).amount_minor for key in report.payments)
        if report.state == pb.REPORT_STATE_UPHELD and any(losses):
            yield report.number


def export(view: LedgerView, account: PersonalAccount) -> None:
    for report in cases.made_by(view.store, account.account_number):
        caller = "" if report.proof == "staff" else report.caller
        account.fraud_reports.append(described(view, replace(report, analyst="", comment="", caller=caller)))
