"""Defines `kibubu approvals`, one list of all requests that need a second approver."""

from __future__ import annotations

from datetime import UTC, datetime

import click

from cluster import output
from cluster.commands.shared_options import caller_as
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import OPERATOR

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
    from kibubu.config.v1 import config_pb2, config_pb2_grpc
    from rich.table import Table
    from rich.text import Text

    with caller_as(OPERATOR) as caller:
        found = caller.leader(
            lambda c: config_pb2_grpc.ConfigServiceStub(c).ListApprovals, config_pb2.ListApprovalsRequest()
        )
    cut = ", ".join(found.truncated_policies)
    table = Table(
        "policy", "ID", "summary", "maker", "created (UTC)", "expires (UTC)", caption=cut and f"More are pending: {cut}"
    )
    table.columns[1].no_wrap = True
    for one in found.approvals:
        cells = one.policy, one.request_id, one.summary, one.maker, _time(one.create_time_ns), _time(one.expire_time_ns)
        table.add_row(*map(Text, cells))
    output.wide_result(
        output.Report(table, approvals=found.approvals, truncated_policies=found.truncated_policies), pipe_width=200
    )


@approvals.command()
@click.argument("request_id")
def show(request_id: str) -> None:
    """Show a request's state, and the reason if it was rejected."""
    from kibubu.config.v1 import config_pb2, config_pb2_grpc

    from cluster.json_fields import fields_of

    with caller_as(OPERATOR) as caller:
        request = config_pb2.GetApprovalRequest(request_id=request_id)
        found = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetApproval, request).approvals
    if not found:
        raise click.ClickException(f"No approval request has the ID {request_id}.")
    lines = []
    for one in found:
        state = fields_of(one)["state"]
        lines += [f"{one.policy}: {one.summary}", f"  requested{_by(one.maker)} on {_time(one.create_time_ns)} UTC"]
        lines.append(
            f"  {_STATES.get(state, state)}{_by(one.checker)}{one.rejection_reason and ': '}{one.rejection_reason}"
        )
        if one.approvers_missing:
            command = f"{command_name()} {_COMMANDS.get(one.policy, 'proposal approve')} {one.request_id} --as NAME"
            lines.append(f"  approvals needed: {one.approvers_missing}; approve with: {command}")
    output.result("\n".join(lines), approvals=found)


def _by(person: str) -> str:
    return f" by {person}" if person else ""


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%d %H:%M}" if time_ns else "never"
