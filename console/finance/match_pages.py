"""This module serves the matches of the reconciliation, and the write-offs and removals that need approval."""

from __future__ import annotations

from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import not_found
from console.finance.bank import adjustments
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.matches import EVERYTHING, RULES, Filter, Matches, currency_of_match
from console.finance.bank.scope import Scope
from console.languages import N_
from console.limits import PAGE_ROWS, QUERY_CHARACTERS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import FINANCE, OPERATIONS

pages = Pages()
_ROLES, APPROVERS = (FINANCE,), (FINANCE, OPERATIONS)
KINDS = {
    adjustments.WRITE_OFF: N_("Write-off"),
    adjustments.REMOVAL: N_("Remove a bank account"),
    adjustments.CLOSURE: N_("Close a bank account that has a balance"),
}
_STATES = {
    adjustments.PENDING: (N_("Pending approval"), "wait"),
    adjustments.APPROVED: (N_("Approved"), "good"),
    adjustments.REJECTED: (N_("Rejected"), "bad"),
    adjustments.EXPIRED: (N_("Expired"), ""),
}
_STATUSES = {
    "": N_("All"), **{rule: RULES[rule][0] for rule in ("reference", "float", "manual", "write_off")},
    "review": N_("To review"), "undone": N_("Undone"),
}  # fmt: skip


def filter_in_query(ctx: RequestContext) -> Filter:
    return Filter(
        ctx.day("from", EVERYTHING.first_day), ctx.day("to", EVERYTHING.last_day),
        ctx.short("text", QUERY_CHARACTERS_MAX), ctx.amount_minor("amount", ctx.currency, may_be_zero=True),
    )  # fmt: skip


def number_in_path(ctx: RequestContext) -> int:
    digits = ctx.in_path("number")
    if not (digits.isascii() and digits.isdigit() and len(digits) < 19):
        raise not_found()
    return int(digits)


@pages.get("/trust/matches", _ROLES)
def _matches(ctx: RequestContext) -> Response:
    status = ctx.text("status") if ctx.text("status") in _STATUSES else ""
    found = Matches(Scope.of(ctx)).newest(paging.position(ctx), PAGE_ROWS + 1, filter_in_query(ctx), status)
    return ctx.page(
        "finance/matches.html", page=paging.by_key(found, lambda one: one.row.number), RULES=RULES,
        statuses={key: ctx.say(label) for key, label in _STATUSES.items()}, currencies=currencies_in_use(ctx),
    )  # fmt: skip


@pages.get("/trust/matches/{number}", _ROLES)
def _match(ctx: RequestContext) -> Response:
    number = number_in_path(ctx)
    match = Matches(Scope.of(ctx, currency_of(currency_of_match(ctx.parts.records, number)))).numbered(number)
    return ctx.page("finance/match.html", match=match, RULES=RULES)


@pages.post("/trust/reopen", _ROLES, back=_matches)
def _undo(ctx: RequestContext) -> Response:
    Matches(Scope.of(ctx)).undo(ctx.number("settlement", high=(1 << 63) - 1), ctx.reason)
    return ctx.done(f"/trust?currency={ctx.currency.letters}", N_("The items are unmatched again."))


@pages.get("/trust/adjustments", _ROLES)
def _adjustments(ctx: RequestContext) -> Response:
    found, now_ns = Adjustments(Scope.of(ctx)).newest(paging.position(ctx), PAGE_ROWS + 1), ctx.parts.time_ns()
    return ctx.page(
        "finance/adjustments.html", page=paging.by_key(found, lambda one: one.number), KINDS=KINDS,
        states={one.number: _STATES[adjustments.state_of(one, now_ns)] for one in found},
        currencies=currencies_in_use(ctx),
    )  # fmt: skip


@pages.get("/trust/adjustments/{number}", APPROVERS)
def _adjustment(ctx: RequestContext) -> Response:
    found = adjustments.numbered(ctx.parts.records, number_in_path(ctx))
    state = adjustments.state_of(found, ctx.parts.time_ns())
    return ctx.page(
        "finance/adjustment.html", adjustment=found, title=KINDS[found.kind], state=_STATES[state],
        is_pending=state == adjustments.PENDING, is_own=adjustments.is_same_person(found.maker, ctx.login.name),
        lines=adjustments.items_in(found, "lines"), entries=adjustments.items_in(found, "entries"),
    )  # fmt: skip


@pages.post("/trust/adjustments/{number}", APPROVERS, back=_adjustment)
def _decide(ctx: RequestContext) -> Response:
    found, approve = adjustments.numbered(ctx.parts.records, number_in_path(ctx)), ctx.text("decision") == "approve"
    if not approve and not adjustments.is_same_person(found.maker, ctx.login.name):
        ctx.require_reason()
    Adjustments(Scope.of(ctx, currency_of(found.currency))).decide(found.number, approve=approve, comment=ctx.reason)
    said = N_("The change has been applied.") if approve else N_("The request was rejected.")
    return ctx.done(f"/trust/adjustments/{found.number}", said)
