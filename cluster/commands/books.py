"""Defines `kibubu statement`, `balance`, `trial-balance`, `receipt` and `audit`, which report from the ledger."""

from __future__ import annotations

from datetime import date, datetime, timedelta
from itertools import groupby
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.lazy import accounts, books, calls, host_plan, records
from cluster.commands.shared_options import (
    AS,
    DAY,
    IN_CURRENCY,
    caller_as,
    cluster_errors,
    day_of,
    moment_of,
    number_option,
    usual_caller,
)
from cluster.environment import existing_layout
from cluster.output import fields_of, name_in
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of, currency_of_ledger
from kibubu_client.taxes import fee_text
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import AccountKind

_COLUMNS = ("debits_minor", "credits_minor", "balance_minor", "span_debits_minor", "span_credits_minor")
_WRITABLE_FILE = click.Path(dir_okay=False, writable=True, path_type=Path)


@click.command()
@click.argument("account")
@number_option(
    "--limit", within=(1, 1000), default=20, help="The number of lines, when no dates or output file are given."
)
@click.option("--from", "from_day", type=DAY, help="The first day, such as 2026-11-24.")
@click.option("--to", "to_day", type=DAY, help="The last day.")
@click.option("--csv", "csv_file", type=_WRITABLE_FILE, help="Write the statement to this CSV file.")
@click.option("--pdf", "pdf_file", type=_WRITABLE_FILE, help="Write the statement to this PDF file.")
@click.option(
    "--for-customer",
    is_flag=True,
    help="Make the customer's statement: one line per payment, without internal details.",
)
def statement(
    account: str, limit: int, from_day: datetime | None, to_day: datetime | None, csv_file: Path | None,
    pdf_file: Path | None, *, for_customer: bool,
) -> None:  # fmt: skip
    """List an account's transfers, newest first.

    ACCOUNT is a phone number, till:... or #number. Dates are in the time zone of the account's country.
    """
    if from_day and to_day and to_day < from_day:
        raise click.ClickException("--to: is before --from")
    if csv_file and pdf_file:
        raise click.ClickException("--csv or --pdf, not both in one call")
    lines_max = None if from_day or to_day or csv_file or pdf_file else limit
    languages = _offered_languages() if for_customer and pdf_file else []
    days = day_of("--from", from_day), day_of("--to", to_day)
    wanted = records.StatementOptions(account, *days, lines_max, csv_file, pdf_file, languages)
    make = records.statement_for_customer if for_customer else records.operator_statement
    with usual_caller(books.TooLongError) as caller:
        lines = make(caller, wanted, output.console())
    if csv_file or pdf_file:
        output.result(f"{lines:,} lines in {csv_file or pdf_file}", line_count=lines, file=csv_file or pdf_file)


def _offered_languages() -> list[str]:
    from cluster.profile.reading import ProfileError

    with cluster_errors(ProfileError):
        profile = host_plan.profile_of_cluster(existing_layout())
    return profile.phone_settings["languages"] if profile else []


@click.command()
@click.argument("account")
@click.option(
    "--at", "moment", help="Show the balance just before this time, such as 2026-11-24 or '2026-11-24 17:30'."
)
def balance(account: str, moment: str | None) -> None:
    """Show an account's balance and available balance.

    With --at, show the balance at an earlier time.
    """
    at = moment_of("--at", moment) if moment else None
    with usual_caller() as caller:
        found = accounts.find_account(caller, account)
        at_ns = currency_of_ledger(found.ledger).clock.timestamp_ns(at) if at else 0
        had_minor = books.balance_at(caller, found.account_number, at_ns) if at else 0
    currency = currency_of_ledger(found.ledger)
    who = f"{found.name} (#{found.account_number})"
    output.result(**books.party_fields(found))
    if at:
        text = f"{who} at {moment}: {currency.letters} {currency.plain(had_minor)}"
        output.result(text, balance_minor=had_minor, time_ns=at_ns)
    else:
        free = currency.plain(found.available_minor)
        text = f"{who}: {currency.letters} {currency.plain(found.balance_minor)}, available {free}"
        output.result(text, balance_minor=found.balance_minor, available_minor=found.available_minor)


@click.command("trial-balance")
@click.option("--day", type=DAY, help="Show it at the end of this day, such as 2026-11-24. The default is now.")
def trial_balance(day: datetime | None) -> None:
    """Show the trial balance of every ledger.

    Debits and credits are summed by kind of account. Savings and debts also show the customers' balance, and that of
    the system account which offsets it. The command fails if their totals differ.
    """
    chosen = day_of("--day", day)
    with usual_caller() as caller:
        rows = books.trial_balance(caller, chosen)
        sides = {row: found for row in rows if (found := books.sides_minor(caller, row, chosen))}
    fields = [_row_fields(row) | ({"sides_minor": sides[row]} if row in sides else {}) for row in rows]
    output.result(day=chosen, rows=fields)
    if not rows:
        output.result("nothing was posted yet")
    for ledger, of_ledger in groupby(rows, key=lambda row: row.ledger):
        if not _print_ledger(ledger, list(of_ledger), sides, chosen):
            raise click.ClickException(f"{currency_of_ledger(ledger).letters}: debits and credits differ")


