"""Defines the commands that prepare a cluster for a connector and its partners."""

from __future__ import annotations

import re

import click

from cluster import output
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
    """Prepare a connector, which sends airtime to providers."""


@connector.command("open-account", short_help="Open a partner's prepaid account.")
@click.argument("name", callback=_checked_name)
@click.option("--currency", type=click.Choice(list(CURRENCIES)), help="The default is the cluster's currency.")
@AS
def open_account(name: str, currency: str | None, person: str) -> None:
    """Open the prepaid account of the partner NAME. This is safe to repeat."""
    from cluster.setup.airtime import partner_account
    from cluster.setup.first_accounts import SeedError, create_accounts

    with cluster_errors(SeedError), caller_as(person) as caller:
        account = partner_account(name, currency or existing_layout().currency)
        number = create_accounts(caller, [account])[account.value]
    output.result(f"The account of {name} is system:{account.value}.", account_number=number, handle=account.value)


@connector.command(short_help="Issue or renew a connector's certificate.")
@click.argument("name", callback=_checked_name)
def certificate(name: str) -> None:
    """Issue the certificate of the connector NAME.

    An existing one is renewed if it expires soon. This needs the CA's key."""
    from cluster.setup.airtime import CONNECTOR_ROLE
    from kibubu_admin.access.certificates import ensure_certificates, tls_paths

    with cluster_errors():
        folder = existing_layout().certificates
        ensure_certificates(folder, [(CONNECTOR_ROLE, name)])
    paths = tls_paths(folder, CONNECTOR_ROLE, name)
    output.result(
        f"ca    {paths.ca}\ncert  {paths.cert}\nkey   {paths.key}", ca=paths.ca, cert=paths.cert, key=paths.key
    )
