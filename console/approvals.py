"""This module serves the maker-checker pages: pending approvals, and the decision on a proposal or a reversal.

The amount of a pending reversal is on hold. The ledger's summary of a proposal is translated here, and unknown text
stays in English.
"""

from __future__ import annotations

import difflib
import re

from kibubu.bulk.v1 import bulk_pb2
from kibubu.config.v1 import config_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.errors import already_decided, not_found, refused_by_ledger
from console.finance import floats, interest_pages, reconciliation_pages
from console.finance.bank import adjustments
from console.finance.setting_pages import allowances_minor
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import batches as bulk
from kibubu_shared.admin.access.console_users import ANALYST, CARE, FINANCE, OPERATIONS
from kibubu_shared.admin.proposals import all_proposals
from node.ledger.statuses import Status

PROPOSAL_KINDS = {
    "api_key": N_("API key"), "api_account": N_("Business account"), "identity": N_("ID correction"),
    "new_account": N_("New account"), "overdraft": N_("Overdraft limit"), "pin": N_("New PIN"),
    "tier": N_("Change tier"), "number": N_("Detach a number"), "unfreeze": N_("Unfreeze"), "unblock": N_("Unblock"),
    "close": N_("Close the account"), "flags": N_("Account settings"), "transfer": N_("Transfer by the operator"),
    "fraud_list": N_("Fraud list"),
    "issue": N_("Issue float"), "redemption": N_("Redeem float"),
}  # fmt: skip
_DOCUMENTS = {
    "tariff": N_("Tariff {key}"), "tiers": N_("Tiers"), "rates": N_("Exchange rate {key}"),
    "interest": N_("Interest {key}"), "allowances": N_("Daily allowance without approval, {key}"),
    "protection": N_("Customer protection {key}"),
}  # fmt: skip
# The names of facts that no other page uses, so that they reach the catalogues.
_NAMES = (
    N_("Accounts"), N_("Requests a second"), N_("Identical requests"), N_("May collect from its own accounts"),
    N_("New secret"), N_("Approval needed above"), N_("Reason for the freeze"), N_("Warning"), N_("Similar float"),
)  # fmt: skip
_UNLIMITED = (N_("No daily limit"), N_("No limit"), N_("No payment needs approval"))
_VALUES = frozenset({
    *_UNLIMITED, N_("Yes"), N_("No"), N_("Not recorded"), N_("Not listed"), N_("Treated as retries"), N_("Rejected"),
    N_("Paid again"), N_("Collect"), N_("Pay out"), N_("Read"), N_("Reverse"), N_("Approve"),
    N_("This is a cheque. Check that it has cleared."), N_("This line may be reversed, or may reverse another."),
    N_("Other float may be for the same bank line."), N_("The bank gave this line no reference."),
})  # fmt: skip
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
_REVERSAL_ROLES = (CARE, FINANCE)


def document_of(proposal: config_pb2.Proposal) -> tuple[str, str]:
    """Return the kind and key of the proposal's document, or empty strings if it does not change a document."""
    words = proposal.what.split(" ")
    return (words[1], words[2]) if len(words) == 3 and words[0] == "document" else ("", "")


def title_of(ctx: RequestContext, proposal: config_pb2.Proposal) -> str:
    if proposal.kind in PROPOSAL_KINDS:
        return f"{ctx.say(PROPOSAL_KINDS[proposal.kind])}: {proposal.subject}"
    kind, key = document_of(proposal)
    return ctx.say(_DOCUMENTS[kind], key=key) if kind in _DOCUMENTS else proposal.what


def facts_of(ctx: RequestContext, proposal: config_pb2.Proposal) -> list[tuple[str, str, str, bool]]:
    """Return each fact's name, its value, the value that it replaces, and whether the checker should notice it."""

    def translated(text: str) -> str:
        return "; ".join(ctx.say(one) if one in _VALUES else one for one in text.split("; "))

    return [
        (
            ctx.say(one.name), translated(one.value), translated(one.before),
            bool(one.before) or one.name == "Warning" or any(words in one.value for words in _UNLIMITED),
        )
        for one in proposal.facts
    ]  # fmt: skip


