"""Defines `kibubu account open`, which opens accounts for agents, tills and pay bills."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.secret import HOW, SECRET
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from cluster.errors import refused
from kibubu_shared.admin.vocabulary import COMMAND_DONE


@click.command("open")
@click.argument("kind", type=click.Choice(["agent", "till", "paybill"]))
@click.argument("number")
@click.argument("name")
@click.option("--phone", default="", help="The phone number from which the owner dials the menu.")
@click.option(
    "--pin", type=SECRET, envvar="KIBUBU_PIN", prompt=True, hide_input=True,
    help=f"The owner's PIN. The command prompts for it unless KIBUBU_PIN is set. {HOW}",
)  # fmt: skip
@IN_CURRENCY
@AS
def open_outlet(kind: str, number: str, name: str, phone: str, pin: str, currency: str, person: str) -> None:
    """Open an account for an agent, a till or a pay bill.

    NUMBER is the number that customers type to reach it.
    """
    from cluster.operations import customers

    if not (number.isascii() and number.isdecimal()):
        raise click.BadParameter("must be digits, which customers can type", param_hint="NUMBER")
    with caller_as(person) as caller:
        result = customers.open_outlet(caller, kind, number, name, phone, pin, currency)
    if result.status not in COMMAND_DONE:
        raise refused(result.status_name)
    output.result(
        f"Opened {name} ({kind}:{number}) at position {result.position}",
        status="ok", name=name, currency=currency, account_number=result.account_number, position=result.position,
    )  # fmt: skip
