"""Defines `kibubu overdraft`, which manages overdrafts and reports debts, and `savings`, which sets savings up."""

from __future__ import annotations

import os
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.imports import TABLE_ERRORS, TABLE_FILE, check_lines, report_invalid_lines, table_format_options
from cluster.commands.lazy import (
    accounts,
    calls,
    initial_data,
    overdraft_pb2,
    overdrafts,
    payments,
    products,
    proposals,
)
from cluster.commands.shared_options import AS, DAY, IN_CURRENCY, caller_as, combined, day_of, pin_option
from cluster.confirmation import YES, confirm
from cluster.output import fields_of
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import money
from kibubu_shared.tables.problems import TableError

if TYPE_CHECKING:
    from kibubu_shared.tables.table import ReadOptions

_PIN = pin_option("The customer's PIN. The command prompts for it unless KIBUBU_PIN is set.")


_CUSTOMER = combined(click.argument("phone"), _PIN, IN_CURRENCY)


@click.group(short_help="Manage overdrafts and report debts.")
def overdraft() -> None:
    """Manage overdrafts and report debts. The document `overdraft` names the lender and the fees."""


@overdraft.command()
@TABLE_FILE
@click.option(
    "--key", "key_id", default="", help="The ID of the lender's API key. Set KIBUBU_API_SECRET to its secret."
)
@TABLE_ERRORS
@table_format_options
@IN_CURRENCY
@AS
@YES
def limits(
    file: Path, key_id: str, errors: Path | None, saved: ReadOptions, currency: str, person: str, *, yes: bool
) -> None:
    """Set limits from a table with the columns phone and limit.

    Customers who are not listed keep their limits. While maker-checker is on, the lender's API key is needed."""
    from kibubu.business.v1.common_pb2 import Credential

    credential = Credential(key_id=key_id, secret=os.environ.get("KIBUBU_API_SECRET", "")) if key_id else None
    with caller_as(person, TableError) as caller:
        ask = partial(calls.ask_leader, caller)
        table, rows = overdrafts.check_limits(ask, file, saved, currency, credential)
        check_lines(table, file, errors)
        total = money(currency, sum(limit.limit_minor for _, limit in rows))
        confirm(f"This lets {len(rows):,} customers borrow up to {total} in total from the lender.", yes=yes)
        changed = overdrafts.set_limits(ask, table, rows, currency, credential)
        output.result(f"{changed:,} of {len(rows):,} limits changed", changed=changed, limits=len(rows))
        report_invalid_lines(table, errors, {})


@overdraft.command()
@click.option("--overdue", is_flag=True, help="List only overdue debts. The totals still cover all debts.")
@IN_CURRENCY
def report(currency: str, *, overdue: bool) -> None:
    """List the outstanding debts, overdue ones first."""
    with caller_as(OPERATOR) as caller:
        found = overdrafts.report(partial(calls.ask_leader, caller), currency, only_debts=True)
    debts, lines = [], []
    for one in found.overdrafts:
        if one.is_overdue or not overdue:
            due = str(clock_of(currency).date_of(one.due_time_ns - 1))
            debt = {"msisdn": one.msisdn, "owed_minor": one.owed_minor, "due": due, "is_overdue": one.is_overdue}
            debts.append(debt | {"customer_id": one.account_number, "days_overdue": one.days_overdue})
            owed, late = money(currency, one.owed_minor), "  overdue" * one.is_overdue
            lines.append(f"#{one.account_number:<9} {one.msisdn:<15} {owed:>18}  due {due}{late}")
    lines.append(
        f"outstanding {money(currency, found.owed_minor)}, of which overdue {money(currency, found.overdue_minor)}"
    )
    output.result(
        "\n".join(lines), currency=currency, debts=debts, owed_minor=found.owed_minor, overdue_minor=found.overdue_minor
    )