@pages.get("/approvals", _ROLES)
def _approvals(ctx: RequestContext) -> Response:
    """List the pending requests, oldest first, or the last week's decided proposals, newest first."""
    decided = bool(ctx.text("decided"))
    found = (one for one in all_proposals(ctx.caller, decided=decided) if _may_see(ctx, one))
    wanted = (one for one in found if (one.state != config_pb2.PROPOSAL_STATE_WAITS) == decided)
    reversals, batches, of_bank = review_pb2.ListReversalsResponse(), list[bulk_pb2.Batch](), []
    if not decided and ctx.role != ANALYST:
        reversals = ctx.ask(review_pb2.ListReversalsRequest(page_size=PAGE_ROWS, skip=paging.skip(ctx, "reversals")))
    if not decided and ctx.role in _APPROVERS:
        batches = [one for one in bulk.all_batches(ctx.caller) if one.state == bulk_pb2.BATCH_STATE_SUBMITTED]
        of_bank = [*adjustments.pending(ctx.parts.records, ctx.parts.time_ns())]
    return ctx.page(
        "approvals/list.html", decided=decided, STATES=STATES, title_of=title_of,
        proposals=paging.by_offset(ctx, sorted(wanted, key=lambda one: one.propose_time_ns, reverse=decided)),
        reversals=paging.by_skip(ctx, reversals.reversals, reversals.waiting_total, "reversals"),
        reversals_total=reversals.waiting_total, batches=paging.by_offset(ctx, batches, "batches"),
        adjustments=paging.by_offset(ctx, of_bank, "adjustments"), ADJUSTMENTS=reconciliation_pages.ADJUSTMENT_KINDS,
    )  # fmt: skip


def _may_see(ctx: RequestContext, proposal: config_pb2.Proposal) -> bool:
    is_of_analysts = ctx.role == ANALYST and proposal.kind == "fraud_list"
    return ctx.role in _APPROVERS or is_of_analysts or proposal.maker == ctx.login.name


def _found(ctx: RequestContext) -> config_pb2.Proposal:
    request = config_pb2.GetProposalRequest(proposal_id=ctx.in_path("key"))
    proposal: config_pb2.Proposal = ctx.ask_existing(request).proposal
    if not _may_see(ctx, proposal):
        raise not_found()
    return proposal


