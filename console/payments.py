"""This module serves the list of all payments with its filters and export, and the pages of standing orders.

Customer care sees one customer's standing orders. Finance sees the totals of each due day.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.feed.v1 import feed_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from starlette.responses import Response

from console import labels
from console.care.accounts import account_in_path, letters_of
from console.errors import RefusedError, refused_by_ledger
from console.index import queries
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import READERS
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.country_clock import date_of_day
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import CARE, FINANCE

pages = Pages()
HERE = "/transactions"
_STATES = {
    "paid": (N_("Paid"), (feed_pb2.PAYMENT_STATE_DONE, feed_pb2.PAYMENT_STATE_RELEASED)),
    "failed": (N_("Failed"), (feed_pb2.PAYMENT_STATE_REFUSED,)),
    "held": (N_("On hold"), (feed_pb2.PAYMENT_STATE_HELD,)),
    "cancelled": (N_("Cancelled"), (feed_pb2.PAYMENT_STATE_CANCELLED,)),
    "expired": (N_("Expired"), (feed_pb2.PAYMENT_STATE_EXPIRED,)),
    "challenged": (N_("Step-up challenge"), (feed_pb2.PAYMENT_STATE_CHALLENGED,)),
}
_FILTERS = ("from", "to", "currency", "kind", "state", "status", "account", "reference", "min", "max")
_TITLES = (
    N_("Time"), N_("Receipt"), N_("Type"), N_("Payer"), N_("Payer's number"), N_("Recipient"), N_("Recipient's number"),
    N_("Reference"), N_("Status"), N_("Result code"), N_("Currency"), N_("Amount"),
)  # fmt: skip
_TEXTS = ("payer_name", "payer_handle", "payee_name", "payee_handle", "reference")
_DAYS, _EXPORT_PAGE_ROWS = 7, 5_000
_ORDER_STATES = {
    pb.ORDER_STATE_REQUESTED: N_("Waiting for the customer's approval"),
    pb.ORDER_STATE_ACTIVE: N_("Active"),
    pb.ORDER_STATE_PAUSED: N_("Paused"),
    pb.ORDER_STATE_CANCELLED: N_("Cancelled"),
    pb.ORDER_STATE_ENDED: N_("Ended"),
    pb.ORDER_STATE_NEEDS_PIN: N_("The customer must resume it with the PIN"),
}
# These statuses have a special meaning for an instalment.
_RUN_RESULTS = {
    "ok": N_("Paid"),
    "pin_not_set": N_("The PIN or SIM has changed"),
    "price_has_changed": N_("The fee has risen"),
    "quote_has_expired": N_("The number has a new owner"),
    "request_expired": N_("Skipped after downtime"),
}


def _form(ctx: RequestContext, payments: paging.Paged[queries.Row] | None = None, **period: object) -> Response:
    return ctx.page(
        "payments/list.html", payments=payments, STATES=_STATES,
        given={name: ctx.text(name) for name in _FILTERS if ctx.text(name)}, may_export=_may_export(ctx),
        **{"first": "", "last": ""} | period,
    )  # fmt: skip


def _may_export(ctx: RequestContext) -> bool:
    """Customer care serves one customer at a time, and has no need to take away everybody's payments."""
    return ctx.role != CARE or bool(ctx.text("account"))


@pages.get(HERE, READERS, back=_form)
def _list(ctx: RequestContext) -> Response:
    currency, (first, last) = ctx.currency, ctx.period(ctx.today, days=_DAYS)
    wanted = queries.PaymentFilter(
        span=queries.Span(currency.clock.start_ns(first), currency.clock.end_ns(last)),
        ledger=currency.number,
        kinds=[ctx.number("kind", high=255)] if ctx.text("kind") else (),
        states=_STATES[ctx.choice("state", _STATES)][1] if ctx.text("state") else (),
        status=ctx.number("status", high=65_535) if ctx.text("status") else None,
        accounts=_accounts(ctx),
        amount_min_minor=ctx.amount_minor("min", currency, may_be_zero=True),
        amount_max_minor=ctx.amount_minor("max", currency) if ctx.text("max") else 0,
        reference=ctx.short("reference"),
    )
    filters = ", ".join(f"{name} {ctx.short(name)}" for name in _FILTERS[3:] if ctx.text(name))
    heading = f"{ctx.say(N_('Payments'))}: {currency.letters}, {first} / {last}" + f", {filters}" * bool(filters)
    if ctx.text("as"):
        if not _may_export(ctx):
            raise RefusedError(N_("Your role can download the payments of one account at a time."), field="account")
        return ctx.export(f"payments-{first}-{last}", heading, _TITLES, _exported(ctx, wanted), HERE, heading)
    with ctx.parts.index.reading() as db:
        rows = queries.payments(db, wanted, after=ctx.text("after"), count=PAGE_ROWS + 1)
    ctx.record("searched", HERE, heading)
    return _form(ctx, paging.by_key(rows, queries.position_of), first=first, last=last)


