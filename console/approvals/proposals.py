"""This module serves the list of pending approvals, and the page on which a checker reviews and decides a proposal."""

from __future__ import annotations

import difflib
from itertools import islice

from kibubu.bulk.v1 import bulk_pb2
from kibubu.config.v1 import config_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.errors import RefusedError, not_found
from console.finance import interest_pages
from console.languages import N_, Sentence
from console.limits import LONG_LIST_MAX
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import CARE, FINANCE, OPERATIONS
from kibubu_admin.bulk import batches as bulk
from kibubu_client.errors import KibubuError

pages = Pages()
_ROLES = (CARE, FINANCE, OPERATIONS)
STATES = {
    config_pb2.PROPOSAL_STATE_WAITS: (N_("Pending approval"), "wait"),
    config_pb2.PROPOSAL_STATE_APPROVED: (N_("Approved"), "good"),
    config_pb2.PROPOSAL_STATE_REFUSED: (N_("Rejected"), "bad"),
    config_pb2.PROPOSAL_STATE_LAPSED: (N_("Expired"), ""),
}
_DOCUMENTS = {
    "tariff": N_("Tariff {key}"), "tiers": N_("Tiers"), "rates": N_("Exchange rate {key}"),
    "interest": N_("Interest {key}"),
    "allowances": N_("Daily allowance without approval, {key}"), "api_key": N_("API key {key}"),
}  # fmt: skip
_AS_IT_IS = "{what}"


@pages.get("/approvals", _ROLES)
def _approvals(ctx: RequestContext) -> Response:
    def listed(*, decided: bool) -> list[config_pb2.Proposal]:
        found = ctx.ask(config_pb2.ListProposalsRequest(decided=decided)).proposals
        own = (one for one in found if ctx.role != CARE or one.maker == ctx.login.name)
        return sorted(own, key=lambda one: one.propose_time_ns)

    decided = [one for one in listed(decided=True) if one.state != config_pb2.PROPOSAL_STATE_WAITS]
    reversals = ctx.ask(review_pb2.ListReversalsRequest(page_size=LONG_LIST_MAX))
    batches = bulk.all_batches(ctx.caller) if ctx.role != CARE else iter(())
    return ctx.page(
        "approvals/list.html", waiting=listed(decided=False), decided=decided[::-1][:10], reversals=reversals,
        STATES=STATES, title_of=title_of,
        batches=list(islice((one for one in batches if one.state == bulk_pb2.BATCH_STATE_SUBMITTED), LONG_LIST_MAX)),
    )  # fmt: skip


def _found(ctx: RequestContext) -> config_pb2.Proposal:
    answer = ctx.ask(config_pb2.GetProposalRequest(proposal_id=ctx.in_path("key")))
    if not answer.found or (ctx.role == CARE and answer.proposal.maker != ctx.login.name):
        raise not_found()
    proposal: config_pb2.Proposal = answer.proposal
    return proposal


@pages.get("/proposals/{key}", _ROLES)
def _proposal(ctx: RequestContext) -> Response:
    proposal = _found(ctx)
    waits, (kind, key) = proposal.state == config_pb2.PROPOSAL_STATE_WAITS, _document_of(proposal)
    check = interest_pages.check_of(ctx, key, proposal.asked) if kind == "interest" and waits else None
    reasons = ctx.parts.audit_log.newest(subject=f"/proposals/{proposal.proposal_id}", action="proposed", count=1)
    return ctx.page(
        "approvals/proposal.html", proposal=proposal, title=title_of(proposal), state=STATES[proposal.state],
        waits=waits, check=check,
        lines=_difference(proposal.now, proposal.asked), effects=_effects(ctx, proposal) if waits else None,
        reason=reasons[0]["detail"] if reasons else "", is_own=proposal.maker == ctx.login.name,
    )  # fmt: skip


def _document_of(proposal: config_pb2.Proposal) -> tuple[str, str]:
    """Return the kind and key of the proposal's document, or empty strings if it does not change a document."""
    words = proposal.what.split(" ")
    return (words[1], words[2]) if len(words) == 3 and words[0] == "document" else ("", "")


def title_of(proposal: config_pb2.Proposal) -> Sentence:
    kind, key = _document_of(proposal)
    return (
        Sentence(_DOCUMENTS[kind], {"key": key}) if kind in _DOCUMENTS else Sentence(_AS_IT_IS, {"what": proposal.what})
    )


def _difference(now: str, asked: str) -> list[tuple[str, str]]:
    """Return the lines of a diff, each with its sign: "-", "+" or "". Lines far from a change are left out."""
    lines = difflib.unified_diff(now.splitlines(), asked.splitlines(), lineterm="", n=6)
    return [("", "…") if line[0] == "@" else (line[0].strip(), line[1:]) for line in list(lines)[3:]]


def _effects(ctx: RequestContext, proposal: config_pb2.Proposal) -> config_pb2.PreviewDocumentResponse | None:
    """Return the leader's description of how a proposed document changes the current settings."""
    kind, key = _document_of(proposal)
    if kind not in ("tariff", "tiers", "rates", "allowances") or ctx.role == CARE:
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
    kind, key = _document_of(proposal)
    if approve and kind == "interest" and proposal.state == config_pb2.PROPOSAL_STATE_WAITS:
        interest_pages.require_checked(ctx, key, proposal.asked)
    request = config_pb2.DecideProposalRequest(
        proposal_id=proposal.proposal_id, digest=ctx.text("digest"), approve=approve
    )
    decided = ctx.ask(request).proposal
    if decided.checker != ctx.login.name or (decided.state == config_pb2.PROPOSAL_STATE_APPROVED) != approve:
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    here = f"/proposals/{proposal.proposal_id}"
    ctx.record("approved" if approve else "refused", here, proposal.what)
    if approve and decided.outcome != "ok":
        raise RefusedError(N_("The ledger rejected the request: {rule}."), rule=decided.outcome.replace("_", " "))
    return ctx.done(here, N_("The change has been applied.") if approve else N_("The request was rejected."))
