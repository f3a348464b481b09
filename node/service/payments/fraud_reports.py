"""The records of fraud that the fraud check reads: customers' reports, and labels on payments.

The product fraud_reports writes the reports. A label says whether a payment turned out to be fraud. Analysts and
customers' answers write the labels.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.records import asked_id
from node.payments.document_rules import parse_toml
from node.service.payments.history import id_of
from node.service.records.codecs import ID_KEY, NUMBER_KEY, TEXT, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields


class ReportHold(Struct, frozen=True, array_like=True):
    """One reservation of a report. IDs are hexadecimal."""

    transfer: str
    disputed: str  # the payment whose loss it covers
    through: str  # the payment that brought the money to the holder
    holder: int
    amount_minor: int
    wait_end_ns: int = 0  # of the wait that this hold has replaced


class FraudReport(JsonRecord, frozen=True, kw_only=True):
    number: int = 0
    request_ids: tuple[str, ...] = ()  # of the report, and then of its decisions
    account: int = 0  # the reporter's
    time_ns: int = 0
    read_position: int = 0  # The report has seen the reporter's payments up to this log position.
    kind: int = 0  # FraudKind
    state: int = pb.REPORT_STATE_OPEN
    proof: str = ""
    caller: str = ""
    is_by_analyst: bool = False  # The customer did not make the report, so it never counts against them.
    has_blocked: bool = False
    is_limited: bool = False  # The reporter is barred, so the report affects nobody else unless it is upheld.
    payments: tuple[str, ...] = ()  # the hexadecimal stored IDs of the disputed payments, oldest first
    disputed_minor: int = 0
    cancelled_minor: int = 0
    holds: tuple[ReportHold, ...] = ()
    hold_period_ns: int = 0  # by the settings at the time of filing; 0 if the report is limited
    hold_end_ns: int = 0
    watched: tuple[int, ...] = ()  # the references of other reservations, whose end may free money to hold
    watch_end_ns: int = 0
    returned: tuple[tuple[str, int], ...] = ()  # the amounts, by `ReportHold.through`
    reimbursed_minor: int = 0
    spared: tuple[int, ...] = ()  # the recipients whom the analyst found innocent
    analyst: str = ""
    comment: str = ""
    decide_time_ns: int = 0


class ReportRegister(JsonRecord, frozen=True, kw_only=True):
    """Numbers the reports from 1. Each new report and each decision writes a version."""

    last: int = 0
    first_active: int = 1  # no earlier report is open or holds money
    changed: int = 0  # the report that this version opened or decided


class OwnReports(JsonRecord, frozen=True):
    numbers: tuple[int, ...] = ()  # newest first


def _personal(fields: Fields, key: str, report: FraudReport) -> FraudReport:
    caller, comment = (fields.of_account(report.account, text) for text in (report.caller, report.comment))
    return replace(report, caller=caller, comment=comment)


REPORT = RecordType(
    "fraud-report", NUMBER_KEY, versioned_json(FraudReport), personal=_personal,
    is_finished=lambda one: one.state != pb.REPORT_STATE_OPEN,
)  # fmt: skip
REGISTER = RecordType("fraud-report-register", TEXT_KEY, versioned_json(ReportRegister), is_finished=never)
REGISTER_KEY = "all"
REPORTER = RecordType("fraud-reporter", NUMBER_KEY, versioned_json(OwnReports), is_finished=never)  # by account


def reports_since(store: LedgerStore, since_ns: int) -> Iterator[FraudReport]:
    """Yield the reports that were made from this time on, newest first."""
    for number in range(REGISTER.read_or_empty(store, REGISTER_KEY).last, 0, -1):
        if (report := REPORT.read_or_empty(store, number)).time_ns < since_ns:
            return
        yield report


def report_disputing(store: LedgerStore, stored: StoredPayment) -> int:
    """Return the number of the open or upheld report that disputes this payment, or 0."""
    key, numbers = f"{id_of(stored):032x}", REPORTER.read_or_empty(store, int(stored.record["payer_account"])).numbers
    found = (one for one in REPORT.read_each(store, numbers) if key in one.payments)
    return next((one.number for one in found if one.state != pb.REPORT_STATE_REJECTED), 0)


CUSTOMER_AUTHOR = "customer"  # The author of a fraud label that comes from a customer's answer.
# A label is TOML, which products/fraud_review/rules/labels.py validates.
LABEL = RecordType("fraud_label", ID_KEY, TEXT, CUSTOMER_AUTHOR)


def is_labelled_fraud(store: LedgerStore, stored: StoredPayment) -> bool:
    """Return whether the payment is labelled as fraud. A challenged payment may be labelled under either of its IDs."""
    labels = (LABEL.read(store, number) for number in {id_of(stored), asked_id(stored.record)})
    return any(label and parse_toml(label.encode()).get("label") == "fraud" for label in labels)
