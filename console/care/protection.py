"""This module serves the forms that take a caller's fraud report and end a wait. The account's page shows them."""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.holdings.v1 import holdings_pb2
from starlette.responses import Response

from console.care.accounts import COURT_HOLD_ROLES, account_in_path, account_page
from console.errors import RefusedError, refused_by_ledger
from console.index.writer import handle_of
from console.labels import FRAUD_KINDS
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import CARE

pages = Pages()
_HOURS_MAX = 366 * 24
_DISPUTED = {
    "receipt": N_("Receipt"),
    "payee": N_("All payments to this number"),
    "hours": N_("All payments of this many hours"),
}
_REFUSALS = {
    "reports_not_offered": N_("Fraud reports are turned off. Freeze the account or request a reversal instead."),
    "nothing_to_report": N_("No such payment can be reported. It may be too old, or already reported."),
}


@pages.post("/accounts/{number}/fraud-report", (CARE,), back=account_page)
def _report(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    if len(given := [*filter(ctx.text, _DISPUTED)]) != 1:
        raise RefusedError(N_("Fill in exactly one of the receipt, the number and the hours."), field="receipt")
    request = pb.ReportFraudRequest(account_number=account.account_number)
    if (field := given[0]) == "hours":
        request.since_s = ctx.number(field, low=1, high=_HOURS_MAX) * 3_600
    else:
        setattr(request, field, ctx.short(field))
    facts = [(N_("Account"), f"{account.name} {handle_of(account)}"), (_DISPUTED[field], ctx.text(field))]
    return report(ctx, request, facts, f"/accounts/{account.account_number}", field)


def report(
    ctx: RequestContext, request: pb.ReportFraudRequest, facts: list[tuple[str, str]], back: str, field: str
) -> Response:
    """Complete the request from the form, and file it once the user has confirmed. A refusal is shown at `field`."""
    kinds, reason = {str(one): one for one in FRAUD_KINDS}, ctx.needed("reported_fraud_reason")
    request.request_id, request.kind = ctx.request_id, kinds[ctx.choice("fraud_kind", kinds)]
    facts = [*facts, (N_("Type"), ctx.say(FRAUD_KINDS[request.kind])), (N_("Reason"), reason)]
    remark = N_("The disputed money is put on hold now. A takeover also blocks the wallet.")
    ctx.confirm(N_("Report fraud"), facts, back, remark=remark)
    answer = ctx.ask(request)
    if answer.status_name in _REFUSALS:
        raise RefusedError(_REFUSALS[answer.status_name], field=field)
    if answer.status:
        raise refused_by_ledger(answer.status_name)
    ctx.record("reported_fraud", there := f"/fraud-reports/{answer.number}", reason, about=[request.account_number])
    return ctx.done(there, N_("Give the caller the report's number: {number}."), number=answer.number)


@pages.post("/accounts/{number}/waits/{id}", COURT_HOLD_ROLES, back=account_page)
def _propose_release(ctx: RequestContext) -> Response:
    return propose_release(ctx, ctx.id_in_path(), [account_in_path(ctx).account_number])


def propose_release(ctx: RequestContext, payment_id: bytes, accounts: list[int]) -> Response:
    reason = ctx.needed(f"{payment_id.hex()}_reason")
    request = holdings_pb2.ProposeWaitReleaseRequest(request_id=ctx.request_id, payment_id=payment_id, reason=reason)
    proposal = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", proposal, reason, about=accounts)
    return ctx.done(proposal, N_("The request is pending approval."))
