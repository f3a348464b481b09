"""This module serves a business's own payments: its statement for a period, one day's takings, and a search.

The search takes a receipt, a phone number or a reference.

It comes from the ledger and not from the search index, so it has every movement and always adds up to the balance.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import date
from itertools import islice
from typing import NamedTuple

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_REVERSE, Key, KeyAccount
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine
from starlette.responses import Response

from console import labels
from console.business.accounts import accepted, ask_with_key, balance_of, masked, own_account, party_of, shortened
from console.care.search import newest_first, parties_of
from console.care.statements import tax_titles
from console.database.audit_chain import ANYBODY
from console.errors import RefusedError
from console.index import queries
from console.index.writer import PAID, RETURNS
from console.languages import N_
from console.limits import PAGE_ROWS, PDF_ROWS_MAX, QUERY_CHARACTERS_MAX, REPORT_DAYS_MAX, SHEET_ROWS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_client.currencies import currency_of
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.admin.reports.customer_statement import Totals
from node.ledger.statuses import PaymentKind

pages = Pages()
_READ_LINES = 1_000  # in one call; the page shows the totals of a period with at most this many lines
# Programs read the CSV, so its first eight titles and its states do not follow the labels on the pages.
_TITLES = (
    N_("Time"), N_("Receipt"), N_("Kind"), N_("Name"), N_("Number"), N_("Reference"), N_("State"), N_("Amount"),
    N_("Fee"), N_("Commission"), N_("Balance"), N_("Reserved"),
)  # fmt: skip
_CSV_STATES: dict[int, str] = {LINE_STATE_RESERVED: N_("Reserved")}


class BusinessStatement:
    """One account's statement from the first to the last day, as its business's key may read it."""

    def __init__(self, ctx: RequestContext, account: KeyAccount, first_day: date, last_day: date) -> None:
        self._ctx, self._account, self._currency = ctx, account, currency_of(account.currency)
        self._period = str(first_day) if first_day == last_day else f"{first_day}_{last_day}"
        self.from_ns, self.to_ns = self._currency.clock.start_ns(first_day), self._currency.clock.end_ns(last_day)

    def _read(self, from_ns: int, to_ns: int, limit: int, token: int) -> accounts_pb2.ListStatementLinesResponse:
        request = accounts_pb2.ListStatementLinesRequest(
            account=party_of(self._account), currency=self._account.currency,
            window=accounts_pb2.Window(from_time_ns=from_ns, to_time_ns=to_ns, limit=limit), page_token=token,
        )  # fmt: skip
        page: accounts_pb2.ListStatementLinesResponse = accepted(ask_with_key(self._ctx, request))
        return page

    def _lines(self, from_ns: int, to_ns: int, limit: int = _READ_LINES) -> Iterator[StatementLine]:
        token = 0
        while True:
            page = self._read(from_ns, to_ns, limit, token)
            yield from page.lines
            if not (token := page.next_page_token):
                return

    def balance_minor(self, time_ns: int) -> int:
        return next((line.balance_minor for line in self._lines(0, time_ns, limit=1)), 0)

    def page(self) -> paging.Paged[StatementLine]:
        page = self._read(self.from_ns, self.to_ns, PAGE_ROWS, paging.position(self._ctx))
        return paging.Paged(page.lines, str(page.next_page_token or ""))

    def totals(self) -> Totals | None:
        """Return the period's totals, or None if it has too many lines to add up for a page."""
        page = self._read(self.from_ns, self.to_ns, _READ_LINES, 0)
        return None if page.next_page_token else self._summed(page.lines)

    def _summed(self, lines: Sequence[StatementLine]) -> Totals:
        totals = Totals(closing_minor=0 if lines else self.balance_minor(self.from_ns))
        for line in lines:
            totals.add_older(line)
        return totals

    def download(self, ending: str, *, with_balances: bool) -> Response:
        """Return the lines, oldest first. In each, amount - fee + commission is the change in the balance."""
        account, say, currency = self._account, self._ctx.say, self._currency
        lines_max = PDF_ROWS_MAX if ending == "pdf" else SHEET_ROWS_MAX
        lines = list(islice(self._lines(self.from_ns, self.to_ns), lines_max + 1))  # `download` refuses the extra line
        totals = self._summed(lines)
        rows, taxes = [self._row(line, ending, totals) for line in reversed(lines)], tax_titles(totals)
        if with_balances:
            opening, closing = (Amount(minor, currency) for minor in (totals.opening_minor, totals.closing_minor))
            rows.insert(0, ["", "", say(N_("Opening balance")), *[""] * 7, opening, "", *[""] * len(taxes)])
            rows.append(["", "", say(N_("Closing balance")), *[""] * 7, closing, "", *[""] * len(taxes)])
        heading = f"{account.kind} {account.number}, {account.currency}, {self._period.replace('_', ' – ')}"
        name = f"{account.kind}-{account.account_number}-{self._period}"
        return self._ctx.export(name, heading, [*_TITLES, *taxes], rows, f"/accounts/{account.account_number}", heading)

    def _row(self, line: StatementLine, ending: str, totals: Totals) -> list[Cell]:
        state = (ending != "pdf" and _CSV_STATES.get(line.state)) or labels.LINE_STATES[line.state][0]
        figures = (
            line.in_minor - line.out_minor, line.fee_minor, line.commission_minor, line.balance_minor,
            line.reserved_minor, *totals.taxes_in(line),
        )  # fmt: skip
        return [
            time_text(line.timestamp_ns, self._account.currency), line.receipt, self._ctx.say(labels.line_kind(line)),
            line.other_name, masked(line.other_number), line.reference, self._ctx.say(state),
            *(Amount(minor, self._currency) for minor in figures),
        ]  # fmt: skip


