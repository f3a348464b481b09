"""Defines `kibubu approvals` and `proposal`, which list and decide the requests that need a second approver."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.lazy import calls, config_pb2, proposals
from cluster.commands.shared_options import AS, alias, caller_as
from cluster.confirmation import YES, ask_to, confirm_at_terminal
from cluster.output import fields_of
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import OPERATOR

_ID = click.argument("proposal_id")
_COMMANDS = {
    "reversal": "reversal approve",
    "bulk": "bulk approve",
    "fraud": "fraud release",
    "payout": "api approval approve",
}
_STATES = {"waits": "pending", "refused": "rejected", "lapsed": "expired"}


@click.group()
def approvals() -> None:
    """List everything that needs a second approver.

    This covers configuration, float, manual transfers, reversals, bulk payments, held payments and businesses' payouts.
    To reject a request with a reason, pass --reason to the command that rejects it."""


@approvals.command("list")
def list_approvals() -> None:
    """List the pending requests, oldest first."""
    from rich.table import Table
    from rich.text import Text

    with caller_as(OPERATOR) as caller:
        found = calls.ask_leader(caller, config_pb2.ListApprovalsRequest())
    cut = ", ".join(found.truncated_policies)
    table = Table("policy", "ID", "summary", "maker", "created (UTC)", "expires (UTC)")
    table.caption = cut and f"More are pending: {cut}"
    table.columns[1].no_wrap = True
    for one in found.approvals:
        cells = one.policy, one.request_id, one.summary, one.maker, _time(one.create_time_ns), _time(one.expire_time_ns)
        table.add_row(*map(Text, cells))
    report = output.Report(table, approvals=found.approvals, truncated_policies=found.truncated_policies)
    output.wide_result(report, pipe_width=200)


@approvals.command("show")
@click.argument("request_id")
def show_approval(request_id: str) -> None:
    """Show a request's state, and the reason if it was rejected."""
    with caller_as(OPERATOR) as caller:
        found = calls.ask_leader(caller, config_pb2.GetApprovalRequest(request_id=request_id)).approvals
    if not found:
        raise click.ClickException(f"No approval request has the ID {request_id}.")
    lines = []
    for one in found:
        state = fields_of(one)["state"]
        lines += [f"{one.policy}: {one.summary}", f"  requested{_by(one.maker)} on {_time(one.create_time_ns)} UTC"]
        reason = one.rejection_reason and f": {one.rejection_reason}"
        lines.append(f"  {_STATES.get(state, state)}{_by(one.checker)}{reason}")
        if one.approvers_missing:
            command = f"{command_name()} {_COMMANDS.get(one.policy, 'proposal approve')} {one.request_id} --as NAME"
            lines.append(f"  approvals needed: {one.approvers_missing}; approve with: {command}")
    output.result("\n".join(lines), approvals=found)


def _by(person: str) -> str:
    return f" by {person}" if person else ""


def _time(time_ns: int) -> str:
    return output.utc(time_ns, output.TO_MINUTE) if time_ns else "never"


@click.group()
def proposal() -> None:
    """Review changes that need a second approver.

    The document `two_persons` says which documents, account changes and transfers need one."""


@proposal.command("list")
@click.option("--decided", is_flag=True, help="Also list the proposals decided in the last week.")
def list_proposals(*, decided: bool) -> None:
    """List pending proposals, oldest day first."""
    with caller_as(OPERATOR) as caller:
        output.wide_result(proposals.listed(caller, decided=decided), pipe_width=160)


@proposal.command("show")
@_ID
def show_proposal(proposal_id: str) -> None:
    """Show what a proposal changes."""
    with caller_as(OPERATOR) as caller:
        found = proposals.get_proposal(caller, proposal_id)
    output.result(proposals.shown(found), **fields_of(found))


@proposal.command()
@_ID
@AS
@YES
def approve(proposal_id: str, person: str, *, yes: bool) -> None:
    """Approve a proposal.

    The command shows the change and then applies it immediately, exactly once. The approver must not be the person who
    proposed it.
    """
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
    with caller_as(person) as caller:
        found = proposals.get_proposal(caller, proposal_id)
        confirm_at_terminal(f"This rejects what {found.maker} has proposed: {found.what}.", yes=yes)
        output.result(proposals.decide(caller, found, approve=False))


proposal.add_command(alias(reject, "refuse"))
