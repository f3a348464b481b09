"""Implements `kibubu proposal`: lists proposals, shows what one changes, and records the approver's decision."""

from __future__ import annotations

import difflib

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.output import Report, fields_of, utc
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.proposals import all_proposals

_STATES = {
    config_pb2.PROPOSAL_STATE_WAITS: "waits",
    config_pb2.PROPOSAL_STATE_APPROVED: "approved",
    config_pb2.PROPOSAL_STATE_REFUSED: "refused",
    config_pb2.PROPOSAL_STATE_LAPSED: "nobody decided in time",
}


def pending_report(what: str, proposal_id: str) -> Report:
    """Return a report that says that a change needs a second approver, and how to approve it."""
    return Report(
        f"{what} waits for another person: proposal {proposal_id}\n"
        f"  another operator can inspect it with: {command_name()} proposal show {proposal_id}\n"
        f"  and approve it with: {command_name()} proposal approve {proposal_id} --as NAME (or reject)",
        status="waits",
        proposal_id=proposal_id,
    )


def listed(caller: Caller, *, decided: bool) -> Report:
    from rich.table import Table

    found = list(all_proposals(caller, decided=decided))
    table = Table("proposal", "what", "by", "since (UTC)", "state")  # A proposal may concern several countries.
    for one in found:
        state = _STATES[one.state] + (f" by {one.checker}" if one.checker else "")
        table.add_row(one.proposal_id, one.what, one.maker, utc(one.propose_time_ns, "%d/%m/%Y %H:%M"), state)
    return Report(table, proposals=found)


def get_proposal(caller: Caller, proposal_id: str) -> config_pb2.Proposal:
    """Return the proposal with this ID. Raises KibubuError if it does not exist."""
    request = config_pb2.GetProposalRequest(proposal_id=proposal_id)
    answer = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetProposal, request)
    if not answer.found:
        raise KibubuError(f"there is no proposal {proposal_id}")
    return answer.proposal


def shown(one: config_pb2.Proposal) -> str:
    """Describe a proposal, with a diff against the current state."""
    lines = [f"{one.what}: proposed by {one.maker} on {utc(one.propose_time_ns, '%d/%m/%Y %H:%M:%S')} UTC"]
    lines.append(f"  {_STATES[one.state]}" + (f" by {one.checker}: {one.outcome}" if one.checker else ""))
    lines += [f"  reason: {one.rejection_reason}"] if one.rejection_reason else []
    lines += [f"  {fact.name}: {fact.value}" + f" (now: {fact.before})" * bool(fact.before) for fact in one.facts]
    if one.now:
        changes = difflib.unified_diff(one.now.splitlines(), one.asked.splitlines(), "now", "proposed", lineterm="")
        lines += list(changes) or ["  nothing would change"]
    else:
        lines += [f"+{line}" for line in one.asked.splitlines()]
    return "\n".join(lines)


def decide(caller: Caller, one: config_pb2.Proposal, *, approve: bool) -> Report:
    """Approve or reject exactly the given proposal.

    Raises KibubuError if it ends in another state or fails to apply.
    """
    request = config_pb2.DecideProposalRequest(proposal_id=one.proposal_id, digest=one.digest, approve=approve)
    one = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).DecideProposal, request).proposal
    line = f"{one.what}: {_STATES[one.state]} by {one.checker}"
    if (one.state == config_pb2.PROPOSAL_STATE_APPROVED) != approve:
        raise KibubuError(f"{line} already")
    if approve and one.outcome != "ok":
        raise KibubuError(f"{line}, but nothing changed: {one.outcome}; it must be proposed again")
    return Report(line, **fields_of(one))
