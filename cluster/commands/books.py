"""`kibubu statement`, `balance`, `trial-balance`, `receipt`: what the books say, on the screen or as a file."""

from __future__ import annotations

import asyncio
import sys
from datetime import date, datetime
from itertools import groupby
from pathlib import Path

import click
from google.protobuf.json_format import MessageToJson
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from rich.console import Console
from rich.table import Table

from cluster.calls import CallError, operator_caller
from cluster.clients import operator_client
from cluster.commands.days import DAY, day_of, moment_of
from cluster.layout import Layout, LayoutError, existing_layout
from cluster.money import currency_named, currency_of, money
from cluster.operations import books, statements
from cluster.operations.accounts import AccountNameError, find_account
from cluster.operations.statement_files import TooLongError
from cluster.operations.statements import Wanted
from cluster.vocabulary import AccountKind
from kibubu_client import KibubuError
from kibubu_process.country_clock import clock_of

_EXPECTED = (AccountNameError, CallError, LayoutError, TooLongError, OSError)
_console = Console(width=None if sys.stdout.isatty() else 120)
_FILE = click.Path(dir_okay=False, writable=True, path_type=Path)


@click.command()
@click.argument("account")
@click.option("--limit", type=click.IntRange(1, 1000), default=20, show_default=True, help="Lines, without a span.")
@click.option("--from", "from_day", type=DAY, help="First day, as 2026-11-24.")
@click.option("--to", "to_day", type=DAY, help="Last day.")
@click.option("--csv", "csv_file", type=_FILE, help="Write it there, for programs.")
@click.option("--pdf", "pdf_file", type=_FILE, help="Write it there, for people.")
@click.option("--for-customer", is_flag=True, help="For its owner: one line a payment, and nothing internal.")
def statement(
    account: str, limit: int, from_day: datetime | None, to_day: datetime | None, csv_file: Path | None,
    pdf_file: Path | None, *, for_customer: bool,
) -> None:  # fmt: skip
    """The transfers of ACCOUNT (a phone number, till:..., #number), newest first. Days are those of its country."""
    if from_day and to_day and to_day < from_day:
        raise click.ClickException("--to: is before --from")
    if csv_file and pdf_file:
        raise click.ClickException("--csv or --pdf, not both in one call")
    lines_max = None if from_day or to_day or csv_file or pdf_file else limit
    wanted = Wanted(account, day_of("--from", from_day), day_of("--to", to_day), lines_max, csv_file, pdf_file)
    make = statements.for_customer if for_customer else statements.for_operator
    try:
        with operator_caller(existing_layout()) as caller:
            lines = make(caller, wanted, _console)
    except _EXPECTED as error:
        raise click.ClickException(str(error)) from error
    if csv_file or pdf_file:
        click.echo(f"{lines:,} lines in {csv_file or pdf_file}")


@click.command()
@click.argument("account")
@click.option("--at", "moment", help="At the beginning of this moment, as 2026-11-24 or '2026-11-24 17:30'.")
def balance(account: str, moment: str | None) -> None:
    """What ACCOUNT has, and what of it is free; or what it had."""
    try:
        at = moment_of("--at", moment) if moment else None
        with operator_caller(existing_layout()) as caller:
            found = find_account(caller, account)
            at_ns = currency_of(found.ledger).clock.timestamp_ns(at) if at else 0
            had_minor = books.balance_at(caller, found.account_number, at_ns) if at else 0
    except _EXPECTED as error:
        raise click.ClickException(str(error)) from error
    currency = currency_of(found.ledger)
    who = f"{found.name} (#{found.account_number})"
    if at:
        click.echo(f"{who} at {moment}: {currency.letters} {currency.text(had_minor)}")
    else:
        free = currency.text(found.available_minor)
        click.echo(f"{who}: {currency.letters} {currency.text(found.balance_minor)}, available {free}")


