"""This module serves the queue of customers' fraud reports, and the page on which an analyst decides one."""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from starlette.responses import Response

from console.errors import RefusedError, not_found
from console.fraud import money_path
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import READERS
from console.web import flows, paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import ANALYST
from kibubu_shared.admin.money import money

pages = Pages()


@pages.get("/fraud-reports", (ANALYST,))
def _queue(ctx: RequestContext) -> Response:
    request = pb.ListFraudReportsRequest(
        all=bool(ctx.text("all")), unrecovered=bool(ctx.text("unrecovered")), page_size=PAGE_ROWS, skip=paging.skip(ctx)
    )
    found = ctx.ask(request)
    return ctx.page("fraud/reports.html", reports=paging.by_skip(ctx, found.reports, found.total))


def _found(ctx: RequestContext) -> pb.FraudReport:
    answer: pb.GetFraudReportResponse = ctx.ask(pb.GetFraudReportRequest(number=ctx.number_in_path()))
    if not answer.found:
        raise not_found()
    return answer.report


def _accounts_of(report: pb.FraudReport) -> set[int]:
    return {report.account_number, *(one.to_account for one in report.path)}


def _recipients(report: pb.FraudReport) -> dict[int, pb.PathStep]:
    """Return a payment to each account at which the report can hold money."""
    return {one.to_account: one for one in report.path if one.depth <= 2 and not (one.is_exit or one.is_cancelled)}


@pages.get("/fraud-reports/{number}", READERS)
def _report(ctx: RequestContext) -> Response:
    report = _found(ctx)
    here, (picture, received) = f"/fraud-reports/{report.number}", money_path.picture_of(report)
    calls = ctx.parts.audit_log.newest(subject=here, action="reported_fraud", count=1)
    ctx.record("looked", here, report.name, about=[report.account_number])
    return ctx.page(
        "fraud/report.html", report=report, here=here, flows=flows, picture=picture, received=received,
        recipients=_recipients(report), statement=calls[0]["detail"] if calls else "", pb=pb,
    )  # fmt: skip


@pages.post("/fraud-reports/{number}", (ANALYST,), back=_report)
def _decide(ctx: RequestContext) -> Response:
    """Uphold or reject a report. Another analyst's decision is replaced only if the form showed it."""
    report, comment = _found(ctx), ctx.needed("comment")
    here, upholds = f"/fraud-reports/{report.number}", ctx.choice("decision", ("approve", "refuse")) == "approve"
    if report.analyst not in ("", ctx.login.name) and ctx.text("decided_ns") != str(report.decide_time_ns):
        raise RefusedError(N_("This has already been decided. Nothing was changed."))
    request = pb.DecideFraudReportRequest(
        request_id=ctx.request_id, number=report.number, comment=comment,
        state=pb.REPORT_STATE_UPHELD if upholds else pb.REPORT_STATE_REJECTED,
        spared_accounts=[one for one in _recipients(report) if upholds and ctx.text(f"spare_{one}")],
    )  # fmt: skip
    if not upholds:
        facts = [(N_("On hold"), money(report.currency, report.held_minor)), (N_("Reason"), comment)]
        ctx.confirm(N_("Reject this report?"), facts, here, remark=N_("The recipients can then use the held money."))
    ctx.ask(request)
    ctx.record("approved" if upholds else "refused", here, comment, about=_accounts_of(report))
    return ctx.done(here, N_("The change has been applied."))


@pages.post("/fraud-reports/{number}/payout", (ANALYST,), back=_report)
def _propose_payout(ctx: RequestContext) -> Response:
    report, payout = _found(ctx), ctx.choice("payout", ("return", "reimburse"))
    reason = ctx.needed(f"{payout}_reason")
    request = pb.ProposeFraudPayoutRequest(request_id=ctx.request_id, number=report.number)
    if payout == "reimburse":
        request.reimburses, request.amount_minor = True, ctx.amount_minor("amount", currency_of(report.currency))
    proposal = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", proposal, reason, about=_accounts_of(report))
    return ctx.done(proposal, N_("The request is pending approval."))
