"""What commands share that ask a cluster: as whom (the name in an operator's certificate, made when it is missing), in
which currency, what an amount and an id look like, and that an expected error is one line."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from typing import Any

import click

from cluster.calls import Caller, CallError, operator_tls
from cluster.ids import id_of
from cluster.layout import CURRENCY, OPERATOR, LayoutError, existing_layout, home_currency
from cluster.money import AmountError, parse_amount_minor
from cluster.setup.certificates import CertificateError, ensure_certificates
from node.ledger.currencies import CURRENCIES

_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,19}", re.ASCII)
EXPECTED = (AmountError, CallError, CertificateError, LayoutError, OSError)
AS = click.option(
    "--as",
    "person",
    default=OPERATOR,
    show_default=True,
    help="Whose operator certificate calls; a local cluster makes it.",
)
AUTHOR = click.option("--author", default="", help="Older nodes write it down; newer ones the name of --as.")


class _Amount(click.ParamType[int]):
    """Whole units of the command's IN_CURRENCY; it gets its amount_minor. Refused before anything is asked or sent."""

    name = "amount"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        assert ctx is not None
        try:
            return parse_amount_minor(value, CURRENCIES[ctx.params["currency"]])
        except AmountError as error:
            self.fail(str(error), param, ctx)


class _Id(click.ParamType[bytes]):
    """32 hexadecimal digits; a command gets the 16 bytes."""

    name = "id"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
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
    "--currency", type=click.Choice(list(CURRENCIES)), default=_home_currency,
    show_default=f"the cluster's; {CURRENCY} in a local one",
    is_eager=True,  # an amount is read in it
)  # fmt: skip


@contextlib.contextmanager
def caller_as(person: str, *more: type[Exception]) -> Iterator[Caller]:
    """An expected error, or one of `more`, is one line and not a traceback."""
    expected: tuple[type[Exception], ...] = (*EXPECTED, *more)
    if not _NAME.fullmatch(person):
        raise click.ClickException(f"--as: 1 to 20 small letters, digits and -, is {person!r}")
    try:
        layout = existing_layout()
        if layout.is_local:
            ensure_certificates(layout.certificates, [(OPERATOR, person)])
        with Caller(layout.api_addresses, operator_tls(layout, person)) as caller:
            yield caller
    except expected as error:
        raise click.ClickException(str(error)) from error