def _row_fields(row: books.TrialRow) -> dict[str, Any]:
    amounts = {name.replace("span", "day"): getattr(row, name) for name in _COLUMNS}
    return {"currency": currency_of_ledger(row.ledger).letters, "kind": name_in(AccountKind, row.kind), **amounts}


def _print_ledger(
    ledger: int, rows: list[books.TrialRow], sides: dict[books.TrialRow, dict[str, int]], day: date | None
) -> bool:
    """Print one ledger's trial balance, and return whether its debits equal its credits."""
    from rich.table import Table

    when = f"end of {day:%d/%m/%Y}" if day else "now"
    currency = currency_of_ledger(ledger)
    table = Table(title=f"{currency.letters}, {when}", show_footer=True)
    columns = [[getattr(row, name) for row in rows] for name in _COLUMNS]
    totals = [sum(column) for column in columns]
    table.add_column("kind of account", footer="total")
    for title, total in zip(("debits", "credits", "balance", "day's debits", "day's credits"), totals, strict=True):
        table.add_column(title, justify="right", footer=currency.plain(total))
    for row in rows:
        table.add_row(name_in(AccountKind, row.kind), *(currency.plain(getattr(row, name)) for name in _COLUMNS))
        for name, balance_minor in sides.get(row, {}).items():
            table.add_row(f"- {name}", "", "", currency.plain(balance_minor))
    output.result(table)
    return bool(totals[0] == totals[1] and totals[3] == totals[4])


@click.command()
@click.argument("code")
def receipt(code: str) -> None:
    """Look up a payment by its receipt."""
    from kibubu.payments.v1 import payments_pb2

    with usual_caller() as caller:
        answer = calls.ask_leader(caller, payments_pb2.LookupPaymentRequest(receipt=code))
        if not answer.found:
            raise click.ClickException(f"no payment has the receipt {code}")
        payer_name = books.payer_name(caller, answer.payment)
    payment, outcome = answer.payment, answer.outcome
    names = {number: name.removeprefix("PAYMENT_KIND_").lower() for name, number in payments_pb2.PaymentKind.items()}
    kind = names.get(payment.kind, f"kind_{payment.kind}")  # the nodes may have a product that this command predates
    kind = kind if payment.kind else "manual_debit"
    payee = " ".join(part for part in (payment.payee, outcome.payee_name) if part)
    fee = fee_text(outcome.fee_minor, outcome.taxes, currency_of(payment.currency))
    output.result(
        f"{outcome.receipt} {kind} of {money(payment.currency, outcome.amount_minor)} from"
        f" {payment.payer_msisdn or payment.payer} to {payee}{f' for {payment.reference}' if payment.reference else ''}"
        f" on {clock_of(payment.currency).local(outcome.timestamp_ns):%d/%m/%Y %H:%M:%S}: {outcome.status_name},"
        f"{f' payer {payer_name},' if payer_name else ''}"
        f" fee {fee}, position {outcome.position}, id {payment.payment_id.hex()}"
    )

    output.result(
        id=payment.payment_id, kind=kind, payer=payment.payer_msisdn or payment.payer, payer_name=payer_name,
        payee=payment.payee, reference=payment.reference, end=fields_of(answer)["end"],
        currency=payment.currency, **fields_of(outcome),
    )  # fmt: skip


@click.command(short_help="List the changes that staff have made.")
@click.option(
    "--person", "of_person", default="", help="Show only changes by this person (the name in the certificate)."
)
@click.option(
    "--method", default="", help="Show only calls of this gRPC method, such as CreateTransfers or UpdateAccounts."
)
@click.option("--from", "from_day", type=DAY, help="The first day, such as 2026-11-24, in the country of --currency.")
@click.option("--to", "to_day", type=DAY, help="The last day.")
@number_option("--limit", within=(1, None), default=50, help="The number of records per page.")
@click.option("--page", "page_token", default="", metavar="TOKEN", help="Continue where the previous page ended.")
@IN_CURRENCY
@AS
def audit(
    of_person: str, method: str, from_day: datetime | None, to_day: datetime | None, limit: int, page_token: str,
    currency: str, person: str,
) -> None:  # fmt: skip
    """List the changes that staff have made, newest first, with person, method and reason."""
    from kibubu.audit.v1 import audit_pb2

    first, last = day_of("--from", from_day), day_of("--to", to_day)
    if first and last and last < first:
        raise click.ClickException("--to: is before --from")
    with caller_as(person) as caller:
        clock = clock_of(currency)
        request = audit_pb2.ListAuditRecordsRequest(
            person=of_person,
            method=method,
            from_time_ns=clock.timestamp_ns(from_day) if from_day else 0,
            to_time_ns=clock.timestamp_ns(to_day + timedelta(days=1)) if to_day else 0,
            page_token=page_token,
        )
        output.result(records.audit_records(caller, request, limit, clock))
