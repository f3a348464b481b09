"""This module serves the list of pending approvals, and the page on which a checker reviews and decides a proposal."""

from __future__ import annotations

import difflib
import re

from kibubu.bulk.v1 import bulk_pb2
from kibubu.config.v1 import config_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.approvals.summaries import document_of, facts_of, title_of
from console.errors import RefusedError, not_found
from console.finance import floats, interest_pages, match_pages
from console.finance.bank import adjustments
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.console_users import ANALYST, CARE, FINANCE, OPERATIONS
from kibubu_shared.admin.bulk import batches as bulk
from kibubu_shared.admin.proposals import all_proposals

pages = Pages()
_ACCOUNT_NUMBER = re.compile(r"\(#([0-9]{1,18})\)")  # follows each name in a node's summary
_FRAUD_REPORT = re.compile(r" for fraud report ([0-9]+)$")  # An earlier match would be in a name.
_APPROVERS = (FINANCE, OPERATIONS)
_ROLES = (CARE, ANALYST, *_APPROVERS)
STATES = {
    config_pb2.PROPOSAL_STATE_WAITS: (N_("Pending approval"), "wait"),
    config_pb2.PROPOSAL_STATE_APPROVED: (N_("Approved"), "good"),
    config_pb2.PROPOSAL_STATE_REFUSED: (N_("Rejected"), "bad"),
    config_pb2.PROPOSAL_STATE_LAPSED: (N_("Expired"), ""),
}


@pages.get("/approvals", _ROLES)
def _approvals(ctx: RequestContext) -> Response:
    """List the pending requests, oldest first, or the last week's decided proposals, newest first."""
    decided = bool(ctx.text("decided"))
    found = (one for one in all_proposals(ctx.caller, decided=decided) if _may_see(ctx, one))
    wanted = (one for one in found if (one.state != config_pb2.PROPOSAL_STATE_WAITS) == decided)
    reversals, batches = review_pb2.ListReversalsResponse(), list[bulk_pb2.Batch]()
    if not decided and ctx.role != ANALYST:
        reversals = ctx.ask(review_pb2.ListReversalsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx, "reversals")))
    if not decided and ctx.role in _APPROVERS:
        batches = [one for one in bulk.all_batches(ctx.caller) if one.state == bulk_pb2.BATCH_STATE_SUBMITTED]
    of_bank = (
        adjustments.pending(ctx.parts.records, ctx.parts.time_ns()) if not decided and ctx.role in _APPROVERS else []
    )
    return ctx.page(
        "approvals/list.html", decided=decided, STATES=STATES, title_of=title_of,
        proposals=paging.by_offset(ctx, sorted(wanted, key=lambda one: one.propose_time_ns, reverse=decided)),
        reversals=paging.by_skip(ctx, reversals.reversals, reversals.waiting_total, "reversals"),
        reversals_total=reversals.waiting_total, batches=paging.by_offset(ctx, batches, "batches"),
        adjustments=paging.by_offset(ctx, of_bank, "adjustments"), ADJUSTMENTS=match_pages.KINDS,
    )  # fmt: skip


def _may_see(ctx: RequestContext, proposal: config_pb2.Proposal) -> bool:
    is_of_analysts = ctx.role == ANALYST and proposal.kind == "fraud_list"
    return ctx.role in _APPROVERS or is_of_analysts or proposal.maker == ctx.login.name


def _found(ctx: RequestContext) -> config_pb2.Proposal:
    answer = ctx.ask(config_pb2.GetProposalRequest(proposal_id=ctx.in_path("key")))
    if not answer.found or not _may_see(ctx, answer.proposal):
        raise not_found()
    proposal: config_pb2.Proposal = answer.proposal
    return proposal


@pages.get("/proposals/{key}", _ROLES)
def _proposal(ctx: RequestContext) -> Response:
    proposal = _found(ctx)
    waits, (kind, key) = proposal.state == config_pb2.PROPOSAL_STATE_WAITS, document_of(proposal)
    check = interest_pages.check_of(ctx, key, proposal.asked) if kind == "interest" and waits else None
    reasons = ctx.parts.audit_log.newest(subject=f"/proposals/{proposal.proposal_id}", action="proposed", count=1)
    return ctx.page(
        "approvals/proposal.html", proposal=proposal, title=title_of(ctx, proposal), state=STATES[proposal.state],
        evidence=floats.evidence_for(ctx, proposal) if waits else None,
        waits=waits, check=check, facts=facts_of(ctx, proposal), fraud_report=_FRAUD_REPORT.search(proposal.what),
        lines=_difference(proposal.now, proposal.asked), effects=_effects(ctx, proposal) if waits else None,
        reason=reasons[0]["detail"] if reasons else "", is_own=proposal.maker == ctx.login.name,
    )  # fmt: skip


def _difference(now: str, asked: str) -> list[tuple[str, str]]:
    """Return the lines of a diff, each with its sign: "-", "+" or "". Lines far from a change are left out."""
    lines = difflib.unified_diff(now.splitlines(), asked.splitlines(), lineterm="", n=6)
    return [("", "…") if line[0] == "@" else (line[0].strip(), line[1:]) for line in list(lines)[3:]]


def _effects(ctx: RequestContext, proposal: config_pb2.Proposal) -> config_pb2.PreviewDocumentResponse | None:
    """Return the leader's description of how a proposed document changes the current settings."""
    kind, key = document_of(proposal)
    if kind not in ("tariff", "tiers", "rates", "allowances", "protection") or ctx.role not in _APPROVERS:
        return None
    request = config_pb2.PreviewDocumentRequest(kind=kind, key=key, body=proposal.asked.encode())
    try:
        preview: config_pb2.PreviewDocumentResponse = ctx.ask(request)
    except KibubuError as error:
        return config_pb2.PreviewDocumentResponse(changes=[str(error)], unusual=[str(error)])
    return preview


@pages.post("/proposals/{key}", _ROLES, back=_proposal)
def _decide(ctx: RequestContext) -> Response:
    """Approve or reject a proposal.

    The form carries the digest of what the checker saw, and the leader accepts no other.
    """
    proposal, approve = _found(ctx), ctx.text("decision") == "approve"
    if not approve and proposal.maker != ctx.login.name:
        ctx.require_reason()
    kind, key = document_of(proposal)
    if approve and kind == "interest" and proposal.state == config_pb2.PROPOSAL_STATE_WAITS:
        interest_pages.require_checked(ctx, key, proposal.asked)
    if approve and proposal.state == config_pb2.PROPOSAL_STATE_WAITS:
        floats.require_unused(ctx, proposal)
    request = config_pb2.DecideProposalRequest(
        proposal_id=proposal.proposal_id, digest=ctx.text("digest"), approve=approve
    )
    decided = ctx.ask(request).proposal
    if decided.checker != ctx.login.name or (decided.state == config_pb2.PROPOSAL_STATE_APPROVED) != approve:
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    here = f"/proposals/{proposal.proposal_id}"
    if approve and decided.outcome != "ok":
        raise RefusedError(N_("The ledger rejected the request: {rule}."), rule=decided.outcome.replace("_", " "))
    if approve and kind == "interest":
        interest_pages.reserve_evidence(ctx, key, proposal.asked)
    detail = "; ".join(filter(None, (title_of(ctx, proposal), ctx.reason)))
    about = map(int, _ACCOUNT_NUMBER.findall(proposal.what + proposal.asked))
    ctx.record("approved" if approve else "refused", here, detail, about=about)
    return ctx.done(here, N_("The change has been applied.") if approve else N_("The request was rejected."))
