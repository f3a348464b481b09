"""Defines `kibubu account import` and `kibubu fraud import-labels`, which import tables and are safe to repeat."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.shared_options import (
    AS,
    IN_CURRENCY,
    TABLE_ERRORS,
    TABLE_FILE,
    caller_as,
    check_lines,
    report_invalid_lines,
    table_format_options,
)
from cluster.confirmation import YES, confirm_at_terminal
from kibubu_shared.admin.vocabulary import TIER_MAX

if TYPE_CHECKING:
    from kibubu_shared.tables.table import ReadOptions


@click.command("import", short_help="Open an account for each row of a table.")
@TABLE_FILE
@click.option("--tier", type=click.IntRange(0, TIER_MAX), help="The KYC tier for lines without one; 0 has no limits.")
@IN_CURRENCY
@TABLE_ERRORS
@table_format_options
@AS
@YES
def import_accounts(
    file: Path, tier: int | None, currency: str, errors: Path | None, saved: ReadOptions, person: str, *, yes: bool
) -> None:
    """Open an account for each line of FILE, a table with the columns phone, name, tier and currency."""
    from cluster.operations import imports
    from cluster.operations.imports import read_customers
    from kibubu_shared.tables.problems import TableError

    with caller_as(person, TableError) as caller:
        table, customers = read_customers(file, currency, tier, saved)
        new, there = imports.without_account(caller, table, customers)
        check_lines(table, file, errors)
        if new:
            confirm_at_terminal(f"This opens {len(new):,} accounts, the first for {new[0][1].name}.", yes=yes)
        opened = imports.open_accounts(caller, table, new)
        output.result(f"{opened:,} accounts opened, {there:,} already existed", opened=opened, existing=there)
        report_invalid_lines(table, errors, {})


@click.command("import-labels", short_help="Import labels from a table.")
@TABLE_FILE
@TABLE_ERRORS
@table_format_options
@AS
def import_labels(file: Path, errors: Path | None, saved: ReadOptions, person: str) -> None:
    """Label the payments in FILE, a table with the columns payment (id or receipt), label, source and comment."""
    from cluster.operations import imports
    from cluster.operations.imports import read_labels
    from kibubu_shared.tables.problems import TableError

    with caller_as(person, TableError) as caller:
        table, labels = read_labels(file, saved)
        by_payment = imports.labels_by_payment(caller, table, labels)
        check_lines(table, file, errors)
        report_invalid_lines(table, errors, {})
        output.result(labels=[])
        for payment_id, report in zip(by_payment, imports.put_labels(caller, by_payment, person), strict=True):
            output.item("labels", str(report.text), {"payment_id": payment_id, **report.fields})
