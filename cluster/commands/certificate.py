"""Defines `kibubu certificate`, which renews certificates and revokes those that are stolen or no longer needed."""

from __future__ import annotations

from typing import Any

import click

from cluster import confirmation, output
from cluster.commands.lazy import config_files, credentials, edges
from cluster.commands.shared_options import AS, alias, caller_as, cluster_errors
from cluster.environment import existing_layout
from kibubu_shared.admin.layout import OPERATOR

_TO_THE_HOSTS = "`kibubu host make`, then install the bundles and hand out the staff's folders"


@click.group()
def certificate() -> None:
    """Renew or revoke certificates."""


@certificate.command(short_help="Revoke a certificate.")
@click.argument("name", metavar="ROLE/NAME")
@click.option("--replace", is_flag=True, help="Issue a replacement first. A running process loads it automatically.")
@confirmation.YES
@AS
def revoke(name: str, person: str, *, replace: bool, yes: bool) -> None:
    """Revoke a certificate, such as edge/edge or analyst/amina. Every node refuses it from now on."""
    from kibubu_shared.admin.access.certificates import SERVER_ROLES, tls_paths

    with caller_as(person) as caller:
        if not credentials.CERTIFICATE_NAME_FORM.fullmatch(name):
            raise click.ClickException(f"ROLE/NAME: must look like edge/edge, is {name[:80]!r}")
        layout, (role, _, own) = existing_layout(), name.partition("/")
        author = layout.person if person == OPERATOR else person
        has_left_plan = not layout.is_local and layout.certified and (role, own) not in layout.certified
        if not replace and ((role in SERVER_ROLES and not has_left_plan) or name == f"{OPERATOR}/{author}"):
            raise click.ClickException(
                f"{name}: the cluster needs this certificate; pass --replace to issue a new one first"
            )
        gap = ""
        if replace and not layout.is_local:
            gap = f"\nIts holder cannot connect until it has the new certificate: {_TO_THE_HOSTS}."
        confirmation.confirm_at_terminal(f"This revokes the certificate of {name} on every node.{gap}", yes=yes)
        paths = tls_paths(layout.certificates, role, own)
        since = credentials.replace_certificate(paths, role, own) if replace else credentials.revocation_cutoff(paths)
        text = credentials.revoke_certificate(caller, name, since, author)
    output.result(text + gap, name=name, replaced=replace, good_from_time=since)


@certificate.command(short_help="Renew the CA's and all processes' certificates.")
def renew() -> None:
    """Extend the validity of the certificate authority (CA) and of all processes' certificates, without downtime."""
    from kibubu_shared.admin.access.certificates import ensure_certificates, renew_authority

    with cluster_errors():
        layout = existing_layout()
        folder = layout.certificates
        ends = renew_authority(folder)
        wanted = list(layout.certified)
        if layout.is_local:
            wanted = [*config_files.CERTIFIED, *edges.api_edge_identities(layout), *edges.simulator_identities(layout)]
        made = ensure_certificates(folder, wanted)
    lines = [
        f"the certificate authority expires on {ends:%Y-%m-%d}; renewed: "
        f"{', '.join(made) or 'nothing, as no certificate expires soon'}",
        "processes load new certificates automatically (those of release 0.1.0 need a restart);",
        f"on other machines, replace ca.crt with {folder / 'ca.crt'}" if layout.is_local else _TO_THE_HOSTS,
    ]
    output.result("\n".join(lines), authority_expire_time=ends, renewed=made)


certificate.add_command(alias(revoke, "withdraw"))
certificates = alias(certificate, "certificates")


def issue(role: str, name: str) -> tuple[str, dict[str, Any]]:
    """Issue the certificate ROLE/NAME, or renew it if it expires soon. Return its paths as text and as fields."""
    from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths

    with cluster_errors():
        folder = existing_layout().certificates
        ensure_certificates(folder, [(role, name)])
    paths = tls_paths(folder, role, name)
    fields = {"ca": paths.ca, "cert": paths.cert, "key": paths.key}
    return "\n".join(f"{label:6}{path}" for label, path in fields.items()), fields
