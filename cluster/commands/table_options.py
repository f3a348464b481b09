"""Provides the options and error handling shared by the commands that read a table (CSV or .xlsx)."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output

if TYPE_CHECKING:
    from kibubu_shared.tables.header import Column
    from kibubu_shared.tables.table import Line, Table

FILE = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
ERRORS = click.option(
    "--errors", type=click.Path(dir_okay=False, path_type=Path),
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
    from kibubu_shared.tables.problems import TableError, quoted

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
    from kibubu_shared.admin.atomic_file import atomic_path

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
