"""`kibubu proposal`: changes that need a second person, who approves or rejects them."""

from __future__ import annotations

import sys

import click
from rich.console import Console

from cluster.commands.person import AS, caller_as
from cluster.operations import proposals
from cluster.setup.config_files import OPERATOR

_ID = click.argument("proposal_id")


@click.group()
def proposal() -> None:
    """What waits for a second person: documents, accounts, transfers. The document `two_persons` says which do."""


@proposal.command("list")
@click.option("--decided", is_flag=True, help="Also what was decided in the last week.")
def list_proposals(*, decided: bool) -> None:
    """What waits, oldest day first."""
    with caller_as(OPERATOR) as caller:
        table = proposals.listed(caller, decided=decided)
    Console(width=None if sys.stdout.isatty() else 160).print(table)


@proposal.command()
@_ID
def show(proposal_id: str) -> None:
    """What it changes, line by line."""
    with caller_as(OPERATOR) as caller:
        click.echo(proposals.shown(proposals.found(caller, proposal_id)))


@proposal.command()
@_ID
@AS
@click.option("--yes", is_flag=True, help="Do not ask after showing it.")
def approve(proposal_id: str, person: str, *, yes: bool) -> None:
    """Shows it; then it happens, at once and once. Not by who proposed it."""
    with caller_as(person) as caller:
        found = proposals.found(caller, proposal_id)
        click.echo(proposals.shown(found))
        if not yes:
            click.confirm("approve", abort=True)
        click.echo(proposals.decide(caller, found, approve=True))


@proposal.command()
@_ID
@AS
def refuse(proposal_id: str, person: str) -> None:
    """It does not happen; whoever wants it must ask anew."""
    with caller_as(person) as caller:
        click.echo(proposals.decide(caller, proposals.found(caller, proposal_id), approve=False))
