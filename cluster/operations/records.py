"""Prints the ledger's records: the operator's statement, the customer's statement and the audit log."""

from __future__ import annotations

import gettext
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import date
from itertools import islice
from pathlib import Path

from kibubu.audit.v1 import audit_pb2, audit_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2 import Account
from kibubu.payments.v1.payments_pb2 import GetLanguageRequest, PaymentKind
from rich import box
from rich.console import Console, JustifyMethod
from rich.table import Table
from rich.text import Text

from cluster import output
from cluster.operations.accounts import find_account
from cluster.output import Report, enum_name, escaped, fields_of
from kibubu_client.country_clock import Clock
from kibubu_client.currencies import Currency, currency_of_ledger
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.money import money
from kibubu_shared.admin.reports import books, customer_statement
from kibubu_shared.admin.reports.books import PDF_LINES_MAX, party_fields, party_text, write_csv
from kibubu_shared.admin.reports.customer_statement import CustomerStatement

_TEXT_CELLS_MIN = 10  # Wide enough for a date, a receipt or a phone number.


def print_statement(console: Console, statement: CustomerStatement, period: str) -> None:
    titles, rows = customer_statement.table(list(statement.lines), statement.currency)
    console.print(Text("\n".join(customer_statement.heading(statement, period))))
    shown = _table_of_payments(titles, rows, console.width) if rows else customer_statement.NO_PAYMENTS
    console.print(shown, crop=False)
    sums = Table.grid(padding=(0, 2))
    sums.add_column()
    sums.add_column(justify="right")
    for title, amount in customer_statement.summary(statement).items():
        sums.add_row(title, amount)
    console.print(sums)
    if note := customer_statement.tax_note(statement):
        console.print(Text(note))


def _table_of_payments(titles: list[str], rows: list[list[str]], terminal_width: int) -> Table:
    """Build the table. It grows wider than the terminal rather than truncate an amount."""
    table = Table(box=box.SIMPLE_HEAD, show_edge=False, padding=0)
    width_min = len(titles) - 1
    for number, title in enumerate(titles):
        is_text = title in customer_statement.TEXT_TITLES
        table.add_column(title, justify="left" if is_text else "right", overflow="fold", no_wrap=not is_text)
        width_min += _TEXT_CELLS_MIN if is_text else max(len(row[number]) for row in (titles, *rows))
    table.width = max(width_min, terminal_width)
    for row in rows:
        table.add_row(*(Text(cell.replace("\n", ", ")) for cell in row))
    return table


@dataclass(frozen=True, slots=True)
class StatementOptions:
    account: str
    first_day: date | None
    last_day: date | None
    lines_max: int | None
    csv_file: Path | None
    pdf_file: Path | None
    languages: Sequence[str] = ()  # those that the operator offers, if they are known

    def span_ns(self, clock: Clock) -> tuple[int, int]:
        """Return the start and end of the period in nanoseconds; 0 means unbounded."""
        return (
            clock.start_ns(self.first_day) if self.first_day else 0,
            clock.end_ns(self.last_day) if self.last_day else 0,
        )


def operator_statement(caller: Caller, wanted: StatementOptions, console: Console) -> int:
    """Print or write a statement of every transfer, and return the number of lines."""
    found = find_account(caller, wanted.account)
    number, currency = found.account_number, currency_of_ledger(found.ledger)
    from_ns, to_ns = wanted.span_ns(currency.clock)
    lines = books.statement(caller, number, currency.clock, from_ns, to_ns, wanted.lines_max)
    lines = progress.counted("lines read", lines)
    output.result(**party_fields(found))
    if wanted.csv_file:
        return write_csv(wanted.csv_file, lines, currency)
    if wanted.pdf_file:
        from kibubu_shared.admin.reports.statement_pdf import Heading, write_pdf

        printed = list(islice(lines, PDF_LINES_MAX + 1))
        ends = books.ends_of(caller, number, printed, from_ns)
        days = wanted.first_day, wanted.last_day
        period = customer_statement.period_text(*days) if from_ns or to_ns else "all transfers"
        write_pdf(wanted.pdf_file, Heading(found.name, wanted.account, currency, period, *ends), printed)
        return len(printed)
    if output.is_json():
        legs = [asdict(line) for line in lines]
        output.result(lines=legs)
        return len(legs)
    table = _table_of_legs(party_text(found), lines, currency)
    console.print(table)
    return table.row_count


