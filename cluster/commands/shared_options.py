"""Provides what the commands share: options, parameter types (amounts, dates, secrets, tables) and connections."""

from __future__ import annotations

import contextlib
import copy
import functools
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from datetime import date, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.environment import existing_layout, home_currency
from cluster.errors import expected
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.layout import OPERATOR, LayoutError
from kibubu_shared.admin.money import AmountError, parse_amount_minor

if TYPE_CHECKING:
    from kibubu_shared.admin.calls import Caller
    from kibubu_shared.tables.header import Column
    from kibubu_shared.tables.table import Line, Table

_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,19}", re.ASCII)
AS = click.option(
    "--as",
    "person",
    default=OPERATOR,
    show_default=True,
    help="Act as this person, with their operator certificate. A local cluster creates it if needed.",
)
AUTHOR = click.option("--author", default="", help="The author that older nodes record. Newer nodes record --as.")


class _Amount(click.ParamType[int]):
    """An amount in major units of the command's --currency, converted to minor units before any prompt or call."""

    name = "amount"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        assert ctx is not None
        _home_currency()  # This also loads the country's number format.
        try:
            return parse_amount_minor(value, CURRENCIES[ctx.params["currency"]])
        except AmountError as error:
            self.fail(str(error), param, ctx)


class _Id(click.ParamType[bytes]):
    """An ID of 32 hexadecimal digits, converted to 16 bytes."""

    name = "id"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        from kibubu_shared.admin.ids import id_of

        try:
            return id_of(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _home_currency() -> str:
    try:
        return home_currency()
    except LayoutError as error:
        raise click.ClickException(str(error)) from error


AMOUNT, ID = _Amount(), _Id()
IN_CURRENCY = click.option(
    "--currency", type=click.Choice(list(CURRENCIES)), metavar="CODE", default=_home_currency,
    show_default="the cluster's",
    is_eager=True,  # Needed first, to parse amounts.
    help="The currency, which also sets the country for phone numbers and local times.",
)  # fmt: skip


def cluster_errors(*more: type[Exception]) -> contextlib.AbstractContextManager[None]:
    from cluster.operations.accounts import AccountNameError
    from kibubu_client.errors import KibubuError
    from kibubu_shared.admin.access.certificate_authority import CertificateError

    return expected(AccountNameError, AmountError, KibubuError, CertificateError, LayoutError, OSError, *more)


@contextlib.contextmanager
def caller_as(person: str, *more: type[Exception]) -> Iterator[Caller]:
    """Yield a connection as this person. Expected errors, and those in `more`, become one-line messages."""
    if not _NAME.fullmatch(person):
        raise click.ClickException(f"--as: must be 1 to 20 lowercase letters, digits and -, is {person!r}")
    with cluster_errors(*more), _connect(person) as caller:
        yield caller


@contextlib.contextmanager
def usual_caller(*more: type[Exception]) -> Iterator[Caller]:
    """Yield a connection with the default operator certificate. This needs neither the CA's key nor a writable home."""
    with cluster_errors(*more), _connect(None) as caller:
        yield caller


def _connect(person: str | None) -> Caller:
    from kibubu_shared.admin.access.certificates import ensure_certificates
    from kibubu_shared.admin.calls import operator_caller

    layout = existing_layout()
    if person and layout.is_local:
        ensure_certificates(layout.certificates, [(OPERATOR, person)])
    return operator_caller(layout, person or OPERATOR)


DAY_MIN, DAY_MAX = date(1970, 1, 2), date(2261, 12, 31)  # The ledger stores nanoseconds since 1970 in 63 bits.
DAY = click.DateTime(["%Y-%m-%d"])


def day_of(option: str, moment: datetime | None) -> date | None:
    return _countable(option, moment).date() if moment else None


def moment_of(option: str, text: str) -> datetime:
    for form in ("%Y-%m-%d", "%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S"):
        try:
            return _countable(option, datetime.strptime(text, form))  # noqa: DTZ007
        except ValueError:
            continue
    raise click.ClickException(
        f"{option}: must be a date with an optional time, such as '2026-11-24 17:30', is {text!r}"
    )


def _countable(option: str, moment: datetime) -> datetime:
    if not DAY_MIN <= moment.date() <= DAY_MAX:
        raise click.ClickException(f"{option}: must be from {DAY_MIN} to {DAY_MAX}, is {moment.date()}")
    return moment


# Reads PINs and other secrets from a prompt, an environment variable, standard input (`-`) or an argument.
#
# Other users of the machine can see an argument in the process list until the command has started and overwritten it.

FROM_INPUT = "-"
SECRET_HELP = "Pass - to read it from standard input; other users of this machine may briefly see an argument."
# The index of arg_start in /proc/self/stat, counted from the third field, which follows the process name.
_ARGUMENTS_AT = 48 - 3


class _Secret(click.ParamType[str]):
    name = "text"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if ctx is not None and ctx.resilient_parsing:  # completion must not wait for input
            return str(value)
        if value == FROM_INPUT:
            return sys.stdin.readline().rstrip("\r\n")
        if value and any(value in (one, one.partition("=")[2]) for one in sys.argv[1:]) and not hide_secret(str(value)):
            click.echo("others on this machine can see this secret while the command runs", err=True)
        return str(value)


SECRET = _Secret()


def hide_secret(secret: str) -> bool:
    """Overwrite the secret in this process's visible arguments. Return False if the platform does not allow that."""
    import ctypes

    try:
        arguments = Path("/proc/self/cmdline").read_bytes().split(b"\0")
        at = int(Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[_ARGUMENTS_AT])
    except (OSError, ValueError, IndexError):
        return False
    if not at:
        return False
    for argument in arguments:
        if argument == secret.encode() or argument.partition(b"=")[2] == secret.encode():
            ctypes.memset(at + len(argument) - len(secret.encode()), ord("*"), len(secret.encode()))
        at += len(argument) + 1
    return True


TABLE_FILE = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
TABLE_ERRORS = click.option(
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


def alias(command: click.Command, old_name: str) -> click.Command:
    """Return a hidden copy of the command under its old name, and mention that name in the command's help."""
    duplicate = copy.copy(command)
    duplicate.name, duplicate.hidden = old_name, True
    duplicate.params = list(command.params)  # The root adds the common options to each command.
    command.epilog = f"The earlier name `{old_name}` also works."
    return duplicate