@click.command("trial-balance")
@click.option("--day", type=DAY, help="At the end of this day, as 2026-11-24; without it, now.")
def trial_balance(day: datetime | None) -> None:
    """Debits and credits of every ledger by kind of account; they must be equal, and are shown to be."""
    chosen = day_of("--day", day)
    try:
        with operator_caller(existing_layout()) as caller:
            rows = books.trial_balance(caller, chosen)
    except _EXPECTED as error:
        raise click.ClickException(str(error)) from error
    if not rows:
        click.echo("nothing was posted yet")
    for ledger, of_ledger in groupby(rows, key=lambda row: row.ledger):
        if not _print_ledger(ledger, list(of_ledger), chosen):
            raise click.ClickException(f"ledger {ledger}: debits and credits differ")


def _print_ledger(ledger: int, rows: list[books.TrialRow], day: date | None) -> bool:
    """False = it does not balance."""
    when = f"end of {day:%d/%m/%Y}" if day else "now"
    currency = currency_of(ledger)
    table = Table(title=f"{currency.letters}, {when}", show_footer=True)
    columns = [[getattr(row, name) for row in rows] for name in _COLUMNS]
    totals = [sum(column) for column in columns]
    table.add_column("kind of account", footer="total")
    for title, total in zip(("debits", "credits", "balance", "day's debits", "day's credits"), totals, strict=True):
        table.add_column(title, justify="right", footer=currency.text(total))
    for row in rows:
        kind = AccountKind(row.kind).name.lower() if row.kind in AccountKind.__members__.values() else str(row.kind)
        table.add_row(kind, *(currency.text(getattr(row, name)) for name in _COLUMNS))
    _console.print(table)
    return bool(totals[0] == totals[1] and totals[3] == totals[4])


_COLUMNS = ("debits_minor", "credits_minor", "balance_minor", "span_debits_minor", "span_credits_minor")


@click.command()
@click.argument("code")
def receipt(code: str) -> None:
    """The payment that a receipt is of."""
    try:
        with operator_caller(existing_layout()) as caller:
            answer = caller.leader(
                lambda c: payments_pb2_grpc.PaymentsServiceStub(c).LookupPayment,
                payments_pb2.LookupPaymentRequest(receipt=code),
            )
    except _EXPECTED as error:
        raise click.ClickException(str(error)) from error
    if not answer.found:
        raise click.ClickException(f"no payment has the receipt {code}")
    payment, outcome = answer.payment, answer.outcome
    kind = payments_pb2.PaymentKind.Name(payment.kind).removeprefix("PAYMENT_KIND_").lower()
    payee = " ".join(part for part in (payment.payee, outcome.payee_name) if part)
    fee = currency_named(payment.currency).text(outcome.fee_minor)
    click.echo(
        f"{outcome.receipt} {kind} of {money(payment.currency, outcome.amount_minor)} from"
        f" {payment.payer_msisdn or payment.payer} to {payee}{f' for {payment.reference}' if payment.reference else ''}"
        f" on {clock_of(payment.currency).local(outcome.timestamp_ns):%d/%m/%Y %H:%M:%S}: {outcome.status_name},"
        f" fee {fee}, position {outcome.position}, id {payment.payment_id.hex()}"
    )


@click.command()
@click.option("--from", "position", type=click.IntRange(min=1), default=1, show_default=True, help="First position.")
@click.option("--follow", is_flag=True, help="Go on with what comes, until Ctrl-C.")
@click.option("--payments/--transfers", "payments", default=True, show_default=True)
def feed(position: int, *, follow: bool, payments: bool) -> None:
    """The change feed as JSON, a line for each event: what was committed, in order, once."""
    try:
        asyncio.run(_print_feed(existing_layout(), position, follow=follow, payments=payments))
    except (KibubuError, *_EXPECTED) as error:
        raise click.ClickException(str(error)) from error
    except KeyboardInterrupt:
        return


async def _print_feed(layout: Layout, position: int, *, follow: bool, payments: bool) -> None:
    async with operator_client(layout) as client:
        wanted = {"payments": payments, "transfers": not payments, "only_stored": not follow}
        async for event in client.feed(position, **wanted):
            click.echo(MessageToJson(event, indent=None, preserving_proto_field_name=True))
