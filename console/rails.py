"""This module serves the pages on which staff review and reconcile payments through outside partners.

They cover outgoing payments in review, the suspense account, incoming payments that are overdue or were taken back,
the partners' balances and statements, and the bank account to which a business or an agent settles.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import date, timedelta
from functools import partial
from urllib.parse import urlencode

from kibubu.ledger.v1 import ledger_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2
from starlette.responses import Response

from console.errors import RefusedError, not_found
from console.finance.floats import OUTLETS, account_with_handle
from console.jobs import Job
from console.labels import PARTNER_STATES
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext, saved_as
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.phones import normalised
from kibubu_shared.admin import partner_days
from kibubu_shared.admin.access.console_users import CARE, FINANCE, OPERATIONS
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.reconciliation import matching, statement
from kibubu_shared.tables import limits, values

pages = Pages()
_RESOLVING = (FINANCE, OPERATIONS)
_READING = (CARE, *_RESOLVING)
EVIDENCE_BYTES_MAX = 200
_TICK = re.compile(r"payment:([0-9a-f]{32})")
OUTGOING_RESOLUTIONS = {
    pb.RESOLUTION_DELIVERED: N_("It was delivered: charge the payer"),
    pb.RESOLUTION_REFUND: N_("It was not delivered: refund the payer"),
    pb.RESOLUTION_CLOSE: N_("It was corrected by hand: close the review"),
}
_ACCOUNT_KINDS = {"msisdn": N_("Customer"), **OUTLETS}
_TARGETS = {**_ACCOUNT_KINDS, "partner": N_("Partner"), "sender": N_("Returned to the sender")}
_INCOMING_REASONS = {
    "overdue": N_("Not confirmed in time"),
    "taken_back": N_("Reversed by the partner"),
    "unmatched": N_("The partner's message does not match"),
}
_INCOMING_RESOLUTIONS = {
    pb.INCOMING_RESOLUTION_RELEASE: N_("Credit the payment"),
    pb.INCOMING_RESOLUTION_CANCEL: N_("Cancel the payment"),
    pb.INCOMING_RESOLUTION_RECOVER: N_("Recover from the payee"),
    pb.INCOMING_RESOLUTION_WRITE_OFF: N_("Write off the shortfall"),
    pb.INCOMING_RESOLUTION_CLOSE: N_("Close without moving money"),
}
_REPORT_TITLES = (
    N_("Time"), N_("Direction"), N_("Receipt"), N_("Reference"), N_("To"), N_("Status"), N_("Amount"), N_("Discount"),
)  # fmt: skip
_RECONCILIATION = "/reconciliation"
_DIFFERENCES = _RECONCILIATION + "/{key}"
_DIFFERENCE_KINDS = {
    reconciliation_pb2.DIFFERENCE_KIND_ONLY_OURS: N_("Only in our books"),
    reconciliation_pb2.DIFFERENCE_KIND_ONLY_THEIRS: N_("Only on the statement"),
    reconciliation_pb2.DIFFERENCE_KIND_AMOUNTS_DIFFER: N_("Different amounts"),
}
_SETTLED_BY = {
    "SETTLED_BY_CUSTOMER": N_("Charge or credit the customer"),
    "SETTLED_BY_OPERATOR": N_("Charge or credit our fee revenue"),
    "SETTLED_BY_NOBODY": N_("Close without moving money"),
}
_FORMAT_FIELDS = ("columns", "order", "time_zone", "negative_means", "decimal_mark", "sheet")
_TICKED = "difference:"  # followed by the ID; the value is the open amount that the user saw


@pages.get("/outgoing", _READING)
def _outgoing_queue(ctx: RequestContext) -> Response:
    found = ctx.ask(pb.ListOutgoingPaymentsRequest(only_review=not ctx.text("all"), page_token=ctx.text("after")))
    page = paging.Paged(found.payments, found.next_page_token)
    offered = {one for payment in found.payments for one in payment.resolutions if ctx.role in _RESOLVING}
    choices = {one: ctx.say(OUTGOING_RESOLUTIONS[one]) for one in sorted(offered)}
    return ctx.page("rails/outgoing_queue.html", page=page, total=found.total, STATES=PARTNER_STATES, choices=choices)


@pages.post("/outgoing", _RESOLVING, back=_outgoing_queue)
def _resolve_selected(ctx: RequestContext) -> Response:
    if not (ids := [bytes.fromhex(tick[1]) for tick in map(_TICK.fullmatch, ctx.form) if tick]):
        raise RefusedError(N_("Select at least one payment."))
    return _propose_resolution(ctx, ids)


@pages.get("/outgoing/{id}", _READING)
def _outgoing_payment(ctx: RequestContext) -> Response:
    payment_id = ctx.id_in_path()
    found = ctx.ask(pb.GetOutgoingPaymentRequest(payment_id=payment_id))
    offered = found.payment.resolutions if ctx.role in _RESOLVING else ()
    ctx.record("looked", f"/outgoing/{payment_id.hex()}")
    return ctx.page(
        "rails/outgoing.html", payment=found.payment, changes=found.changes, STATES=PARTNER_STATES,
        choices={one: ctx.say(OUTGOING_RESOLUTIONS[one]) for one in offered}, delivered=pb.RESOLUTION_DELIVERED,
        takes_tokens=found.payment.takes_tokens and ctx.role in _RESOLVING,
    )  # fmt: skip


@pages.post("/outgoing/{id}", _RESOLVING, back=_outgoing_payment)
def _resolve_outgoing(ctx: RequestContext) -> Response:
    return _propose_resolution(ctx, [ctx.id_in_path()])


@pages.post("/outgoing/{id}/cancel", _READING, back=_outgoing_payment)
def _cancel_outgoing(ctx: RequestContext) -> Response:
    payment_id, reason = ctx.id_in_path(), ctx.needed("reason", EVIDENCE_BYTES_MAX)
    ctx.ask(pb.CancelOutgoingPaymentRequest(payment_id=payment_id, reason=reason))
    ctx.record("changed", here := f"/outgoing/{payment_id.hex()}", f"cancelled: {reason}")
    return ctx.done(here, N_("The payment was cancelled."))


def _propose_resolution(ctx: RequestContext, ids: list[bytes]) -> Response:
    resolution = next((one for one in OUTGOING_RESOLUTIONS if str(one) == ctx.text("resolution")), None)
    if resolution is None:
        raise RefusedError(N_("This field is required."), field="resolution")
    reason = ctx.needed("reason", EVIDENCE_BYTES_MAX)
    tokens = filter(None, map(str.strip, ctx.text("tokens").split(",")))
    request = pb.ProposeResolutionRequest(
        payment_id=ids[0], more_payment_ids=ids[1:], tokens=tokens, resolution=resolution, reason=reason
    )
    return ctx.proposed(ctx.ask(request).proposal_id, reason)


def account_in_form(ctx: RequestContext, kind: str) -> ledger_pb2.Account:
    """Return the account whose number is in the field `number`. `kind` is a kind of handle, or "partner"."""
    letters, value = ctx.currency.letters, ctx.needed("number", 32)
    if kind == "partner":
        kind, value = "system", f"{letters}/partner-{value}"
    value = normalised(value, letters) if kind == "msisdn" else value.replace(" ", "")
    return account_with_handle(ctx, kind, value)


@pages.get("/suspense", _READING)
def _suspense_list(ctx: RequestContext) -> Response:
    request = pb.ListIncomingPaymentsRequest(currency=ctx.currency.letters, page_token=ctx.text("after"))
    while not (found := ctx.ask(request)).payments and found.next_page_token:  # Those pages are all allocated.
        request.page_token = found.next_page_token
    page = paging.Paged(found.payments, found.next_page_token)
    return ctx.page("rails/suspense.html", page=page, targets=_TARGETS if ctx.role in _RESOLVING else {})


@pages.post("/suspense", _RESOLVING, back=_suspense_list)
def _propose_allocation(ctx: RequestContext) -> Response:
    kind = ctx.choice("kind", _TARGETS)
    account = account_in_form(ctx, kind).account_number if kind != "sender" else 0
    reason = ctx.needed("reason", EVIDENCE_BYTES_MAX)
    request = pb.ProposeAllocationRequest(incoming_id=ctx.text("incoming_id"), account_number=account, reason=reason)
    return ctx.proposed(ctx.ask(request).proposal_id, reason)


@pages.get("/incoming", _READING)
def _incoming_list(ctx: RequestContext) -> Response:
    letters = ctx.currency.letters
    found = ctx.ask(pb.ListIncomingPaymentsRequest(currency=letters, page_token=ctx.text("after"), only_review=True))
    page = paging.Paged(found.payments, found.next_page_token)
    resolutions = _INCOMING_RESOLUTIONS if ctx.role in _RESOLVING else {}
    return ctx.page("rails/incoming.html", page=page, reasons=_INCOMING_REASONS, resolutions=resolutions)


@pages.post("/incoming", _RESOLVING, back=_incoming_list)
def _propose_for_incoming(ctx: RequestContext) -> Response:
    incoming_id, _, chosen = ctx.text("choice").partition("/")
    if (resolution := next((one for one in _INCOMING_RESOLUTIONS if str(one) == chosen), None)) is None:
        raise RefusedError(N_("Choose an option from the list."), field="choice")
    reason = ctx.needed("reason", EVIDENCE_BYTES_MAX)
    request = pb.ProposeIncomingResolutionRequest(
        incoming_id=incoming_id, resolution=resolution, reason=reason, deposit_reference=ctx.short("deposit_reference")
    )
    return ctx.proposed(ctx.ask(request).proposal_id, reason)


@pages.get("/partners", _RESOLVING)
def _partner_balances(ctx: RequestContext) -> Response:
    found = ctx.ask(pb.ListPartnersRequest(currency=ctx.currency.letters))
    yesterday = ctx.today - timedelta(days=1)
    return ctx.page("rails/partners.html", partners=found.partners, day=yesterday)


@pages.get("/partners/report", _RESOLVING, back=_partner_balances)
def _daily_report(ctx: RequestContext) -> Response:
    partner, day = ctx.needed("partner", 20), ctx.day("day")
    rows, detail = _report_rows(ctx, partner, day), f"report of {partner} for {day}"
    return ctx.export(f"{partner}-{day}", f"{partner} {day}", _REPORT_TITLES, rows, "/partners", detail)


def _report_rows(ctx: RequestContext, partner: str, day: date) -> Iterator[list[Cell]]:
    currency = ctx.currency
    when = partial(time_text, letters=currency.letters)
    if ctx.text("current") != "yes":
        for entry in partner_days.entries_on(ctx.caller, partner, currency.letters, day):
            yield [
                when(entry.time_ns), "in" if entry.is_incoming else "out", entry.receipt,
                entry.reference or entry.payment_id, entry.party, partner_days.entry_kind(entry),
                Amount(entry.amount_minor, currency), Amount(entry.discount_minor, currency),
            ]  # fmt: skip
        return
    for sent in partner_days.outgoing_on(ctx.caller, partner, currency.letters, day):
        yield [
            when(sent.create_time_ns), "out", sent.receipt, sent.provider_reference or sent.payment_id.hex(),
            sent.recipient, partner_days.outgoing_state(sent.state), Amount(sent.amount_minor, currency),
            Amount(sent.discount_minor, currency),
        ]  # fmt: skip
    for one in partner_days.incoming_on(ctx.caller, partner, currency.letters, day):
        direction = "trust" if one.incoming.is_trust_deposit else "in"
        yield [
            when(one.received.receive_time_ns), direction, one.received.receipt,
            one.incoming.reference, one.incoming.payee, partner_days.incoming_state(one),
            Amount(one.incoming.amount_minor, currency), Amount(0, currency),
        ]  # fmt: skip


def _partners(ctx: RequestContext) -> dict[str, reconciliation_pb2.PartnerDays]:
    found = ctx.ask(reconciliation_pb2.ListReconciledDaysRequest(currency=ctx.currency.letters))
    return {one.partner: one for one in found.partners}


def _partner(ctx: RequestContext) -> reconciliation_pb2.PartnerDays:
    if (found := _partners(ctx).get(ctx.in_path("key"))) is None:
        raise not_found()
    return found


def _differences_url(partner: reconciliation_pb2.PartnerDays) -> str:
    return f"{_RECONCILIATION}/{partner.partner}?currency={partner.currency}"


def _missing_days(partner: reconciliation_pb2.PartnerDays, today: date) -> list[date]:
    """Return the past days without a complete statement, from the first listed day on."""
    complete = {one.day for one in partner.days if not one.is_partial}
    first = date.fromisoformat(partner.days[0].day) if partner.days else today - timedelta(days=1)
    return [day for later in range((today - first).days) if str(day := first + timedelta(later)) not in complete]


@pages.get(_RECONCILIATION, _RESOLVING)
def _reconciliation_overview(ctx: RequestContext) -> Response:
    counts = Counter(one.partner for one in matching.differences(ctx.caller, ctx.currency.letters))
    rows = [
        (one, _differences_url(one), _missing_days(one, ctx.today), counts[name])
        for name, one in _partners(ctx).items()
    ]
    return ctx.page("rails/reconciliation.html", rows=rows)


@pages.get(_DIFFERENCES, _RESOLVING)
def _differences(ctx: RequestContext) -> Response:
    job = ctx.parts.jobs.snapshot(_differences_url(_partner(ctx)))
    partner = _partner(ctx)  # read again, so that a finished import is shown with its days
    found = [] if job and job.is_running else matching.differences(ctx.caller, partner.currency, partner.partner)
    return ctx.page(
        "rails/differences.html", partner=partner, url=_differences_url(partner), job=job,
        counts=Counter(one.kind for one in found),
        page=paging.by_offset(ctx, (one for one in found if ctx.text("show") in ("", str(one.kind)))),
        missing=_missing_days(partner, ctx.today), has_format=any(map(ctx.text, _FORMAT_FIELDS)),
        KINDS=_DIFFERENCE_KINDS,
        ACCOUNT_KINDS=_ACCOUNT_KINDS, decisions={"": ""} | {by: ctx.say(text) for by, text in _SETTLED_BY.items()},
    )  # fmt: skip


@pages.post(_DIFFERENCES, _RESOLVING, back=_differences, takes_file=True, file_scale=limits.STREAMED_SCALE)
def _import_statement(ctx: RequestContext) -> Response:
    file, partner, is_unusual = ctx.file(), _partner(ctx), bool(ctx.text("accept_unusual"))
    first, last = ctx.period(ctx.today - timedelta(days=1), days=1)
    choices = statement.Choices(
        statement.named_columns(ctx.short("columns").split(";")), ctx.choice("order", ("", *values.DATE_ORDERS)),
        ctx.short("time_zone"), ctx.choice("negative_means", ("", *statement.NEGATIVE_MEANINGS)),
        replace(saved_as(ctx), sheet=ctx.short("sheet")),
    )  # fmt: skip
    source, url = matching.source_of(file.name, file.content), _differences_url(partner)

    def work(caller: Caller, job: Job) -> reconciliation_pb2.Period:
        lines = statement.read_statement(file.content, file.name, partner.currency, choices)
        job.done = matching.reconcile(
            caller, partner.partner, partner.currency, lines, source, first, last, accept_unusual=is_unusual
        ).matched
        return reconciliation_pb2.Period(first_day=str(first), last_day=str(last))

    if (other := ctx.parts.jobs.find(url)) is not None and other.is_running:
        raise RefusedError(N_("Another statement of this partner is being imported. Try again when it is done."))
    ctx.start_recorded_job(
        url, work, "uploaded", f"{_RECONCILIATION}/{partner.partner}", f"{source}, {first} to {last}"
    )
    kept = {name: ctx.text(name) for name in ("from", "to", *_FORMAT_FIELDS) if ctx.text(name)}
    return ctx.done(f"{url}&{urlencode(kept)}")


@pages.post(f"{_DIFFERENCES}/settle", _RESOLVING, back=_differences)
def _settle_differences(ctx: RequestContext) -> Response:
    seen = {name.removeprefix(_TICKED): text for name, text in ctx.form.items() if name.startswith(_TICKED)}
    if not seen:
        raise RefusedError(N_("Select at least one difference."))
    by, reason = ctx.choice("by", _SETTLED_BY), ctx.needed("reason", EVIDENCE_BYTES_MAX)
    for field in filter(ctx.text, ("number", "amount")):
        if len(seen) > 1:
            raise RefusedError(N_("Select only one difference, or leave this field empty."), field=field)
    account = account_in_form(ctx, ctx.choice("kind", _ACCOUNT_KINDS)).account_number if ctx.text("number") else 0
    part_minor = ctx.amount_minor("amount", ctx.currency) if ctx.text("amount") else 0
    request = reconciliation_pb2.ProposeSettlementRequest(reason=reason)
    for one in matching.differences(ctx.caller, ctx.currency.letters, _partner(ctx).partner):
        if seen.get(one.difference_id) == str(one.open_minor):
            minor = (part_minor if one.open_minor > 0 else -part_minor) or one.open_minor
            request.settlements.add(difference_id=one.difference_id, by=by, account_number=account, amount_minor=minor)
    if len(request.settlements) < len(seen):
        raise RefusedError(N_("A selected difference has changed. Check the list, and submit it again."))
    return ctx.proposed(ctx.ask(request).proposal_id, reason)


def _bank_account_search(ctx: RequestContext) -> Response:
    return ctx.page("rails/bank_account.html", kinds=OUTLETS, owner=None)


@pages.get("/settlement-accounts", _RESOLVING, back=_bank_account_search)
def _show_bank_account(ctx: RequestContext) -> Response:
    if not ctx.text("number"):
        return _bank_account_search(ctx)
    owner = account_in_form(ctx, ctx.choice("kind", OUTLETS))
    banks = ctx.ask(pb.ListInstitutionsRequest(currency=ctx.currency.letters)).banks
    own = ctx.ask(pb.GetBankAccountRequest(account_number=owner.account_number)).bank_account
    ctx.record("looked", f"/accounts/{owner.account_number}", "bank account for settlement")
    names = {one.institution: one.name for one in banks}
    return ctx.page("rails/bank_account.html", kinds=OUTLETS, owner=owner, own=own, banks=names)


@pages.post("/settlement-accounts", _RESOLVING, back=_show_bank_account)
def _propose_bank_account(ctx: RequestContext) -> Response:
    owner = account_in_form(ctx, ctx.choice("kind", OUTLETS))
    request = pb.ProposeBankAccountRequest(account_number=owner.account_number)
    if not ctx.text("remove"):
        bank = pb.BankAccount(**{name: ctx.needed(name) for name in ("institution", "account", "name")})
        request.bank_account.CopyFrom(bank)
    detail = f"bank account for settlement: {request.bank_account.account or 'none'}"
    return ctx.proposed(ctx.ask(request).proposal_id, detail)
