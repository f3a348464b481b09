"""Defines the commands that prepare a cluster for a connector and its partners."""

from __future__ import annotations

import re

import click

from cluster import output
from cluster.commands.certificate import issue
from cluster.commands.shared_options import AS, caller_as, cluster_errors
from cluster.environment import existing_layout
from kibubu_client.currencies import CURRENCIES

_NAME = re.compile(r"[a-z][a-z0-9-]{0,19}")


def _checked_name(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise click.BadParameter("must be 1 to 20 small letters, digits or hyphens, and begin with a letter")
    return name


@click.group(short_help="Prepare a connector and its partners.")
def connector() -> None:
    """Prepare a connector, which exchanges payments with outside partners."""


@connector.command("open-account", short_help="Open a partner's account.")
@click.argument("name", callback=_checked_name)
@click.option(
    "--kind", type=click.Choice(["airtime", "settlement"]), default="airtime", show_default=True,
    help="Use `settlement` for a partner that serves bills, banks or other wallets.",
)  # fmt: skip
@click.option("--prefunded", is_flag=True, help="The partner can send only what it has deposited or been paid.")
@click.option(
    "--currency", type=click.Choice(list(CURRENCIES)), metavar="CODE", help="The default is the cluster's currency."
)
@AS
def open_account(name: str, kind: str, currency: str | None, person: str, *, prefunded: bool) -> None:
    """Open the account of the partner NAME. This is safe to repeat.

    With a settlement account, this also opens the currency's suspense account. If overdrafts need a second approver,
    the command prints the proposal that another operator must approve.
    """
    from cluster.operations import proposals
    from cluster.setup import partners
    from cluster.setup.first_accounts import SeedError

    if prefunded and kind == "airtime":
        raise click.UsageError("--prefunded: needs --kind settlement, because an airtime partner sends no money")
    with cluster_errors(SeedError), caller_as(person) as caller:
        currency = currency or existing_layout().currency
        own = partners.airtime_account(name, currency)
        if kind == "settlement":
            own = partners.settlement_account(name, currency, is_prefunded=prefunded)
            partners.open_accounts(caller, [partners.suspense_account(currency)])
        number, proposal_id = partners.open_or_propose(caller, own)
    output.result(f"The account of {name} is system:{own.value}.", account_number=number, handle=own.value)
    if proposal_id:
        output.result(proposals.pending_report(f"The overdraft of system:{own.value}", proposal_id))


@connector.command(short_help="Issue or renew a connector's certificate.")
@click.argument("name", callback=_checked_name)
def certificate(name: str) -> None:
    """Issue the certificate of the connector NAME.

    An existing one is renewed if it expires soon. This needs the CA's key."""
    from cluster.setup.simulator import CONNECTOR_ROLE

    text, fields = issue(CONNECTOR_ROLE, name)
    output.result(text, **fields)
