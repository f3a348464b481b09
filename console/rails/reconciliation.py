"""Serves the import of a partner's statement, the differences that it shows, and the form that settles them."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from datetime import date, timedelta
from urllib.parse import urlencode

from kibubu.rails.v1 import reconciliation_pb2 as pb
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError, not_found
from console.jobs import Job
from console.languages import N_
from console.rails.suspense import ALLOCATING, EVIDENCE_BYTES_MAX, OUTLETS, account_in_form
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from console.web.uploads import saved_as
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.reconciliation import matching, statement
from kibubu_shared.tables import cells, limits

pages = Pages()
_HERE = "/reconciliation"
_KINDS = {
    pb.DIFFERENCE_KIND_ONLY_OURS: N_("Only in our books"),
    pb.DIFFERENCE_KIND_ONLY_THEIRS: N_("Only on the statement"),
    pb.DIFFERENCE_KIND_AMOUNTS_DIFFER: N_("Different amounts"),
}
_SETTLED_BY = {
    "SETTLED_BY_CUSTOMER": N_("Charge or credit the customer"),
    "SETTLED_BY_OPERATOR": N_("Charge or credit our fee revenue"),
    "SETTLED_BY_NOBODY": N_("Close without moving money"),
}
_ACCOUNT_KINDS = {"msisdn": N_("Customer"), **OUTLETS}
_FORMAT_FIELDS = ("columns", "order", "time_zone", "negative_means", "decimal_mark", "sheet")
_TICKED = "difference:"  # followed by the ID; the value is the open amount that the user saw


def _partners(ctx: RequestContext) -> dict[str, pb.PartnerDays]:
    return {one.partner: one for one in ctx.ask(pb.ListReconciledDaysRequest(currency=ctx.currency.letters)).partners}


def _partner(ctx: RequestContext) -> pb.PartnerDays:
    if (found := _partners(ctx).get(ctx.in_path("key"))) is None:
        raise not_found()
    return found


def _url(partner: pb.PartnerDays) -> str:
    return f"{_HERE}/{partner.partner}?currency={partner.currency}"


def _missing_days(partner: pb.PartnerDays, today: date) -> list[date]:
    """Return the past days without a complete statement, from the first listed day on."""
    complete = {one.day for one in partner.days if not one.is_partial}
    first = date.fromisoformat(partner.days[0].day) if partner.days else today - timedelta(days=1)
    return [day for later in range((today - first).days) if str(day := first + timedelta(later)) not in complete]


@pages.get(_HERE, ALLOCATING)
def _overview(ctx: RequestContext) -> Response:
    counts = Counter(one.partner for one in matching.differences(ctx.caller, ctx.currency.letters))
    rows = [(one, _url(one), _missing_days(one, ctx.today), counts[name]) for name, one in _partners(ctx).items()]
    return ctx.page("rails/reconciliation.html", rows=rows, currencies=currencies_in_use(ctx))


@pages.get(f"{_HERE}/{{key}}", ALLOCATING)
def _differences(ctx: RequestContext) -> Response:
    job = ctx.parts.jobs.snapshot(_url(_partner(ctx)))
    partner = _partner(ctx)  # read again, so that a finished import is shown with its days
    found = [] if job and job.is_running else matching.differences(ctx.caller, partner.currency, partner.partner)
    return ctx.page(
        "rails/differences.html", partner=partner, url=_url(partner), job=job,
        counts=Counter(one.kind for one in found),
        page=paging.by_offset(ctx, (one for one in found if ctx.text("show") in ("", str(one.kind)))),
        missing=_missing_days(partner, ctx.today), has_format=any(map(ctx.text, _FORMAT_FIELDS)), KINDS=_KINDS,
        ACCOUNT_KINDS=_ACCOUNT_KINDS, decisions={"": ""} | {by: ctx.say(text) for by, text in _SETTLED_BY.items()},
    )  # fmt: skip


@pages.post(f"{_HERE}/{{key}}", ALLOCATING, back=_differences, takes_file=True, file_scale=limits.STREAMED_SCALE)
def _import(ctx: RequestContext) -> Response:
    file, partner, is_unusual = ctx.file(), _partner(ctx), bool(ctx.text("accept_unusual"))
    first, last = ctx.period(ctx.today - timedelta(days=1), days=1)
    choices = statement.Choices(
        statement.named_columns(ctx.short("columns").split(";")), ctx.choice("order", ("", *cells.ORDERS)),
        ctx.short("time_zone"), ctx.choice("negative_means", ("", *statement.NEGATIVE_MEANINGS)),
        replace(saved_as(ctx), sheet=ctx.short("sheet")),
    )  # fmt: skip
    source, url = matching.source_of(file.name, file.content), _url(partner)

    def work(caller: Caller, job: Job) -> pb.Period:
        lines = statement.read_statement(file.content, file.name, partner.currency, choices)
        job.done = matching.reconcile(
            caller, partner.partner, partner.currency, lines, source, first, last, accept_unusual=is_unusual
        ).matched
        return pb.Period(first_day=str(first), last_day=str(last))

    if (other := ctx.parts.jobs.find(url)) is not None and other.is_running:
        raise RefusedError(N_("Another statement of this partner is being imported. Try again when it is done."))
    ctx.start_recorded_job(url, work, "uploaded", f"{_HERE}/{partner.partner}", f"{source}, {first} to {last}")
    kept = {name: ctx.text(name) for name in ("from", "to", *_FORMAT_FIELDS) if ctx.text(name)}
    return ctx.done(f"{url}&{urlencode(kept)}")


@pages.post(f"{_HERE}/{{key}}/settle", ALLOCATING, back=_differences)
def _settle(ctx: RequestContext) -> Response:
    seen = {name.removeprefix(_TICKED): text for name, text in ctx.form.items() if name.startswith(_TICKED)}
    if not seen:
        raise RefusedError(N_("Select at least one difference."))
    by, reason = ctx.choice("by", _SETTLED_BY), ctx.needed("reason", EVIDENCE_BYTES_MAX)
    for field in filter(ctx.text, ("number", "amount")):
        if len(seen) > 1:
            raise RefusedError(N_("Select only one difference, or leave this field empty."), field=field)
    account = account_in_form(ctx, ctx.choice("kind", _ACCOUNT_KINDS)).account_number if ctx.text("number") else 0
    part_minor = ctx.amount_minor("amount", ctx.currency) if ctx.text("amount") else 0
    request = pb.ProposeSettlementRequest(reason=reason)
    for one in matching.differences(ctx.caller, ctx.currency.letters, _partner(ctx).partner):
        if seen.get(one.difference_id) == str(one.open_minor):
            minor = (part_minor if one.open_minor > 0 else -part_minor) or one.open_minor
            request.settlements.add(difference_id=one.difference_id, by=by, account_number=account, amount_minor=minor)
    if len(request.settlements) < len(seen):
        raise RefusedError(N_("A selected difference has changed. Check the list, and submit it again."))
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, reason)
    return ctx.done(there, N_("The request is pending approval."))
