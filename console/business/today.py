"""This module serves one day of a till or paybill: its takings, and that day of its statement."""

from __future__ import annotations

from starlette.responses import Response

from console.business.accounts import account_in_form, balance_of, own_key
from console.business.statements import BusinessStatement, line_helpers
from console.index import queries
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import BUSINESS

pages = Pages()


@pages.get("/business/today", (BUSINESS,))
def today(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account = account_in_form(ctx, key)
    clock = currency_of(account.currency).clock
    now = clock.date_of(ctx.parts.time_ns())
    day = ctx.day("day", now)
    statement = BusinessStatement(ctx, account, day, day)
    if ending := ctx.text("as"):
        return statement.download(ending, with_balances=False)
    with ctx.parts.index.reading() as db:
        takings = queries.takings(db, account.account_number, clock.day_number(statement.from_ns))
    if not ctx.is_view_recorded:
        ctx.record("looked", f"/accounts/{account.account_number}", str(day))
    return ctx.page(
        "business/today.html", key=key, account=account, found=balance_of(ctx, account), day=day, is_today=day == now,
        takings=takings, page=statement.page(), **line_helpers(key),
    )  # fmt: skip
