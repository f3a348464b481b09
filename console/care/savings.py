"""This module serves a customer's savings and their statements."""

from __future__ import annotations

from kibubu.savings.v1 import savings_pb2
from starlette.responses import Response

from console.care.accounts import account_in_path, statement_page
from console.languages import N_
from console.limits import PAGE_ROWS
from console.navigation import READERS
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of_ledger

pages = Pages()


@pages.get("/accounts/{number}/savings", READERS)
def _savings(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    savings = ctx.ask(savings_pb2.GetSavingsRequest(account_number=account.account_number)).savings
    statements = [
        (title, statement_page(ctx, number, name, PAGE_ROWS))
        for title, name, number in (
            (N_("Savings"), "saved", savings.savings_account),
            (N_("Locked savings"), "locked", savings.locked_account),
        )
        if number
    ]
    ctx.record("looked", f"/accounts/{account.account_number}", "savings")
    letters = currency_of_ledger(account.ledger).letters
    return ctx.page("care/savings.html", account=account, savings=savings, statements=statements, letters=letters)
