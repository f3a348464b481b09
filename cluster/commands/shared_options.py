"""Provides what the commands share: options, parameter types (amounts, dates, secrets, files) and connections."""

from __future__ import annotations

import contextlib
import copy
import functools
import re
import sys
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any

import click

from cluster.commands.lazy import accounts, calls, certificates, processes
from cluster.environment import existing_layout, home_currency
from cluster.errors import expected
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.ids import id_of
from kibubu_shared.admin.layout import OPERATOR, Layout, LayoutError
from kibubu_shared.admin.money import AmountError, parse_amount_minor

_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,19}", re.ASCII)
AS = click.option(
    "--as",
    "person",
    default=OPERATOR,
    show_default=True,
    help="Act as this person, with their operator certificate. A local cluster creates it if needed.",
)
AUTHOR = click.option("--author", default="", help="The author that older nodes record. Newer nodes record --as.")


PATH = click.Path(path_type=Path)
FILE = click.Path(dir_okay=False, path_type=Path)
EXISTING_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
Decorator = Callable[[Callable[..., None]], Callable[..., None]]


def number_option(*names: str, within: tuple[int, int | None], default: int, **settings: Any) -> Decorator:
    """Return an option for a whole number in a range, whose default the help shows."""
    return click.option(*names, type=click.IntRange(*within), default=default, show_default=True, **settings)


def wait_option(default_s: int, text: str) -> Decorator:
    return number_option("--wait", "wait_s", within=(0, None), default=default_s, metavar="SECONDS", help=text)


def pin_option(description: str) -> Decorator:
    text = f"{description} {SECRET_HELP}"
    return click.option("--pin", type=SECRET, envvar="KIBUBU_PIN", prompt=True, hide_input=True, help=text)


def combined(*options: Decorator) -> Decorator:
    """Return one decorator that adds all these options, in this order."""
    return lambda command: functools.reduce(lambda inner, option: option(inner), reversed(options), command)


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
        try:
            return id_of(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _home_currency() -> str:
    with expected(LayoutError):
        return home_currency()


AMOUNT, ID = _Amount(), _Id()
IN_CURRENCY = click.option(
    "--currency", type=click.Choice(list(CURRENCIES)), metavar="CODE", default=_home_currency,
    show_default="the cluster's",
    is_eager=True,  # Needed first, to parse amounts.
    help="The currency, which also sets the country for phone numbers and local times.",
)  # fmt: skip


def cluster_errors(*more: type[Exception]) -> contextlib.AbstractContextManager[None]:
    from kibubu_shared.admin.access.certificate_authority import CertificateError

    return expected(accounts.AccountNameError, AmountError, KibubuError, CertificateError, LayoutError, OSError, *more)


@contextlib.contextmanager
def caller_as(person: str, *more: type[Exception]) -> Iterator[calls.Caller]:
    """Yield a connection as this person. Expected errors, and those in `more`, become one-line messages."""
    if not _NAME.fullmatch(person):
        raise click.ClickException(f"--as: must be 1 to 20 lowercase letters, digits and -, is {person!r}")
    with cluster_errors(*more), _connect(person) as caller:
        yield caller


@contextlib.contextmanager
def usual_caller(*more: type[Exception]) -> Iterator[calls.Caller]:
    """Yield a connection with the default operator certificate. This needs neither the CA's key nor a writable home."""
    with cluster_errors(*more), _connect(None) as caller:
        yield caller


def _connect(person: str | None) -> calls.Caller:
    layout = existing_layout()
    if person and layout.is_local:
        certificates.ensure_certificates(layout.certificates, [(OPERATOR, person)])
    return calls.operator_caller(layout, person or OPERATOR)


DAY_MIN, DAY_MAX = date(1970, 1, 2), date(2261, 12, 31)  # The ledger stores nanoseconds since 1970 in 63 bits.
DAY = click.DateTime(["%Y-%m-%d"])


def day_of(option: str, moment: datetime | None) -> date | None:
    return _in_range(option, moment).date() if moment else None


def utc_ns(moment: datetime | None) -> int:
    """Return the nanoseconds of a time that was given in UTC, or 0 if none was given."""
    return int(moment.replace(tzinfo=UTC).timestamp()) * 10**9 if moment else 0


def moment_of(option: str, text: str) -> datetime:
    for form in ("%Y-%m-%d", "%Y-%m-%d %H:%M", "%Y-%m-%d %H:%M:%S"):
        try:
            return _in_range(option, datetime.strptime(text, form))  # noqa: DTZ007
        except ValueError:
            continue
    raise click.ClickException(
        f"{option}: must be a date with an optional time, such as '2026-11-24 17:30', is {text!r}"
    )


def _in_range(option: str, moment: datetime) -> datetime:
    if not DAY_MIN <= moment.date() <= DAY_MAX:
        raise click.ClickException(f"{option}: must be from {DAY_MIN} to {DAY_MAX}, is {moment.date()}")
    return moment


FROM_INPUT = "-"
SECRET_HELP = "Pass - to read it from standard input; other users of this machine may briefly see an argument."
# The index of arg_start in /proc/self/stat, counted from the third field, which follows the process name.
_ARGUMENTS_AT = 48 - 3


class _Secret(click.ParamType[str]):
    """A PIN or another secret, from a prompt, an environment variable, standard input (`-`) or an argument.

    Other users of the machine can see an argument in the process list until the command has started and overwritten it.
    """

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
    except OSError, ValueError, IndexError:
        return False
    if not at:
        return False
    for argument in arguments:
        if argument == secret.encode() or argument.partition(b"=")[2] == secret.encode():
            ctypes.memset(at + len(argument) - len(secret.encode()), ord("*"), len(secret.encode()))
        at += len(argument) + 1
    return True


def alias(command: click.Command, old_name: str) -> click.Command:
    """Return a hidden copy of the command under its old name, and mention that name in the command's help."""
    duplicate = copy.copy(command)
    duplicate.name, duplicate.hidden = old_name, True
    duplicate.params = list(command.params)  # The root adds the common options to each command.
    command.epilog = f"The earlier name `{old_name}` also works."
    return duplicate


def require_stopped(layout: Layout, names: Iterable[str]) -> None:
    if running := [name for name in names if processes.find_process(layout.pid_file(name))]:
        raise click.ClickException(f"{', '.join(running)} still running; stop the cluster with `kibubu down` first")
