"""Defines `kibubu init` and `kibubu profile`, which write, check and apply the operator profile."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path

import click

from cluster import output
from cluster.commands.documents import ACCEPT_UNUSUAL
from cluster.commands.lazy import initial_data
from cluster.commands.shared_options import AS, FILE, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.errors import expected
from kibubu_client.operator import OperatorError, current_operator, operator_of, use_operator
from kibubu_shared.admin.command_name import command_name

_FILE = click.argument("file", type=FILE, default="profile.toml")


@click.command(short_help="Create an operator profile for a country.")
@_FILE
@click.option("--country", required=True, help="The country's ISO 3166 code, such as GH.")
@click.option("--brand", required=True, help="The name that customers and staff see.")
@click.option("--currency", default="", help="The currency's ISO 4217 code, if it is not the country's usual one.")
@click.option("--time-zone", default="", help="A zone or an offset such as UTC+02:00, if the country has several.")
@click.option("--service-code", default="*384*100#", show_default=True, help="The USSD code that customers dial.")
@click.option("--customer-care", default="", help="The phone number that customers are asked to call.")
@click.option(
    "--reference-amount", type=click.IntRange(1),
    help="The whole units of the currency that about USD 8 buy. It sizes the placeholders and the fraud amounts.",
)  # fmt: skip
def init(
    file: Path, country: str, brand: str, currency: str, time_zone: str, service_code: str, customer_care: str,
    reference_amount: int | None,
) -> None:  # fmt: skip
    """Write a new operator profile to FILE, by default profile.toml. An existing file is never overwritten.

    KE, TZ, UG, GH, NG and SN have sample prices and limits. Any other country gets placeholders.
    """
    from cluster.profile import files
    from cluster.profile.reading import ProfileError, profile_of

    if not (country and brand):
        raise click.UsageError("--country and --brand must not be empty")
    with expected(OSError):
        try:
            operator = operator_of(brand, country.upper(), currency.upper(), time_zone)
            text = files.new_profile(operator, service_code, customer_care, reference_amount or 0)
            profile_of(text, file)
            file.parent.mkdir(parents=True, exist_ok=True)
            with file.open("x", encoding="utf-8") as opened:
                opened.write(text)
        except (OperatorError, ProfileError) as error:
            field, _, rule = str(error.__cause__ or error).partition(":")
            raise click.UsageError(f"--{field.replace('_', '-')}:{rule}") from error
        except FileExistsError as error:
            raise click.ClickException(f"{error.filename} exists already, and was not changed") from error
    figures = "samples" if files.has_sample(operator) else "placeholders"
    output.result(
        f"wrote {file} for {brand} in {operator.country}, with {operator.currency}\n"
        f"Its prices and limits are {figures}. Edit them, and try the result: {command_name()} up --profile {file}",
        file=file, figures=figures, **operator.table(),
    )  # fmt: skip


@click.group()
def profile() -> None:
    """Check and apply the operator profile."""


@profile.command(short_help="Check a profile without a cluster.")
@_FILE
def check(file: Path) -> None:
    """Check the profile in FILE, by default profile.toml. This needs no cluster and changes nothing."""
    from cluster.profile.files import check_profile
    from cluster.profile.reading import ProfileError, read_profile

    with expected(ProfileError):
        check_profile(found := read_profile(file), click.echo)
    operator = found.operator
    text = f"no mistake found: {operator.brand} in {operator.country}, with {operator.currency}"
    output.result(text, **operator.table(), products=found.products)


@profile.command(short_help="Store a profile's limits and prices in the ledger.")
@_FILE
@click.option("--overwrite", metavar="KIND", multiple=True, help="Replace what staff changed in this kind of document.")
@ACCEPT_UNUSUAL
@AS
@YES
def apply(file: Path, overwrite: tuple[str, ...], person: str, *, accept_unusual: bool, yes: bool) -> None:
    """Store the documents of the profile in FILE in a running cluster, and open the accounts that they need.

    This is safe to repeat. Where maker-checker applies, a document is proposed. The brand, the languages and the menu
    are settings of the processes, which this command does not change.
    """
    from cluster.operations.profiles import apply_profile
    from cluster.profile.files import check_profile
    from cluster.profile.reading import ProfileError, read_profile

    with caller_as(person, ProfileError, initial_data.SeedError) as caller:
        found = read_profile(file)
        found.check_operator(current_operator())
        use_operator(found.operator)
        check_profile(found, click.echo)
        steps = apply_profile(
            found, caller, click.echo, overwrite=overwrite, accept_unusual=accept_unusual,
            confirm=lambda: confirm_at_terminal(f"This stores the documents of {file} in the ledger.", yes=yes),
        )  # fmt: skip
    is_done = all(one.state in ("stored", "unchanged") for one in steps)
    output.result("the ledger has the profile's documents" if is_done else None, documents=list(map(asdict, steps)))
