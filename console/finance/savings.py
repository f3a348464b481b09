"""This module serves finance's page about savings: the position with the partner bank, and the terms."""

from __future__ import annotations

from kibubu.savings.v1 import savings_pb2
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.finance.balances import balance_rows, obligation_of
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.vocabulary import WITHHOLDING_TAX

pages = Pages()


@pages.get("/savings", (FINANCE,))
def _savings(ctx: RequestContext) -> Response:
    rows = balance_rows(ctx, ctx.today, ctx.today)
    return ctx.page(
        "finance/savings.html", currencies=currencies_in_use(ctx), owed=obligation_of(rows),
        terms=ctx.ask(savings_pb2.GetSavingsTermsRequest(currency=ctx.currency.letters)),
        tax_minor=sum(one.closing_minor for one in rows if one.handle == WITHHOLDING_TAX),
    )  # fmt: skip
