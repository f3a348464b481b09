"""The commands that set savings up."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.shared_options import IN_CURRENCY, caller_as


@click.group()
def savings() -> None:
    """Set up savings."""


@savings.command("open-accounts")
@IN_CURRENCY
def open_accounts(currency: str) -> None:
    """Open the accounts for the partner bank and withholding tax. A repeat changes nothing."""
    from cluster.setup.first_accounts import SeedError
    from cluster.setup.savings import open_system_accounts

    with caller_as("operator") as caller:
        try:
            numbers = open_system_accounts(caller, currency)
        except SeedError as error:
            raise click.ClickException(str(error)) from error
    output.result("\n".join(f"system:{handle} is account #{one}" for handle, one in numbers.items()), accounts=numbers)
