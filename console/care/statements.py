"""This module serves an account's statement as a page and as a download, and a customer's savings statements."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from kibubu.ledger.v1 import ledger_pb2
from kibubu.savings.v1 import savings_pb2
from starlette.responses import Response

from console import labels
from console.care.accounts import account_in_path, letters_of, statement_page, title_of
from console.errors import not_found
from console.index.writer import HOLDERS, handle_of
from console.languages import N_, Sentence
from console.limits import PAGE_ROWS, PDF_ROWS_MAX, SHEET_ROWS_MAX
from console.navigation import READERS
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell
from console.web.paging import Paged
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.reports.customer_statement import CustomerStatement, Totals

pages = Pages()
_TITLES = (
    N_("Time"), N_("Receipt"), N_("Type"), N_("Name"), N_("Number"), N_("Reference"), N_("Status"), N_("Amount"),
    N_("Fee"), N_("Commission"), N_("Balance"),
)  # fmt: skip


def _form(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    return ctx.page("care/statement.html", account=account, letters="", lines=Paged([]), first="", last="")


@pages.get("/accounts/{number}/statement", READERS, back=_form)
def _statement(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    if account.kind not in HOLDERS:
        raise not_found()
    currency, here = currency_of_ledger(account.ledger), f"/accounts/{account.account_number}"
    first, last = ctx.period(currency.clock.date_of(ctx.parts.time_ns()), days=30)
    from_ns, to_ns = currency.clock.start_ns(first), currency.clock.end_ns(last)
    if ending := ctx.text("as"):
        heading = f"{ctx.say(N_('Statement'))}: {title_of(account)}, {currency.letters}, {first} / {last}"
        statement = CustomerStatement(ctx.caller, account, from_ns, to_ns)
        lines_max = PDF_ROWS_MAX if ending == "pdf" else SHEET_ROWS_MAX  # with the balances, `download` refuses more
        rows = _rows(ctx, statement, list(islice(statement.lines, lines_max)))
        titles: list[str | Sentence] = [*_TITLES, *tax_titles(statement.totals)]
        return ctx.export(f"statement-{handle_of(account)}-{first}-{last}", heading, titles, rows, here, heading)
    lines = statement_page(ctx, account.account_number, "after", PAGE_ROWS, from_ns, to_ns)
    ctx.record("looked", here, title_of(account))
    return ctx.page(
        "care/statement.html", account=account, letters=currency.letters, lines=lines, first=first, last=last
    )


def tax_titles(totals: Totals) -> list[Sentence]:
    return [Sentence(N_("In the fee: {tax}"), {"tax": name}) for name in totals.taxes_minor]


def _rows(
    ctx: RequestContext, statement: CustomerStatement, lines: list[ledger_pb2.StatementLine]
) -> Iterator[list[Cell]]:
    """Yield the lines, newest first, and then the opening and closing balances. The amounts add up to the balance."""
    currency, totals = statement.currency, statement.totals
    for line in lines:
        amounts_minor = line.in_minor - line.out_minor, -line.fee_minor, line.commission_minor, line.balance_minor
        yield [
            time_text(line.timestamp_ns, currency.letters), line.receipt, ctx.say(labels.line_kind(line)),
            line.other_name, line.other_number, line.reference, ctx.say(labels.LINE_STATES[line.state][0]),
            *(Amount(minor, currency) for minor in amounts_minor),
            *(Amount(-minor, currency) for minor in totals.taxes_in(line)),
        ]  # fmt: skip
    for title, minor in ((N_("Opening balance"), totals.opening_minor), (N_("Closing balance"), totals.closing_minor)):
        yield ["", "", ctx.say(title), *[""] * 7, Amount(minor, currency), *[""] * len(totals.taxes_minor)]


@pages.get("/accounts/{number}/savings", READERS)
def _savings(ctx: RequestContext) -> Response:
    account = account_in_path(ctx)
    savings = ctx.ask(savings_pb2.GetSavingsRequest(account_number=account.account_number)).savings
    own = (N_("Savings"), "saved", savings.savings_account), (N_("Locked savings"), "locked", savings.locked_account)
    statements = [(title, statement_page(ctx, number, name, PAGE_ROWS)) for title, name, number in own if number]
    ctx.record("looked", f"/accounts/{account.account_number}", "savings")
    letters = letters_of(account)
    return ctx.page("care/savings.html", account=account, savings=savings, statements=statements, letters=letters)
