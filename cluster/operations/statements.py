"""Implements `kibubu statement`: the operator's form lists every transfer, and the customer's one line per payment."""

from __future__ import annotations

import gettext
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass
from datetime import date
from itertools import islice
from pathlib import Path

from kibubu.ledger.v1.ledger_pb2 import Account
from kibubu.payments.v1.payments_pb2 import GetLanguageRequest, PaymentKind
from kibubu.payments.v1.payments_pb2_grpc import PaymentsServiceStub
from rich.console import Console
from rich.table import Table
from rich.text import Text

from cluster import output
from cluster.json_fields import enum_name, fields_of
from cluster.operations.accounts import find_account
from kibubu_client.country_clock import Clock
from kibubu_client.currencies import Currency, currency_of_ledger
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.reports import books
from kibubu_shared.admin.reports.customer_statement import spreadsheet, terminal, wording
from kibubu_shared.admin.reports.customer_statement.reading import CustomerStatement
from kibubu_shared.admin.reports.display_names import party_fields, party_text
from kibubu_shared.admin.reports.statement_files import PDF_LINES_MAX, write_csv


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


def for_operator(caller: Caller, wanted: StatementOptions, console: Console) -> int:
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
        period = wording.period_text(wanted.first_day, wanted.last_day) if from_ns or to_ns else "all transfers"
        write_pdf(wanted.pdf_file, Heading(found.name, wanted.account, currency, period, *ends), printed)
        return len(printed)
    if output.is_json():
        legs = [asdict(line) for line in lines]
        output.result(lines=legs)
        return len(legs)
    table = _table_of_legs(party_text(found), lines, currency)
    console.print(table)
    return table.row_count


def for_customer(caller: Caller, wanted: StatementOptions, console: Console) -> int:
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
    period = wording.period_text(wanted.first_day, wanted.last_day, end, translate)
    if wanted.csv_file:
        spreadsheet.write_csv(wanted.csv_file, statement)
    elif wanted.pdf_file:
        from kibubu_shared.admin.reports.customer_statement.pdf import write_pdf

        write_pdf(wanted.pdf_file, statement, period, translate)
    elif output.is_json():
        kinds = PaymentKind.DESCRIPTOR
        output.result(
            lines=[fields_of(one, "reservation") | {"kind": enum_name(kinds, one.kind)} for one in statement.lines]
        )
    else:
        terminal.print_statement(console, statement, "the latest payments" if wanted.lines_max else period)
    totals = asdict(statement.totals) | {"opening_minor": statement.totals.opening_minor}
    output.result(name=found.name, currency=statement.currency.letters, totals=totals)
    return statement.totals.lines


def _translator(caller: Caller, account: Account, offered: Sequence[str]) -> wording.Translate:
    """Return the catalogue of the customer's language, or else of the operator's first one, or else English."""
    from ussd_edge.catalogues import FOLDER, STATEMENT_DOMAIN

    language = ""
    if phone := next((one.value for one in account.handles if one.key == "msisdn"), ""):
        request = GetLanguageRequest(msisdn=phone, currency=currency_of_ledger(account.ledger).letters)
        language = caller.leader(lambda channel: PaymentsServiceStub(channel).GetLanguage, request).language
    if offered and language not in offered:
        language = offered[0]
    return gettext.translation(STATEMENT_DOMAIN, FOLDER, [language], fallback=True).gettext


def _table_of_legs(title: str, lines: Iterable[books.BookLine], currency: Currency) -> Table:
    table = Table(title=Text(title, style="table.title"))
    for column in ("time", "receipt", "kind", "in or out", "other", "balance", "note"):
        table.add_column(
            column,
            justify="right" if column in ("in or out", "balance") else "left",
            overflow="fold",
            no_wrap=column == "receipt",  # Users copy receipts.
        )
    for line in lines:
        table.add_row(
            f"{line.time:%d/%m %H:%M:%S}", line.receipt, line.kind,
            currency.plain(line.amount_minor), Text(line.other_party),
            currency.plain(line.balance_minor), Text(line.note),
        )  # fmt: skip
    return table
