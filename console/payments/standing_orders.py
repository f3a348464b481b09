"""This module serves a customer's standing orders to care, and the totals of each due day to finance."""

from __future__ import annotations

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from starlette.responses import Response

from console.care.accounts import account_in_path
from console.care.search import currencies_in_use
from console.errors import refused_by_ledger
from console.languages import N_
from console.navigation import READERS
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.country_clock import date_of_day
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.access.console_users import CARE, FINANCE

pages = Pages()
_STATES = {
    pb.ORDER_STATE_REQUESTED: N_("Waiting for the customer's approval"),
    pb.ORDER_STATE_ACTIVE: N_("Active"),
    pb.ORDER_STATE_PAUSED: N_("Paused"),
    pb.ORDER_STATE_CANCELLED: N_("Cancelled"),
    pb.ORDER_STATE_ENDED: N_("Ended"),
    pb.ORDER_STATE_NEEDS_PIN: N_("The customer must resume it with the PIN"),
}
# These statuses have a special meaning for an instalment.
_RESULTS = {
    "ok": N_("Paid"),
    "pin_not_set": N_("The PIN or SIM has changed"),
    "price_has_changed": N_("The fee has risen"),
    "quote_has_expired": N_("The number has a new owner"),
    "request_expired": N_("Skipped after downtime"),
}


@pages.get("/accounts/{number}/standing-orders", READERS)
def _orders(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    orders = ctx.ask(pb.GetAccountOrdersRequest(account_number=account.account_number)).orders
    ctx.record("looked", f"/accounts/{account.account_number}", "standing orders")
    return ctx.page(
        "care/standing_orders.html", account=account, orders=orders, states=_STATES, results=_RESULTS,
        date_of_day=date_of_day, letters=currency_of_ledger(account.ledger).letters,
    )  # fmt: skip


@pages.post("/accounts/{number}/standing-orders/stop", (CARE,), back=_orders)
def _stop(ctx: RequestContext) -> Response:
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
        currencies=currencies_in_use(ctx), results=_RESULTS, date_of_day=date_of_day,
    )  # fmt: skip
