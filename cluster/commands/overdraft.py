"""Defines `kibubu overdraft`, which sets customers' limits and reports their debts."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from cluster.commands.table_options import ERRORS, FILE, check_lines, report_invalid_lines, table_format_options
from cluster.confirmation import YES, confirm
from kibubu_admin.layout import OPERATOR
from kibubu_admin.money import money
from kibubu_client.country_clock import clock_of

if TYPE_CHECKING:
    from kibubu_tables.table import ReadOptions


@click.group(short_help="Set overdraft limits and report debts.")
def overdraft() -> None:
    """Set overdraft limits and report debts. The document `overdraft` names the lender and the fees."""


@overdraft.command()
@FILE
@click.option(
    "--key", "key_id", default="", help="The ID of the lender's API key. Set KIBUBU_API_SECRET to its secret."
)
@ERRORS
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

    from kibubu_admin import overdrafts
    from kibubu_admin.calls import ask_leader
    from kibubu_tables.problems import TableError

    credential = Credential(key_id=key_id, secret=os.environ.get("KIBUBU_API_SECRET", "")) if key_id else None
    with caller_as(person, TableError) as caller:
        ask = partial(ask_leader, caller)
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
    from kibubu_admin import overdrafts
    from kibubu_admin.calls import ask_leader

    with caller_as(OPERATOR) as caller:
        found = overdrafts.report(partial(ask_leader, caller), currency, only_debts=True)
    debts, lines = [], []
    for one in found.overdrafts:
        if one.is_overdue or not overdue:
            due = str(clock_of(currency).date_of(one.due_time_ns - 1))
            debts.append({"msisdn": one.msisdn, "owed_minor": one.owed_minor, "due": due, "is_overdue": one.is_overdue})
            lines.append(
                f"{one.msisdn:<15} {money(currency, one.owed_minor):>18}  due {due}{'  overdue' * one.is_overdue}"
            )
    lines.append(
        f"outstanding {money(currency, found.owed_minor)}, of which overdue {money(currency, found.overdue_minor)}"
    )
    output.result(
        "\n".join(lines), currency=currency, debts=debts, owed_minor=found.owed_minor, overdue_minor=found.overdue_minor
    )