@overdraft.command("loan-book")
@click.option("--from", "first", type=DAY, required=True, help="The first day.")
@click.option("--to", "last", type=DAY, required=True, help="The last day.")
@IN_CURRENCY
def loan_book(first: datetime, last: datetime, currency: str) -> None:
    """Show how the debts changed in a period, and the arrears by age.

    The JSON output also has a line for each customer."""
    first_day, last_day = day_of("--from", first), day_of("--to", last)
    if not (first_day and last_day and first_day <= last_day):
        raise click.UsageError("--to: must not be before --from")
    with caller_as(OPERATOR) as caller:
        book = overdrafts.loan_book(partial(calls.ask_leader, caller), currency, first_day, last_day)
    shown = book.totals_minor | {f"{one.days} days overdue": one.owed_minor for one in book.arrears}
    output.result(
        "\n".join(f"{name.replace('_', ' '):<20} {money(currency, minor):>20}" for name, minor in shown.items()),
        currency=currency, totals_minor=book.totals_minor, arrears=[one._asdict() for one in book.arrears],
        lines=[*map(fields_of, book.lines)],
    )  # fmt: skip


@overdraft.command("write-off")
@click.argument("account")
@click.option(
    "--cause", type=click.Choice(["unrecoverable", "death", "fraud"]), required=True, help="The reason for it."
)
@AS
def write_off(account: str, cause: str, person: str) -> None:
    """Propose to write off a customer's debt.

    ACCOUNT is a phone number, or # and the customer ID. When another person approves, the debt and the limit become
    zero."""
    with caller_as(person) as caller:
        request = overdraft_pb2.ProposeWriteOffRequest(request_id=new_id())
        request.cause = overdraft_pb2.Cause.Value(f"CAUSE_{cause.upper()}")
        request.account_number = accounts.find_account(caller, account).account_number
        output.result(proposals.pending_report("The write-off", calls.ask_leader(caller, request).proposal_id))


@overdraft.command()
@_CUSTOMER
def show(phone: str, pin: str, currency: str) -> None:
    """Show a customer's limit and debt."""
    _manage(phone, pin, currency, "ACTION_UNSPECIFIED")


@overdraft.command("opt-in")
@_CUSTOMER
@YES
def opt_in(phone: str, pin: str, currency: str, *, yes: bool) -> None:
    """Start a customer's overdraft. `kibubu pay --borrow` then uses it."""
    with caller_as(OPERATOR) as caller:
        terms = calls.ask_leader(caller, overdraft_pb2.GetOverdraftTermsRequest(currency=currency))
    if not terms.due_days:
        raise click.ClickException(f"no overdraft is offered in {currency}")
    price = f"A debt is due after {terms.due_days} days, and its fees are at most {terms.cost_max_bps / 100:g}%."
    confirm(f"{terms.lender_name} gets the customer's name and number. {price}", yes=yes)
    _manage(phone, pin, currency, "ACTION_OPT_IN")


@overdraft.command("opt-out")
@_CUSTOMER
def opt_out(phone: str, pin: str, currency: str) -> None:
    """Stop a customer's borrowing. An open debt is still collected."""
    _manage(phone, pin, currency, "ACTION_OPT_OUT")


def _manage(phone: str, pin: str, currency: str, action: str) -> None:
    request = overdraft_pb2.ManageOverdraftRequest(
        request_id=new_id(), msisdn=phone, currency=currency, pin=pin, action=overdraft_pb2.Action.Value(action)
    )
    with caller_as(OPERATOR) as caller:
        response = calls.ask_leader(caller, request)
        if response.status_name == "tariff_missing":
            raise click.ClickException("there is no overdraft for this account")
        if response.status:
            raise payments.RefusedError(response.status_name)
    own = response.overdraft
    limit, available, owed = (money(currency, one) for one in (own.limit_minor, own.available_minor, own.owed_minor))
    line = f"opted {'in' if own.has_opted_in else 'out'}; limit {limit}, available {available}; owes {owed}"
    if own.owed_minor:
        due = clock_of(currency).date_of(own.due_time_ns - 1)
        line += f" to {own.lender_name}, due {due}{', overdue' * own.is_overdue}"
    output.result(line, **fields_of(own))


@click.group()
def savings() -> None:
    """Set up savings."""


@savings.command("open-accounts")
@IN_CURRENCY
def open_savings_accounts(currency: str) -> None:
    """Open the accounts for the partner bank and withholding tax. This is safe to repeat.

    If overdrafts need a second approver, the command prints the proposal that another operator must approve.
    """
    with caller_as(OPERATOR, initial_data.SeedError) as caller:
        numbers, proposal_id = products.open_savings_accounts(caller, currency)
    output.result("\n".join(f"system:{handle} is account #{one}" for handle, one in numbers.items()), accounts=numbers)
    if proposal_id:
        output.result(proposals.pending_report("The overdraft of the bank's account", proposal_id))
