"""Defines `kibubu proposal`, which lists, approves and rejects changes under maker-checker control."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.aliases import alias
from cluster.commands.shared_options import AS, caller_as
from cluster.confirmation import YES, ask_to, confirm_at_terminal
from cluster.json_fields import fields_of
from kibubu_shared.admin.layout import OPERATOR

_ID = click.argument("proposal_id")


@click.group()
def proposal() -> None:
    """Review changes that need a second approver.

    The document `two_persons` says which documents, account changes and transfers need one."""


@proposal.command("list")
@click.option("--decided", is_flag=True, help="Also list the proposals decided in the last week.")
def list_proposals(*, decided: bool) -> None:
    """List pending proposals, oldest day first."""
    from cluster.operations import proposals

    with caller_as(OPERATOR) as caller:
        output.wide_result(proposals.listed(caller, decided=decided), pipe_width=160)


@proposal.command()
@_ID
def show(proposal_id: str) -> None:
    """Show what a proposal changes."""
    from cluster.operations import proposals

    with caller_as(OPERATOR) as caller:
        found = proposals.get_proposal(caller, proposal_id)
    output.result(proposals.shown(found), **fields_of(found))


@proposal.command()
@_ID
@AS
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def approve(proposal_id: str, person: str, *, yes: bool) -> None:
    """Approve a proposal.

    The command shows the change and then applies it immediately, exactly once. The approver must not be the person who
    proposed it.
    """
    from cluster.operations import proposals

    with caller_as(person) as caller:
        found = proposals.get_proposal(caller, proposal_id)
        click.echo(proposals.shown(found))
        if not yes:
            ask_to("approve")
        output.result(proposals.decide(caller, found, approve=True))


@proposal.command()
@_ID
@AS
@YES
def reject(proposal_id: str, person: str, *, yes: bool) -> None:
    """Reject a proposal.

    The change is not applied. Whoever still wants it must propose it again."""
    from cluster.operations import proposals

    with caller_as(person) as caller:
        found = proposals.get_proposal(caller, proposal_id)
        confirm_at_terminal(f"This rejects what {found.maker} has proposed: {found.what}.", yes=yes)
        output.result(proposals.decide(caller, found, approve=False))


proposal.add_command(alias(reject, "refuse"))
