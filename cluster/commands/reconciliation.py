"""Defines the commands of `kibubu rails` that reconcile with partners' statements."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from cluster.commands.table_options import table_format_options
from kibubu_shared.admin.layout import OPERATOR

_DAY = click.DateTime(["%Y-%m-%d"])


@click.command()
@click.argument("partner")
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--from", "first", type=_DAY, help="The statement's first day. The default is that of its oldest line.")
@click.option("--to", "last", type=_DAY, help="The statement's last day. The default is that of its newest line.")
@click.option("--column", "columns", multiple=True, metavar="NAME=TITLE", help="Name a column, as in amount=Gross.")
@click.option("--date-order", type=click.Choice(["day", "month", "year"]), help="Which comes first in 03/04/27.")
@click.option("--time-zone", default="", help="The zone of the times, such as UTC. The default is the country's.")
@click.option(
    "--negative-means",
    type=click.Choice(["return", "out"]),
    help="Whether a minus sign marks a return or an outgoing payment.",
)
@click.option("--accept-unusual", is_flag=True, help="Record the result even if more than 1,000 payments differ.")
@table_format_options
@IN_CURRENCY
@AS
def reconcile(
    partner: str, file: Path, currency: str, person: str, *, first: datetime | None, last: datetime | None,
    columns: tuple[str, ...], accept_unusual: bool, **choices: Any,
) -> None:  # fmt: skip
    """Compare a partner's statement with the books.

    FILE is a CSV or Excel file with all the payments of its days, and replaces any earlier statement of those days.
    No money moves."""
    from cluster.operations import reconciliation as operations
    from kibubu_shared.admin.reconciliation import matching, statement
    from kibubu_shared.tables.problems import TableError

    choices = {name: value for name, value in choices.items() if value}
    with caller_as(person, TableError) as caller:
        lines, source = operations.read(file, currency, statement.Choices(statement.named_columns(columns), **choices))
        days = first.date() if first else None, last.date() if last else None
        result = matching.reconcile(caller, partner, currency, lines, source, *days, accept_unusual=accept_unusual)
        output.wide_result(operations.reconciled(result, currency), pipe_width=200)


@click.command()
@click.option("--partner", default="", help="List only this partner's differences.")
@IN_CURRENCY
def differences(partner: str, currency: str) -> None:
    """List the open differences with partners' statements."""
    from cluster.operations import reconciliation as operations
    from kibubu_shared.admin.reconciliation import matching

    with caller_as(OPERATOR) as caller:
        found = matching.differences(caller, currency, partner)
        output.wide_result(output.Report(operations.table(found, currency), differences=found), pipe_width=200)


@click.command()
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@click.option(
    "--by", required=True, type=click.Choice(["customer", "operator", "nobody"]), help="Who pays or gets the money."
)
@click.option("--account", default="", help="The customer's phone number, or a name such as till:123456.")
@click.option("--evidence", required=True, help="What the decision is based on, such as the partner's statement.")
@AS
def settle(ids: tuple[str, ...], by: str, account: str, evidence: str, person: str) -> None:
    """Propose to settle up to 100 differences.

    Each ID comes from `rails differences`. `operator` uses the fee revenue, and `nobody` moves no money. Nothing
    changes until another person approves the proposal."""
    from kibubu.rails.v1 import reconciliation_pb2 as pb

    from cluster.operations import reconciliation as operations
    from cluster.operations.accounts import find_account

    with caller_as(person) as caller:
        number = find_account(caller, account).account_number if account else 0
        who = pb.SettledBy.Value(f"SETTLED_BY_{by.upper()}")
        each = [pb.Settlement(difference_id=one, by=who, account_number=number) for one in ids]
        proposal_id = operations.propose(caller, each, evidence)
        output.result(operations.approval_hint(proposal_id), proposal_id=proposal_id)


@click.command()
@click.option(
    "--statement", "statements", multiple=True, metavar="PARTNER=FILE",
    help="A partner's statement of the lost days. FILE is `none` if the partner has no payments on them.",
)  # fmt: skip
@click.option("--write-off", is_flag=True, help="Charge the fee revenue for lost payments whose payer is unknown.")
@click.option("--leave-open", is_flag=True, help="Resume the jobs, and leave the differences for later.")
@click.option("--yes", is_flag=True, help="Do not ask for files or for confirmation.")
@AS
def recover(statements: tuple[str, ...], person: str, **options: bool) -> None:
    """Resume work after a restore, once the books agree.

    It compares the lost period with each partner's statement, proposes to book the differences, and resumes the jobs.
    It stops where a file or an approval is missing. Run it again to continue."""
    from cluster.operations import recovery

    files = {name: file for name, _, file in (one.partition("=") for one in statements)}
    with caller_as(person) as caller:
        output.result(recovery.recover(caller, files, **options))


COMMANDS = reconcile, differences, settle, recover
