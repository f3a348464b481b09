"""This module serves the analysts' findings: labels, the allow, hold and block lists, and fraud reports."""

from __future__ import annotations

import tomllib
from datetime import timedelta

import tomli_w
from kibubu.config.v1 import config_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.payments.v1 import payments_pb2
from starlette.responses import Response

from console.errors import RefusedError, already_decided, refused_by_ledger
from console.fraud import charts
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import READERS
from console.web import flows, paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import ANALYST
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS

pages = Pages()
LABELS = {"fraud": (N_("Fraud"), "bad"), "honest": (N_("Not fraud"), "good")}
SOURCES = {
    "confirmed": N_("Confirmed by an investigation"), "customer_report": N_("Reported by the customer"),
    "reversal": N_("Found during a reversal"),
}  # fmt: skip
LISTS = {"refuse": (N_("Block list"), "bad"), "hold": (N_("Hold list"), "wait"), "allow": (N_("Allow list"), "good")}
_LABEL, _LISTED_DAYS = "fraud_label", 30


@pages.get("/labels/{id}", (ANALYST,))
def _label_form(ctx: RequestContext) -> Response:
    found = ctx.ask_existing(payments_pb2.LookupPaymentRequest(payment_id=ctx.id_in_path()))
    stored = ctx.ask(config_pb2.GetDocumentRequest(kind=_LABEL, key=found.payment.payment_id.hex())).document
    return ctx.page(
        "fraud/label.html", payment=found.payment, outcome=found.outcome, stored=stored,
        label=tomllib.loads(stored.body.decode()), LABELS=LABELS, SOURCES=SOURCES,
    )  # fmt: skip


@pages.post("/labels/{id}", (ANALYST,), back=_label_form)
def _label(ctx: RequestContext) -> Response:
    label, source = ctx.choice("label", LABELS), ctx.choice("source", SOURCES)
    comment = ctx.needed("comment")
    found = ctx.ask_existing(payments_pb2.LookupPaymentRequest(payment_id=ctx.id_in_path()))
    key, amount = found.payment.payment_id.hex(), money(found.payment.currency, found.payment.amount_minor)
    body = tomli_w.dumps({"label": label, "source": source, "comment": comment}).encode()
    answer = ctx.ask(config_pb2.PutDocumentRequest(request_id=ctx.request_id, kind=_LABEL, key=key, body=body))
    if answer.status == COMMAND_WAITS:
        return ctx.proposed(answer.proposal_id, comment)
    if answer.status not in COMMAND_DONE:
        raise refused_by_ledger(answer.status_name)
    ctx.record(f"marked_{label}", f"/stories/{key}", f"{found.outcome.receipt} {amount}: {comment}".strip())
    return ctx.done(f"/labels/{key}", N_("The label was saved. No money was moved."))


@pages.get("/lists", (ANALYST,))
def _lists(ctx: RequestContext) -> Response:
    entries, typed = ctx.ask(config_pb2.GetFraudListsRequest()).entries, ctx.text("find")
    phones = {normalised(typed, letters) for letters in ctx.currencies}
    wanted = [one for one in entries if not typed or one.msisdn in phones or typed in one.msisdn]
    until = ctx.today + timedelta(days=_LISTED_DAYS)
    return ctx.page("fraud/lists.html", entries=paging.by_offset(ctx, wanted[::-1]), LISTS=LISTS, until=until)


@pages.post("/lists", (ANALYST,), back=_lists)
def _add(ctx: RequestContext) -> Response:
    phone, verdict, until = ctx.phone(ctx.currency.letters), ctx.choice("verdict", LISTS), ctx.day("until")
    if until < ctx.today:
        raise RefusedError(N_("This date must not be in the past."), field="until")
    entry = config_pb2.FraudListEntry(msisdn=phone, verdict=verdict, until=str(until))
    return _change(ctx, entry, ctx.needed("reason"))


@pages.post("/lists/remove", (ANALYST,), back=_lists)
def _remove(ctx: RequestContext) -> Response:
    msisdn = ctx.needed("msisdn")
    ctx.confirm(N_("Take this number off the lists?"), [(N_("Phone"), msisdn)], "/lists", asks_reason=True)
    return _change(ctx, config_pb2.FraudListEntry(msisdn=msisdn), ctx.reason)


def _change(ctx: RequestContext, entry: config_pb2.FraudListEntry, reason: str) -> Response:
    proposal_id = ctx.ask(config_pb2.ChangeFraudListRequest(request_id=ctx.request_id, entry=entry)).proposal_id
    if proposal_id:
        return ctx.proposed(proposal_id, reason)
    change = f"{entry.verdict} until {entry.until}" if entry.verdict else "removed"
    ctx.record("changed_list", "/lists", f"{entry.msisdn} {change}: {reason}")
    return ctx.done("/lists", N_("The change has been applied."))


@pages.get("/fraud-reports", (ANALYST,))
def _report_queue(ctx: RequestContext) -> Response:
    request = pb.ListFraudReportsRequest(
        all=bool(ctx.text("all")), unrecovered=bool(ctx.text("unrecovered")), page_size=PAGE_ROWS, skip=paging.skip(ctx)
    )
    found = ctx.ask(request)
    return ctx.page("fraud/reports.html", reports=paging.by_skip(ctx, found.reports, found.total))


def _found_report(ctx: RequestContext) -> pb.FraudReport:
    report: pb.FraudReport = ctx.ask_existing(pb.GetFraudReportRequest(number=ctx.number_in_path())).report
    return report


def _accounts_of(report: pb.FraudReport) -> set[int]:
    return {report.account_number, *(one.to_account for one in report.path)}


def _recipients(report: pb.FraudReport) -> dict[int, pb.PathStep]:
    """Return a payment to each account at which the report can hold money."""
    return {one.to_account: one for one in report.path if one.depth <= 2 and not (one.is_exit or one.is_cancelled)}


@pages.get("/fraud-reports/{number}", READERS)
def _report(ctx: RequestContext) -> Response:
    report = _found_report(ctx)
    here, (picture, received) = f"/fraud-reports/{report.number}", charts.money_path_of(report)
    statement = ctx.parts.audit_log.last_detail(here, "reported_fraud")
    ctx.record("looked", here, report.name, about=[report.account_number])
    return ctx.page(
        "fraud/report.html", report=report, here=here, flows=flows, picture=picture, received=received,
        recipients=_recipients(report), statement=statement, pb=pb,
    )  # fmt: skip


@pages.post("/fraud-reports/{number}", (ANALYST,), back=_report)
def _decide_report(ctx: RequestContext) -> Response:
    """Uphold or reject a report. Another analyst's decision is replaced only if the form showed it."""
    report, comment = _found_report(ctx), ctx.needed("comment")
    here, upholds = f"/fraud-reports/{report.number}", ctx.choice("decision", ("approve", "refuse")) == "approve"
    if report.analyst not in ("", ctx.login.name) and ctx.text("decided_ns") != str(report.decide_time_ns):
        raise already_decided()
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
    report, payout = _found_report(ctx), ctx.choice("payout", ("return", "reimburse"))
    reason = ctx.needed(f"{payout}_reason")
    request = pb.ProposeFraudPayoutRequest(request_id=ctx.request_id, number=report.number)
    if payout == "reimburse":
        request.reimburses, request.amount_minor = True, ctx.amount_minor("amount", currency_of(report.currency))
    return ctx.proposed(ctx.ask(request).proposal_id, reason, about=_accounts_of(report))
