"""This module serves the page of a customer, business or agent, and the actions on it.

The actions include court holds, a caller's fraud report, and the release of a waiting payment.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable
from itertools import permutations
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.customers.v1 import customers_pb2
from kibubu.fraud_reports.v1.fraud_reports_pb2 import FraudReport, ListFraudReportsRequest, ReportFraudRequest
from kibubu.holdings.v1 import holdings_pb2
from kibubu.ledger.v1 import ledger_pb2
from starlette.responses import Response

from console.care import notes
from console.errors import RefusedError, not_found, refused_by_ledger
from console.index import queries
from console.index.writer import HOLDERS, handle_of
from console.labels import FRAUD_KINDS
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import READERS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.access.console_users import ANALYST, CARE, FINANCE, OPERATIONS, secret_of
from kibubu_shared.admin.calls import UnknownCallError
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, TIER_MAX
from node.ledger.columns import AccountFlag

pages = Pages()
# PINs of four different digits, without those that the ledger refuses as too easy.
TEMPORARY_PINS = sorted(set(map("".join, permutations("0123456789", 4))) - {"0123", "1234", "4321", "2580"})
COURT_HOLD_ROLES = (CARE, FINANCE, OPERATIONS)
_STATEMENT_LINES, _VISITS_SHOWN = 15, 10
ID_KINDS = {
    "national_id": N_("National ID"), "passport": N_("Passport"), "alien_id": N_("Foreign resident's ID"),
    "refugee_id": N_("Refugee ID"), "voter_card": N_("Voter's card"), "driving_licence": N_("Driving licence"),
}  # fmt: skip
_COURT_REFERENCE_BYTES_MAX = 32
_REPORT_HOURS_MAX = 366 * 24
_DISPUTED = {
    "receipt": N_("Receipt"),
    "payee": N_("All payments to this number"),
    "hours": N_("All payments of this many hours"),
}
_REPORT_REFUSALS = {
    "reports_not_offered": N_("Fraud reports are turned off. Freeze the account or request a reversal instead."),
    "nothing_to_report": N_("No such payment can be reported. It may be too old, or already reported."),
}


def account_in_path(ctx: RequestContext) -> ledger_pb2.Account:
    request = ledger_pb2.LookupAccountsRequest(account_numbers=[ctx.number_in_path()])
    account: ledger_pb2.Account = ctx.ask(request).accounts[0]
    if not account.account_number:
        raise not_found()
    return account


def letters_of(account: ledger_pb2.Account) -> str:
    return currency_of_ledger(account.ledger).letters


def title_of(account: ledger_pb2.Account) -> str:
    return f"{account.name} {handle_of(account)}"


@pages.get("/accounts/{number}", READERS)
def account_page(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    number, letters, is_holder = account.account_number, letters_of(account), account.kind in HOLDERS
    statement = statement_page(ctx, number, "older", _STATEMENT_LINES) if is_holder else paging.Paged([])
    with ctx.parts.index.reading() as db:
        not_made = queries.not_made_lately(db, number)
    is_care = ctx.role == CARE and is_holder
    registration = customers_pb2.GetRegistrationResponse()
    if is_care:
        registration = ctx.ask(customers_pb2.GetRegistrationRequest(account_number=number))
    try:
        holdings, reports = holdings_of(ctx, number) if is_holder else [], _fraud_reports(ctx, number)
    except UnknownCallError:  # The leader still runs release 0.3.0.
        holdings, reports = [], paging.Paged([])
    before = paging.position(ctx, "visits")
    seen = ctx.parts.audit_log.newest(subject=f"/accounts/{number}", before=before, count=_VISITS_SHOWN + 1)
    visits = paging.by_key(seen, lambda row: row["number"], "visits", _VISITS_SHOWN)
    ctx.record("looked", f"/accounts/{number}", title_of(account))
    return ctx.page(
        "care/account.html", account=account, letters=letters, handle=handle_of(account), statement=statement,
        not_made=not_made, registration=registration, visits=visits, flags=AccountFlag(account.flags), FLAG=AccountFlag,
        is_blocked=registration.standing.pin_state == customers_pb2.PIN_STATE_BLOCKED, is_care=is_care,
        may_freeze=is_holder and ctx.role in (CARE, ANALYST), tiers=_tiers(ctx, letters) if is_care else {},
        is_holder=is_holder, notes=notes.of_account(ctx, number), NOTE_STATES=notes.STATES, ID_KINDS=ID_KINDS,
        holdings=holdings, may_hold=ctx.role in COURT_HOLD_ROLES, reports=reports,
    )  # fmt: skip


def _fraud_reports(ctx: RequestContext, number: int) -> paging.Paged[FraudReport]:
    request = ListFraudReportsRequest(account_number=number, page_size=PAGE_ROWS, skip=paging.skip(ctx, "reports"))
    found = ctx.ask(request)
    return paging.by_skip(ctx, found.reports, found.total, "reports")


def holdings_of(ctx: RequestContext, number: int) -> list[holdings_pb2.Holding]:
    return [*ctx.ask(holdings_pb2.ListHoldingsRequest(account_number=number)).holdings]


def total_minor(holdings: Iterable[holdings_pb2.Holding], kind: int = holdings_pb2.HOLDING_KIND_FUNDS) -> int:
    return sum(one.amount_minor for one in holdings if one.kind == kind)


def statement_page(
    ctx: RequestContext, number: int, name: str, size: int, from_ns: int = 0, to_ns: int = 0
) -> paging.Paged[ledger_pb2.StatementLine]:
    """Return a page of the statement. It skips the empty pages that a node returns while it passes newer payments."""
    request = ledger_pb2.GetCustomerStatementRequest(
        account_number=number, page_size=size, page_token=ctx.text(name), from_time_ns=from_ns, to_time_ns=to_ns
    )
    while not (page := ctx.ask(request)).lines and page.next_page_token:
        request.page_token = page.next_page_token
    return paging.Paged(page.lines, page.next_page_token, name)


def _tiers(ctx: RequestContext, letters: str) -> dict[int, str]:
    found = ctx.ask(config_pb2.GetDocumentRequest(kind="tiers", key="tiers"))
    tiers = tomllib.loads(found.document.body.decode()).get("tier", [])
    return {one["number"]: one.get("name", "") for one in tiers if one.get("currency") == letters}


def _change(ctx: RequestContext, action: str, done: str, *, secret: str = "", **change: Any) -> Response:
    number, reason = account_in_path(ctx).account_number, ctx.needed(f"{action}_reason")
    change.setdefault("request_id", ctx.request_id)
    update = ledger_pb2.AccountUpdate(account_number=number, **change)
    (result,) = ctx.ask(ledger_pb2.UpdateAccountsRequest(updates=[update])).results
    if result.status == COMMAND_WAITS:
        if not secret:
            return ctx.proposed(result.proposal_id, reason, about=[number])
        ctx.record("proposed", there := f"/proposals/{result.proposal_id}", reason, about=[number])
        notice = N_("The request is pending approval. After approval, the temporary PIN is:")
        return ctx.done(there, notice, secret=secret)
    if result.status not in COMMAND_DONE:
        raise refused_by_ledger(result.status_name)
    ctx.record(action, f"/accounts/{number}", reason)
    return ctx.done(f"/accounts/{number}", done, secret=secret)


@pages.post("/accounts/{number}/freeze", (CARE, ANALYST), back=account_page)
def _freeze(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(add=AccountFlag.FROZEN)
    return _change(ctx, "froze", N_("The account is frozen. It cannot send or receive money."), change_flags=flags)


@pages.post("/accounts/{number}/thaw", (CARE, ANALYST), back=account_page)
def _thaw(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.FROZEN)
    return _change(ctx, "thawed", N_("The account is unfrozen."), change_flags=flags)


@pages.post("/accounts/{number}/unblock", (CARE,), back=account_page)
def _unblock(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.PIN_LOCKED)
    return _change(ctx, "unblocked", N_("The PIN is unblocked."), change_flags=flags)


@pages.post("/accounts/{number}/pin", (CARE,), back=account_page)
def _reset_pin(ctx: RequestContext) -> Response:
    """Issue a temporary PIN. It is derived from the request ID, so nobody chooses it and a resent form gives the same
    PIN.
    """
    pin = TEMPORARY_PINS[int(secret_of(ctx.login.key, ctx.request_id), 16) % len(TEMPORARY_PINS)]
    done = N_("Give the customer this temporary PIN. It can only be used to set a new PIN:")
    return _change(ctx, "reset_pin", done, secret=pin, reset_pin=pin)


@pages.post("/accounts/{number}/tier", (CARE,), back=account_page)
def _propose_tier(ctx: RequestContext) -> Response:
    tier = ctx.number("tier", high=TIER_MAX)
    if tier not in _tiers(ctx, letters_of(account_in_path(ctx))):
        raise RefusedError(N_("Choose an option from the list."), field="tier")
    return _change(ctx, "changed", N_("The change has been applied."), set_tier=tier)


@pages.post("/accounts/{number}/sim", (CARE,), back=account_page)
def _record_sim_swap(ctx: RequestContext) -> Response:
    """Record a SIM swap at the present time.

    The time makes each attempt a different request, so it gets its own ID. Recording a swap twice is harmless.
    """
    done = N_("The SIM swap was recorded. Large payments are refused for a while.")
    return _change(ctx, "swapped_sim", done, request_id=new_id(), set_sim_swap_time_ns=ctx.parts.time_ns())


@pages.post("/accounts/{number}/new-number", (CARE,), back=account_page)
def _propose_number(ctx: RequestContext) -> Response:
    account, reason = account_in_path(ctx), ctx.needed("phone_reason")
    number, phone = account.account_number, ctx.phone(letters_of(account))
    request = holdings_pb2.ProposeNumberChangeRequest(request_id=ctx.request_id, account_number=number, msisdn=phone)
    return ctx.proposed(ctx.ask(request).proposal_id, reason, about=[number])


@pages.post("/accounts/{number}/close", (CARE,), back=account_page)
def _close(ctx: RequestContext) -> Response:
    account, reason = account_in_path(ctx), ctx.needed("closed_reason")
    letters = letters_of(account)
    holdings = holdings_of(ctx, account.account_number)
    if owed_minor := total_minor(holdings, holdings_pb2.HOLDING_KIND_DEBT):
        raise RefusedError(
            N_("This account cannot be closed while its holder owes {amount}."), amount=money(letters, owed_minor)
        )
    if total_minor(holdings) or account.debits_pending_minor or account.credits_pending_minor:
        raise RefusedError(
            N_("Only an account without a balance or pending payments can be closed. This one holds {amount}."),
            amount=money(letters, total_minor(holdings)),
        )
    facts = [(N_("Account"), title_of(account)), (N_("Reason"), reason)]
    remark = N_("A closed account cannot be opened again.")
    ctx.confirm(N_("Close this account?"), facts, f"/accounts/{account.account_number}", remark=remark)
    flags = ledger_pb2.FlagChange(add=AccountFlag.CLOSED)
    return _change(ctx, "closed", N_("The account is closed."), change_flags=flags)


@pages.post("/accounts/{number}/identity", (CARE,), back=account_page)
def _correct_id(ctx: RequestContext) -> Response:
    number, reason = account_in_path(ctx).account_number, ctx.needed("corrected_id_reason")
    identity = customers_pb2.Identity(
        id_kind=ctx.choice("id_kind", ID_KINDS), id_number=ctx.needed("id_number"), birth_date=ctx.needed("born")
    )
    answer = ctx.ask(customers_pb2.RecordIdRequest(request_id=ctx.request_id, account_number=number, identity=identity))
    if answer.proposal_id:
        return ctx.proposed(answer.proposal_id, reason, about=[number])
    if answer.status:
        raise refused_by_ledger(answer.status_name)
    ctx.record("corrected_id", f"/accounts/{number}", reason)
    return ctx.done(f"/accounts/{number}", N_("The change has been applied."))


@pages.post("/accounts/{number}/notes", (CARE, ANALYST), back=account_page)
def _add_note(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    notes.add(ctx, account, ctx.needed("note"), is_complaint=bool(ctx.text("is_complaint")))
    return ctx.done(f"/accounts/{account.account_number}", N_("The entry was saved."))


@pages.post("/accounts/{number}/resolve", (CARE,), back=account_page)
def _resolve(ctx: RequestContext) -> Response:
    number, complaint = account_in_path(ctx).account_number, ctx.number("complaint", high=1 << 62)
    notes.resolve(ctx, number, complaint, ctx.needed(f"resolution_{complaint}"))
    return ctx.done(f"/accounts/{number}", N_("The complaint is resolved."))


@pages.get("/complaints", READERS)
def _complaints(ctx: RequestContext) -> Response:
    is_open = ctx.text("status") != notes.RESOLVED
    found = notes.complaints(ctx, notes.OPEN if is_open else notes.RESOLVED)
    ctx.record("looked", "/complaints")
    return ctx.page("care/complaints.html", complaints=found, is_open=is_open)


@pages.post("/accounts/{number}/court-hold", COURT_HOLD_ROLES, back=account_page)
def _place_court_hold(ctx: RequestContext) -> Response:
    account, reference = account_in_path(ctx), ctx.needed("court_reference", _COURT_REFERENCE_BYTES_MAX)
    number, currency = account.account_number, currency_of_ledger(account.ledger)
    amount_minor, here = ctx.amount_minor("court_amount", currency), f"/accounts/{number}"
    wanted = money(currency.letters, amount_minor)
    facts = [(N_("Account"), title_of(account)), (N_("Reference"), reference), (N_("Amount"), wanted)]
    ctx.confirm(N_("Hold money for a court order"), facts, here)
    request = holdings_pb2.PlaceCourtHoldRequest(
        request_id=ctx.request_id, account_number=number, reference=reference, amount_minor=amount_minor
    )
    held = money(currency.letters, ctx.ask(request).held_minor)
    ctx.record("held_for_court", here, f"{reference}: {held}")
    return ctx.done(here, N_("{held} of {amount} is on hold."), held=held, amount=wanted)


@pages.post("/accounts/{number}/court-hold/end", COURT_HOLD_ROLES, back=account_page)
def _end_court_hold(ctx: RequestContext) -> Response:
    number, reference = account_in_path(ctx).account_number, ctx.needed("hold")
    request = holdings_pb2.ProposeCourtHoldEndRequest(
        request_id=ctx.request_id, account_number=number, reference=reference,
        pays_out=ctx.choice("end", ("release", "pay")) == "pay",
    )  # fmt: skip
    return ctx.proposed(ctx.ask(request).proposal_id, reference, about=[number])


@pages.post("/accounts/{number}/fraud-report", (CARE,), back=account_page)
def _take_fraud_report(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    if len(given := [*filter(ctx.text, _DISPUTED)]) != 1:
        raise RefusedError(N_("Fill in exactly one of the receipt, the number and the hours."), field="receipt")
    request = ReportFraudRequest(account_number=account.account_number)
    if (field := given[0]) == "hours":
        request.since_s = ctx.number(field, low=1, high=_REPORT_HOURS_MAX) * 3_600
    else:
        setattr(request, field, ctx.short(field))
    facts = [(N_("Account"), title_of(account)), (_DISPUTED[field], ctx.text(field))]
    return report_fraud(ctx, request, facts, f"/accounts/{account.account_number}", field)


def report_fraud(
    ctx: RequestContext, request: ReportFraudRequest, facts: list[tuple[str, str]], back: str, field: str
) -> Response:
    """Complete the request from the form, and file it once the user has confirmed. A refusal is shown at `field`."""
    kinds, reason = {str(one): one for one in FRAUD_KINDS}, ctx.needed("reported_fraud_reason")
    request.request_id, request.kind = ctx.request_id, kinds[ctx.choice("fraud_kind", kinds)]
    facts = [*facts, (N_("Type"), ctx.say(FRAUD_KINDS[request.kind])), (N_("Reason"), reason)]
    remark = N_("The disputed money is put on hold now. A takeover also blocks the wallet.")
    ctx.confirm(N_("Report fraud"), facts, back, remark=remark)
    answer = ctx.ask(request)
    if answer.status_name in _REPORT_REFUSALS:
        raise RefusedError(_REPORT_REFUSALS[answer.status_name], field=field)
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
    return ctx.proposed(ctx.ask(request).proposal_id, reason, about=accounts)
