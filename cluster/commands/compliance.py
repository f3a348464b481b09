"""Defines `kibubu customer`, which exports and erases a person's data, and `sanctions`, which never shows a match."""

from __future__ import annotations

import getpass
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.console import CONFIG_HELP, CONSOLE_CONFIG, call_console
from cluster.commands.lazy import calls, personal_data, personal_data_pb2, proposals
from cluster.commands.shared_options import (
    AS,
    EXISTING_FILE,
    FILE,
    IN_CURRENCY,
    SECRET,
    SECRET_HELP,
    caller_as,
    combined,
)
from cluster.confirmation import YES, confirm_at_terminal
from cluster.errors import CommandError

_IDENTIFYING = combined(
    click.argument("account", required=False),
    click.option(
        "--id-number", type=SECRET, help=f"Find the person by ID number, instead of by ACCOUNT. {SECRET_HELP}"
    ),
    click.option("--id-kind", default="", help="The kind of that document. The default is the usual kind."),
    IN_CURRENCY,
)


def _person(account: str | None, id_number: str | None, id_kind: str, currency: str) -> personal_data_pb2.Person:
    if bool(account) == bool(id_number):
        raise click.UsageError("Give either ACCOUNT or --id-number.")
    if not account:
        return personal_data_pb2.Person(id_number=id_number or "", id_kind=id_kind, currency=currency)
    if not account.startswith("#"):
        return personal_data_pb2.Person(msisdn=account.removeprefix("msisdn:"), currency=currency)
    if not (account[1:].isascii() and account[1:].isdecimal() and len(account) < 20 and int(account[1:])):
        raise click.UsageError("ACCOUNT: an account number is 1 to 18 digits after the #.")
    return personal_data_pb2.Person(account_number=int(account[1:]))


@click.group()
def customer() -> None:
    """Export or erase a person's data.

    ACCOUNT is a phone number, or # and an account number. The commands cover all of the person's accounts, open and
    closed.
    """


@customer.command()
@_IDENTIFYING
@click.option(
    "--file", type=FILE,
    help="Write the export to this new file: as JSON if its name ends in .json, and otherwise as text.",
)  # fmt: skip
@click.option("--console-config", type=FILE, help=CONFIG_HELP)
@click.option(
    "--without-console", is_flag=True, help="Leave out the notes and SMS records, which the console supplies."
)
@AS
def export(
    file: Path | None, console_config: Path | None, person: str, *, without_console: bool, **wanted: Any
) -> None:
    """Show everything that is held about a person.

    The export is recorded in the audit log. Read the notes before you pass it on, because staff wrote them freely.
    """

    def from_console(accounts: list[int]) -> dict[str, Any]:
        try:
            return call_console(console_config, "export", *map(str, accounts))
        except CommandError as error:
            advice = "Run this on the console's host, or pass --console-config or --without-console."
            raise CommandError(f"The console's records cannot be read: {error.message}\n{advice}") from error

    request = _person(**wanted)
    if file is not None and file.exists():
        raise CommandError(f"{file} exists already")
    with caller_as(person) as caller:
        found, similar_accounts = personal_data.export(caller, request, None if without_console else from_console)
        if file is None:
            output.result(personal_data.as_text(found), **found)
        else:
            personal_data.write(file, found)
            output.result(f"Wrote the export to {file}.", file=file)
    if similar_accounts:
        click.echo(personal_data.warning_about(similar_accounts), err=True)


@customer.command()
@_IDENTIFYING
@click.option("--dry-run", is_flag=True, help="Check whether the data may be erased, but propose nothing.")
@AS
@YES
def erase(person: str, *, dry_run: bool, yes: bool, **wanted: Any) -> None:
    """Propose to erase a person's name, ID number and date of birth.

    Another operator must approve the proposal. All of the person's accounts must be closed, and the retention period
    in the document `customers` must have ended. An erasure cannot be undone, not even by restoring a backup.
    """
    request = personal_data_pb2.ProposeErasureRequest(person=_person(**wanted), validate_only=True)
    with caller_as(person) as caller:
        answer = calls.ask_leader(caller, request)
        what = f"Erasing the personal data of {personal_data.whose(answer.account_numbers)}"
        if not dry_run:
            confirm_at_terminal(f"{what} cannot be undone once it is approved.", yes=yes)
            answer = calls.ask_leader(caller, personal_data_pb2.ProposeErasureRequest(person=request.person))
    output.result(
        f"{what} is allowed. Nothing was proposed." if dry_run else proposals.pending_report(what, answer.proposal_id),
        account_numbers=answer.account_numbers, similar_accounts=answer.similar_accounts,
    )  # fmt: skip
    if answer.similar_accounts:
        click.echo(personal_data.warning_about(answer.similar_accounts), err=True)


@customer.command("legal-hold")
@_IDENTIFYING
@click.option("--reference", required=True, help="Identifies the matter, such as a case number. Use no names.")
@click.option("--release", is_flag=True, help="Propose to release this hold. Another operator must approve.")
@AS
def legal_hold(reference: str, person: str, *, release: bool, **wanted: Any) -> None:
    """Block the erasure of a person's data.

    The hold takes effect at once, also for an erasure that awaits approval. It does not affect payments.
    """
    request = _person(**wanted)
    with caller_as(person) as caller:
        if release:
            releasing = personal_data_pb2.ProposeLegalHoldReleaseRequest(person=request, reference=reference)
            proposal_id = calls.ask_leader(caller, releasing).proposal_id
            output.result(proposals.pending_report(f"Releasing the legal hold {reference}", proposal_id))
            return
        answer = calls.ask_leader(caller, personal_data_pb2.PlaceLegalHoldRequest(person=request, reference=reference))
    output.result(
        f"Legal holds on {personal_data.whose(answer.account_numbers)}: {', '.join(answer.references)}",
        account_numbers=answer.account_numbers, similar_accounts=answer.similar_accounts, references=answer.references,
    )  # fmt: skip
    if answer.similar_accounts:
        click.echo(personal_data.warning_about(answer.similar_accounts), err=True)


@click.group()
def sanctions() -> None:
    """Import and list sanctions lists."""


@sanctions.command("import", short_help="Replace one sanctions list.")
@click.argument("files", nargs=-1, required=True, type=EXISTING_FILE)
@click.option("--list", "name", default="", help="The list's name, such as KE. The default is UN or OFAC.")
@click.option(
    "--allow-removals", is_flag=True, help="Accept a file that is older or much shorter than the list in use."
)
@click.option("--sheet", default="", help="The sheet to read, if several sheets have content.")
@click.option("--encoding", default="", help="A table's encoding, if it is neither Unicode nor Windows-1252.")
@CONSOLE_CONFIG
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


@sanctions.command("status", short_help="Show the lists and the progress of screening.")
@CONSOLE_CONFIG
def sanctions_status(config: Path | None) -> None:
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
    return f"{output.utc(time_ns, output.TO_MINUTE)} UTC"
