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
    """Open the accounts for the partner bank and withholding tax. This is safe to repeat.

    If overdrafts need a second approver, the command prints the proposal that another operator must approve.
    """
    from cluster.operations import proposals
    from cluster.setup.first_accounts import SeedError
    from cluster.setup.savings import open_system_accounts

    with caller_as("operator") as caller:
        try:
            numbers, proposal_id = open_system_accounts(caller, currency)
        except SeedError as error:
            raise click.ClickException(str(error)) from error
    output.result("\n".join(f"system:{handle} is account #{one}" for handle, one in numbers.items()), accounts=numbers)
    if proposal_id:
        output.result(proposals.pending_report("The overdraft of the bank's account", proposal_id))