@pages.get("/proposals/{key}", _ROLES)
def _proposal(ctx: RequestContext) -> Response:
    proposal = _found(ctx)
    waits, (kind, key) = proposal.state == config_pb2.PROPOSAL_STATE_WAITS, document_of(proposal)
    check = interest_pages.check_of(ctx, key, proposal.asked) if kind == "interest" and waits else None
    reason = ctx.parts.audit_log.last_detail(f"/proposals/{proposal.proposal_id}", "proposed")
    return ctx.page(
        "approvals/proposal.html", proposal=proposal, title=title_of(ctx, proposal), state=STATES[proposal.state],
        evidence=floats.evidence_for(ctx, proposal) if waits else None,
        waits=waits, check=check, facts=facts_of(ctx, proposal), fraud_report=_FRAUD_REPORT.search(proposal.what),
        lines=_difference(proposal.now, proposal.asked), effects=_effects(ctx, proposal) if waits else None,
        reason=reason, is_own=proposal.maker == ctx.login.name,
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
def _decide_proposal(ctx: RequestContext) -> Response:
    """Approve or reject a proposal.

    The form carries the digest of what the checker saw, and the leader accepts no other.
    """
    proposal, approve = _found(ctx), ctx.text("decision") == "approve"
    if not approve and proposal.maker != ctx.login.name:
        ctx.require_reason()
    kind, key = document_of(proposal)
    if approve and proposal.state == config_pb2.PROPOSAL_STATE_WAITS:
        if kind == "interest":
            interest_pages.require_checked(ctx, key, proposal.asked)
        floats.require_unused(ctx, proposal)
    request = config_pb2.DecideProposalRequest(
        proposal_id=proposal.proposal_id, digest=ctx.text("digest"), approve=approve
    )
    decided = ctx.ask(request).proposal
    if decided.checker != ctx.login.name or (decided.state == config_pb2.PROPOSAL_STATE_APPROVED) != approve:
        raise already_decided()
    here = f"/proposals/{proposal.proposal_id}"
    if approve and decided.outcome != "ok":
        raise refused_by_ledger(decided.outcome)
    if approve and kind == "interest":
        interest_pages.reserve_evidence(ctx, key, proposal.asked)
    detail = "; ".join(filter(None, (title_of(ctx, proposal), ctx.reason)))
    about = map(int, _ACCOUNT_NUMBER.findall(proposal.what + proposal.asked))
    ctx.record("approved" if approve else "refused", here, detail, about=about)
    return ctx.done(here, N_("The change has been applied.") if approve else N_("The request was rejected."))


@pages.get("/reversals/{id}", (*_REVERSAL_ROLES, OPERATIONS))
def _reversal(ctx: RequestContext) -> Response:
    payment_id = ctx.id_in_path()
    if not (waiting := ctx.ask(review_pb2.ListReversalsRequest(payment_id=payment_id)).reversals):
        if ctx.problem:
            raise already_decided()
        return ctx.done(f"/stories/{payment_id.hex()}")
    reversal, here = waiting[0], f"/reversals/{payment_id.hex()}"
    original = ctx.ask(payments_pb2.LookupPaymentRequest(payment_id=reversal.original_payment_id))
    reason = ctx.parts.audit_log.last_detail(here, "proposed")
    is_own = reversal.maker == ctx.login.name
    alone_minor = allowances_minor(ctx, currency_of(reversal.currency))["reversal"] if is_own else 0
    if original.payment.payee_currency:  # the reversal of a remittance always needs a second approver
        alone_minor = 0
    back_minor = reversal.amount_minor + reversal.fee_minor
    ctx.record("looked", here)
    return ctx.page(
        "approvals/reversal.html", reversal=reversal, original=original, reason=reason,
        is_own=is_own, may_decide=ctx.role in _REVERSAL_ROLES and (not is_own or alone_minor >= back_minor),
        approvals=ctx.parts.audit_log.newest(subject=here, action="approved", count=1),
        refused=review_pb2.REVIEW_STATE_REFUSED,
    )  # fmt: skip


@pages.post("/reversals/{id}", _REVERSAL_ROLES, back=_reversal)
def _decide_reversal(ctx: RequestContext) -> Response:
    payment_id, approve = ctx.id_in_path(), ctx.text("decision") == "approve"
    if not approve:
        ctx.require_reason()
    verdict = review_pb2.VERDICT_RELEASE if approve else review_pb2.VERDICT_REFUSE
    request = review_pb2.DecideReversalRequest(payment_id=payment_id, verdict=verdict)
    status, here = ctx.ask(request).status, f"/reversals/{payment_id.hex()}"
    if status not in (Status.OK, Status.WAITS_FOR_ANOTHER_PERSON):
        raise already_decided()
    outcome = Outcome.DONE if status == Status.OK else Outcome.PENDING
    ctx.record("approved" if approve else "refused", here, ctx.reason, outcome)
    if status == Status.WAITS_FOR_ANOTHER_PERSON:  # the payer requested it, so two members of staff must approve
        return ctx.done(here, N_("The request is pending approval."))
    done = N_("The money was returned to the payer.") if approve else N_("The money stays with the recipient.")
    return ctx.done(f"/stories/{payment_id.hex()}", done)