def statement_for_customer(caller: Caller, wanted: StatementOptions, console: Console) -> int:
    """Print or write the customer's statement, and return the number of lines."""
    found = find_account(caller, wanted.account)
    clock, now_ns = currency_of_ledger(found.ledger).clock, time.time_ns()
    from_ns, to_ns = wanted.span_ns(clock)
    statement = CustomerStatement(caller, found, from_ns, to_ns, wanted.lines_max)
    statement.lines = progress.counted("lines read", statement.lines)
    # A printed statement is read later, and must not seem to cover a day that was not over.
    is_running = from_ns <= now_ns and not 0 < to_ns <= now_ns
    end = f"{clock.local(now_ns):%d/%m/%Y %H:%M}" if is_running else ""
    translate = _translator(caller, found, wanted.languages) if wanted.pdf_file else str
    period = customer_statement.period_text(wanted.first_day, wanted.last_day, end, translate)
    if wanted.csv_file:
        customer_statement.write_csv(wanted.csv_file, statement)
    elif wanted.pdf_file:
        from kibubu_shared.admin.reports.statement_pdf import write_customer_pdf

        write_customer_pdf(wanted.pdf_file, statement, period, translate)
    elif output.is_json():
        output.result(lines=line_fields(statement.lines))
    else:
        print_statement(console, statement, "the latest payments" if wanted.lines_max else period)
    totals = asdict(statement.totals) | {"opening_minor": statement.totals.opening_minor}
    output.result(name=found.name, currency=statement.currency.letters, totals=totals)
    return statement.totals.lines


def line_fields(lines: Iterable[ledger_pb2.StatementLine]) -> list[dict[str, object]]:
    return [fields_of(one, "reservation") | {"kind": enum_name(PaymentKind.DESCRIPTOR, one.kind)} for one in lines]


def _translator(caller: Caller, account: Account, offered: Sequence[str]) -> customer_statement.Translate:
    """Return the catalogue of the customer's language, or else of the operator's first one, or else English."""
    from ussd_edge.catalogues import FOLDER, STATEMENT_DOMAIN

    language = ""
    if phone := next((one.value for one in account.handles if one.key == "msisdn"), ""):
        request = GetLanguageRequest(msisdn=phone, currency=currency_of_ledger(account.ledger).letters)
        language = ask_leader(caller, request).language
    if offered and language not in offered:
        language = offered[0]
    return gettext.translation(STATEMENT_DOMAIN, FOLDER, [language], fallback=True).gettext


def _table_of_legs(title: str, lines: Iterable[books.BookLine], currency: Currency) -> Table:
    table = Table(title=Text(title, style="table.title"))
    for column in ("time", "receipt", "kind", "in or out", "other", "balance", "note"):
        justify: JustifyMethod = "right" if column in ("in or out", "balance") else "left"
        table.add_column(column, justify=justify, overflow="fold", no_wrap=column == "receipt")  # Users copy receipts.
    for line in lines:
        table.add_row(
            f"{line.time:%d/%m %H:%M:%S}", line.receipt, line.kind,
            currency.plain(line.amount_minor), Text(line.other_party),
            currency.plain(line.balance_minor), Text(line.note),
        )  # fmt: skip
    return table


_RECORDS_IN_CALL_MAX = _ACCOUNTS_IN_CALL_MAX = 1_000
_Accounts = Mapping[int, ledger_pb2.Account]


def audit_records(caller: Caller, request: audit_pb2.ListAuditRecordsRequest, limit: int, clock: Clock) -> Report:
    """Return one page of audit records. It exceeds `limit` only to keep the records of its last log entry together."""
    records: list[audit_pb2.AuditRecord] = []
    while len(records) < limit:
        request.page_size = min(limit - len(records), _RECORDS_IN_CALL_MAX)
        page = caller.report(lambda c: audit_pb2_grpc.AuditServiceStub(c).ListAuditRecords, request)
        records += page.records
        request.page_token = page.next_page_token
        if not request.page_token:
            break
    accounts = _accounts_in(caller, records)
    lines = [line for record in records for line in _audit_lines(record, accounts, clock)] or ["No records match."]
    if request.page_token:
        lines.append(f"For older records, repeat the command with --page {request.page_token}.")
    return Report("\n".join(map(escaped, lines)), records=records, next_page_token=request.page_token or None)


def _accounts_in(caller: Caller, records: list[audit_pb2.AuditRecord]) -> _Accounts:
    changes = [change for record in records for change in record.changes]
    numbers = sorted({number for one in changes for number in (one.account_number, one.credit_account_number)})
    accounts: dict[int, ledger_pb2.Account] = {}
    for first in range(0, len(numbers), _ACCOUNTS_IN_CALL_MAX):
        accounts |= books.accounts_numbered(caller, numbers[first : first + _ACCOUNTS_IN_CALL_MAX])
    return accounts


def _audit_lines(record: audit_pb2.AuditRecord, accounts: _Accounts, clock: Clock) -> Iterator[str]:
    yield (
        f"{clock.local(record.timestamp_ns):%Y-%m-%d %H:%M:%S}  {record.role}/{record.person}  {record.method}  "
        f"position {record.position}  {f'reason: {record.reason}' if record.reason else 'no reason given'}"
    )
    for change in record.changes:
        yield f"    {_described(change, accounts)}: {change.status_name}"
    if more := record.change_count - len(record.changes):
        yield f"    and {more:,} more"


def _described(change: audit_pb2.Change, accounts: _Accounts) -> str:
    account = books.party_text(accounts[change.account_number]) if change.account_number else ""
    if change.credit_account_number:
        amount = (
            money(change.currency, change.amount_minor) if change.currency else f"{change.amount_minor} minor units"
        )
        payee = books.party_text(accounts[change.credit_account_number])
        return f"{change.action} of {amount} from {account} to {payee}"
    return f"{change.action} {change.document or account}".strip()