def line_helpers(key: Key) -> dict[str, object]:
    """Return what the macro `statement_lines` needs."""

    def is_refundable(line: StatementLine) -> bool:
        return RIGHT_REVERSE in key.rights and bool(line.kind and line.in_minor) and line.kind not in RETURNS

    return {"masked": masked, "is_refundable": is_refundable}


@pages.get("/business/statement", (BUSINESS,))
def _statement(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    last_day = ctx.day("to", currency_of(account.currency).clock.date_of(ctx.parts.time_ns()))
    first_day = ctx.day("from", last_day.replace(day=1))
    if not 0 <= (last_day - first_day).days < REPORT_DAYS_MAX:
        raise RefusedError(N_("Choose a period of 1 to {count} days."), field="from", count=REPORT_DAYS_MAX)
    statement = BusinessStatement(ctx, account, first_day, last_day)
    if ending := ctx.text("as"):
        return statement.download(ending, with_balances=True)
    page, totals = statement.page(), statement.totals()
    ends_minor = (
        (totals.opening_minor, totals.closing_minor) if totals
        else (statement.balance_minor(statement.from_ns), statement.balance_minor(statement.to_ns))
    )  # fmt: skip
    ctx.record("looked", f"/accounts/{account.account_number}", f"{first_day} – {last_day}")
    return ctx.page(
        "business/statement.html", key=key, account=account, first_day=first_day, last_day=last_day, page=page,
        totals=totals, ends_minor=ends_minor, **line_helpers(key),
    )  # fmt: skip


@pages.get("/business/today", (BUSINESS,))
def today(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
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


class Found(NamedTuple):
    """A completed payment from the business's side."""

    time_ns: int
    name: str
    number: str
    receipt: str
    reference: str
    kind: int
    amount_minor: int  # negative if the business paid

    @property
    def is_refundable(self) -> bool:
        return self.amount_minor > 0 and self.kind not in (0, *RETURNS)


@pages.get("/business/search", (BUSINESS,))
def _search(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    words = ctx.short("q", QUERY_CHARACTERS_MAX)
    page: paging.Paged[Found] = paging.Paged([])
    if words:
        indexed = _in_index(ctx, account, words)
        rows = [_found(row, account) for row in indexed.rows]
        of_receipt = [] if ctx.text("after") else _by_receipt(ctx, account, words)
        page = paging.Paged([*of_receipt, *(one for one in rows if one not in of_receipt)], indexed.next_after)
        about = parties_of(indexed.rows) or [ANYBODY]
        ctx.record("searched", f"/accounts/{account.account_number}", words, about=about)
    return ctx.page(
        "business/search.html", key=key, account=account, words_typed=words, page=page,
        may_refund=RIGHT_REVERSE in key.rights,
    )  # fmt: skip


def _by_receipt(ctx: RequestContext, account: KeyAccount, words: str) -> list[Found]:
    """Ask the leader, so that a payment is found the moment that it is made."""
    entry = ask_with_key(ctx, accounts_pb2.GetEntryRequest(entry_id=words.upper().replace(" ", ""))).entry
    is_in = entry.payee.account_number == account.account_number
    if entry.state != LINE_STATE_PAID or not (is_in or entry.payer.account_number == account.account_number):
        return []
    number = shortened((entry.payer if is_in else entry.payee).number, account.currency)
    amount_minor = entry.amount_minor if is_in else -entry.amount_minor
    return [Found(entry.time_ns, entry.other_name, number, entry.receipt, entry.reference, entry.kind, amount_minor)]


def _in_index(ctx: RequestContext, account: KeyAccount, words: str) -> paging.Paged[queries.Row]:
    """Return the payments that have these words as their reference, or that were made with this phone number."""
    own = queries.PaymentFilter(accounts=[account.account_number], states=tuple(PAID), only_with_receipt=True)
    filters = [replace(own, reference=words)]
    if phone := normalised(words, account.currency):
        request = accounts_pb2.GetAccountRequest(account=Party(kind="msisdn", number=phone), currency=account.currency)
        if other := ask_with_key(ctx, request).account.party.account_number:
            # The customer's payments are read, because they are far fewer than the business's.
            filters.append(replace(own, accounts=[other], involving=account.account_number))
    with ctx.parts.index.reading() as db:
        found = [row for one in filters for row in queries.payments(db, one, after=ctx.text("after"))]
    return paging.by_key(newest_first(found), queries.position_of)


def _found(row: queries.Row, account: KeyAccount) -> Found:
    is_in = row["payee"] == account.account_number
    side = "payer" if is_in else "payee"
    amount_minor = row["payee_minor"] if is_in and row["kind"] == PaymentKind.REMITTANCE else row["amount_minor"]
    return Found(
        row["time_ns"], row[f"{side}_name"] or "", shortened(row[f"{side}_handle"] or "", account.currency),
        row["receipt"], row["reference"], row["kind"], amount_minor if is_in else -amount_minor,
    )  # fmt: skip
