"""`kibubu certificate`: what to do when one was stolen, or its owner has left."""

from __future__ import annotations

import click

from cluster.commands.person import AS, caller_as, cluster_errors
from cluster.layout import existing_layout
from cluster.operations import refused_certificates
from cluster.setup import api_edge
from cluster.setup.certificates import SERVER_ROLES, ensure_certificates, renew_authority, tls_paths
from cluster.setup.config_files import CERTIFIED, OPERATOR


@click.group()
def certificate() -> None:
    """Certificates of processes and people."""


@certificate.command()
@click.argument("name", metavar="ROLE/NAME")
@click.option("--replace", is_flag=True, help="Put a new one in its place first; its process takes it up by itself.")
@AS
def withdraw(name: str, person: str, *, replace: bool) -> None:
    """Have every node refuse a certificate, as edge/edge or analyst/amina, from now on."""
    with caller_as(person) as caller:
        if not refused_certificates.NAME_FORM.fullmatch(name):
            raise click.ClickException(f"ROLE/NAME: must be as edge/edge, is {name[:80]!r}")
        role, _, own = name.partition("/")
        if not replace and (role in SERVER_ROLES or name == f"{OPERATOR}/{person}"):
            raise click.ClickException(f"{name}: is needed, so another one comes first: say --replace")
        paths = tls_paths(existing_layout().certificates, role, own)
        since = refused_certificates.replace(paths, role, own) if replace else refused_certificates.good_from(paths)
        click.echo(refused_certificates.withdraw(caller, name, since, person))


@certificate.command()
def renew() -> None:
    """Put off the end of the authority and of all processes' certificates, while they run."""
    with cluster_errors():
        layout = existing_layout()
        folder = layout.certificates
        ends = renew_authority(folder)
        made = ensure_certificates(folder, [*CERTIFIED, *api_edge.certified(layout)])
    click.echo(f"the authority ends on {ends:%Y-%m-%d}; made anew: {', '.join(made) or 'nothing, all last for long'}")
    click.echo("processes take up what is new by themselves, those of release 0.1.0 when they are restarted;")
    click.echo(f"on other machines, put {folder / 'ca.crt'} in the place of theirs")


certificates = click.Group("certificates", certificate.commands, help=certificate.help, hidden=True)
