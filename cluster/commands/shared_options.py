"""Provides the options, parameter types and connection helpers shared by the commands that call a cluster."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from cluster.environment import existing_layout, home_currency
from cluster.errors import expected
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.layout import OPERATOR, LayoutError
from kibubu_shared.admin.money import AmountError, parse_amount_minor

if TYPE_CHECKING:
    from kibubu_shared.admin.calls import Caller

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
