"""Defines `kibubu account import` and `fraud import-labels`, and the options of every command that reads a table."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.lazy import imports
from cluster.commands.shared_options import AS, EXISTING_FILE, FILE, IN_CURRENCY, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.vocabulary import TIER_MAX
from kibubu_shared.tables.problems import TableError, quoted

if TYPE_CHECKING:
    from kibubu_shared.tables.header import Column
    from kibubu_shared.tables.table import Line, ReadOptions, Table


TABLE_FILE = click.argument("file", type=EXISTING_FILE)
TABLE_ERRORS = click.option(
    "--errors", type=FILE,
    help="Continue with the valid lines, and write the invalid ones to this CSV to correct and submit "
    "separately.",
)  # fmt: skip
_MARKS = {"point": ".", "comma": ","}


def table_format_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add --sheet, --decimal-mark and --encoding to a command, which receives them together as `saved`."""

    @click.option("--sheet", default="", help="The sheet to read, if several sheets have the required columns.")
    @click.option(
        "--decimal-mark", type=click.Choice(list(_MARKS)), help="The decimal mark, if the file leaves it ambiguous."
    )
    @click.option("--encoding", default="", help="The file's encoding, if it is neither Unicode nor Windows-1252.")
    @functools.wraps(command)
    def with_saved(*, sheet: str, decimal_mark: str | None, encoding: str, **others: Any) -> None:
        from kibubu_shared.tables.table import ReadOptions

        command(saved=ReadOptions(encoding, _MARKS.get(decimal_mark or "", ""), sheet), **others)

    return with_saved


def check_lines(table: Table, file: Path, errors: Path | None) -> None:
    """Raise TableError if any line is invalid and --errors was not given. Call this before changing anything."""
    if errors is not None and errors.exists() and errors.samefile(file):
        raise TableError("--errors: must not be the input file")
    if unread := [quoted(title) for title in table.unread().values() if title]:
        click.echo(f"columns that are not read: {', '.join(unread)}", err=True)
    output.result(wrong_lines=sorted(table.refused()))
    if table.problems and errors is None:
        raise TableError(
            f"{table.error()}\nnothing was changed: correct these {len(table.refused()):,} lines, or skip them"
            " and get a copy of them with --errors FILE.csv"
        )


def report_invalid_lines(table: Table, errors: Path | None, added: Mapping[Column, Callable[[Line], str]]) -> None:
    """Write any invalid lines to the --errors file, or raise TableError if that option was not given."""
    output.result(wrong_lines=sorted(table.refused()))
    if errors is None or not table.problems:
        table.check()
        return
    click.echo(table.error(), err=True)
    # Excel reads a file as UTF-8 only if it has a byte order mark.
    with atomic_path(errors) as partial, partial.open("w", encoding="utf-8-sig", newline="") as file:
        table.write_errors(file, added)
    output.result(
        f"{len(table.refused()):,} lines are left out: correct them in {errors}, and submit that file",
        errors_file=errors,
    )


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
    with caller_as(person, TableError) as caller:
        table, customers = imports.read_customers(file, currency, tier, saved)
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
    with caller_as(person, TableError) as caller:
        table, labels = imports.read_labels(file, saved)
        by_payment = imports.labels_by_payment(caller, table, labels)
        check_lines(table, file, errors)
        report_invalid_lines(table, errors, {})
        output.result(labels=[])
        for payment_id, report in zip(by_payment, imports.put_labels(caller, by_payment, person), strict=True):
            output.item("labels", str(report.text), {"payment_id": payment_id, **report.fields})
