"""Defines `kibubu sanctions`, which imports sanctions lists into the console's records. It never shows a match."""

from __future__ import annotations

import getpass
from datetime import UTC, datetime
from pathlib import Path

import click

from cluster import output
from cluster.commands.console_records import CONFIG, call_console


@click.group()
def sanctions() -> None:
    """Import and list sanctions lists."""


@sanctions.command("import", short_help="Replace one sanctions list.")
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--list", "name", default="", help="The list's name, such as KE. The default is UN or OFAC.")
@click.option(
    "--allow-removals", is_flag=True, help="Accept a file that is older or much shorter than the list in use."
)
@click.option("--sheet", default="", help="The sheet to read, if several sheets have a column of names.")
@click.option("--encoding", default="", help="A table's encoding, if it is neither Unicode nor Windows-1252.")
@CONFIG
def import_list(
    files: tuple[Path, ...], name: str, sheet: str, encoding: str, config: Path | None, *, allow_removals: bool
) -> None:
    """Replace one list with FILES: the UN's XML, OFAC's SDN.XML, OFAC's sdn.csv and alt.csv, or a table.

    If the list has changed, the console screens all customers again. Repeating the command changes nothing.
    """
    options = {"name": name, "sheet": sheet, "encoding": encoding, "person": getpass.getuser()}
    words = [f"--{option}={value}" for option, value in options.items()] + ["--allow-removals"] * allow_removals
    done = call_console(config, "sanctions-import", *words, *(str(file.absolute()) for file in files))
    if done["unread_columns"]:
        click.echo(f"columns that are not read: {', '.join(map(repr, done['unread_columns']))}", err=True)
    output.result(
        f"{done['list_name']} has {done['entries']:,} entries with {done['names']:,} names: "
        f"{done['added']:,} added, {done['changed']:,} changed and {done['removed']:,} removed.",
        **done,
    )


@sanctions.command(short_help="Show the lists and the progress of screening.")
@CONFIG
def status(config: Path | None) -> None:
    """Show each list's last import, and whether all accounts have been screened against the current lists."""
    found = call_console(config, "sanctions-status")
    lines = [
        f"{one['list_name']}: {one['entries']:,} entries, imported {_time(one['time_ns'])} by {one['person']}"
        for one in found["lists"]
    ]
    if not lines:
        lines.append("No list has been imported, so nobody is screened.")
    elif found["finished_ns"]:
        lines.append(f"Screening all accounts against these lists finished {_time(found['finished_ns'])}.")
    else:
        lines.append(f"Accounts screened against these lists so far: {found['screened_accounts']:,}.")
    output.result("\n".join(lines), **found)


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns / 1e9, UTC):%Y-%m-%d %H:%M} UTC"