def _accounts(ctx: RequestContext) -> list[int]:
    """Return the accounts that the field names by a phone, till, paybill or agent number, or as #NUMBER."""
    typed, currency = ctx.short("account", 64), ctx.currency
    if not typed:
        return []
    request = ledger_pb2.LookupAccountsRequest()
    if typed.startswith("#") and typed[1:].isascii() and typed[1:].isdecimal() and len(typed) <= 11:
        request.account_numbers.append(int(typed[1:]))
    elif phone := normalised(typed, currency.letters):
        request.handles.add(key="msisdn", value=phone, ledger=currency.number)
    else:
        for key in ("till", "paybill", "agent"):
            request.handles.add(key=key, value=typed.replace(" ", ""), ledger=currency.number)
    if not (numbers := [one.account_number for one in ctx.ask(request).accounts if one.account_number]):
        raise RefusedError(N_("No account has this number."), field="account")
    return numbers


def _exported(ctx: RequestContext, wanted: queries.PaymentFilter) -> Iterator[list[Cell]]:
    currency, after = ctx.currency, ""
    while True:
        with ctx.parts.index.reading() as db:
            rows = queries.payments(db, wanted, after=after, count=_EXPORT_PAGE_ROWS)
        for row in rows:
            is_failed = row["state"] == feed_pb2.PAYMENT_STATE_REFUSED
            yield [
                time_text(row["time_ns"], currency.letters), row["receipt"], ctx.say(labels.kind(row["kind"])),
                *(row[name] or "" for name in _TEXTS),
                ctx.say(labels.STATES[row["state"]][0]), labels.failure(row["status"]) if is_failed else "",
                currency.letters, Amount(row["amount_minor"], currency),
            ]  # fmt: skip
        if len(rows) < _EXPORT_PAGE_ROWS:
            return
        after = queries.position_of(rows[-1])


@pages.get("/accounts/{number}/standing-orders", READERS)
def _standing_orders(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    orders = ctx.ask(pb.GetAccountOrdersRequest(account_number=account.account_number)).orders
    ctx.record("looked", f"/accounts/{account.account_number}", "standing orders")
    return ctx.page(
        "care/standing_orders.html", account=account, orders=orders, states=_ORDER_STATES, results=_RUN_RESULTS,
        date_of_day=date_of_day, letters=letters_of(account),
    )  # fmt: skip


@pages.post("/accounts/{number}/standing-orders/stop", (CARE,), back=_standing_orders)
def _stop_order(ctx: RequestContext) -> Response:
    account, order = account_in_path(ctx).account_number, ctx.number("order")
    reason = ctx.needed(f"stop_{order}_reason")
    if (answer := ctx.ask(pb.StopStandingOrderRequest(account_number=account, number=order))).status:
        raise refused_by_ledger(answer.status_name)
    ctx.record("stopped_order", f"/accounts/{account}", f"{order}: {reason}")
    return ctx.done(f"/accounts/{account}/standing-orders", N_("The change has been applied."))


@pages.get("/standing-orders", (FINANCE,))
def _runs(ctx: RequestContext) -> Response:
    return ctx.page(
        "finance/standing_orders.html", runs=ctx.ask(pb.ListRunsRequest(currency=ctx.currency.letters)).runs,
        currencies=ctx.currencies, results=_RUN_RESULTS, date_of_day=date_of_day,
    )  # fmt: skip
