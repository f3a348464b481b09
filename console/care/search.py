"""This module serves the search page.

Receipts, phone numbers and ID numbers are looked up in the ledger, so they are always current. Names, references,
amounts and dates are looked up in the search index. A single result redirects to its page.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from kibubu.customers.v1 import customers_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from sqlalchemy import Connection
from starlette.responses import Response

from console.care.query import Query, read_query
from console.database.audit_chain import ANYBODY
from console.index import queries
from console.index.queries import PaymentFilter, Rows, Span
from console.index.writer import handle_of
from console.limits import QUERY_CHARACTERS_MAX, ROWS_SHOWN_MAX
from console.navigation import READERS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import BY_NUMBER, Currency, currency_of
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.access.console_users import CARE
from kibubu_shared.tables import values

pages = Pages()
_ID_NUMBER = re.compile(r"(?=.*[0-9])[0-9A-Za-z ./-]{4,40}")
_FETCHED = ROWS_SHOWN_MAX + 1  # one more than a page, which shows that there is another
_NAMESAKES_MAX = 200  # how many matching accounts are searched for an amount or a date


@dataclass(slots=True)
class SearchResults:
    accounts: list[Any] = field(default_factory=list)  # in the form of index rows
    payments: Rows = field(default_factory=list)
    amount_minor: int = 0
    has_too_many_namesakes: bool = False


def _empty(ctx: RequestContext) -> Response:
    lately = ctx.parts.audit_log.newest(person=ctx.login.name, action="looked", count=100)
    seen = {row["subject"]: row for row in reversed(lately) if row["detail"]}
    newest = sorted(seen.values(), key=lambda row: -row["number"])[:8]
    return ctx.page("care/search.html", query=None, found=SearchResults(), lately=newest, currency=ctx.currency.letters)


@pages.get("/search", READERS, back=_empty)
def _search(ctx: RequestContext) -> Response:
    text = ctx.text("q")[:QUERY_CHARACTERS_MAX]
    if not text:
        return _empty(ctx)
    holders, shown = _holders_of_id(ctx, text), set[int]()
    try:
        return _results(ctx, text, holders, shown)
    finally:
        ctx.record("searched", "/search", f"ID …{text[-3:]}" if holders else text, about=shown or [ANYBODY])


def _results(ctx: RequestContext, text: str, holders: list[dict[str, Any]], shown: set[int]) -> Response:
    """Return the page of results, and add their accounts to `shown`."""
    query = read_query(text, ctx.currencies, ctx.today)
    if payment_id := _payment_named(ctx, query):
        return ctx.done(f"/stories/{payment_id.hex()}")
    currency = currency_of(query.currency or ctx.currency.letters)
    accounts, after = _accounts_by_number(ctx, query), ctx.text("after")
    with ctx.parts.index.reading() as db:
        found = _found(db, query, accounts, currency, after, paging.position(ctx, "names"))
        if not (accounts or holders):  # A phone or till number is often a reference too, but then means its account.
            by_reference = queries.payments(db, PaymentFilter(reference=text), after=after, count=_FETCHED)
            found.payments = newest_first([*found.payments, *by_reference])
    found.accounts += [one for one in holders if one not in found.accounts]
    shown.update(row["number"] for row in found.accounts)
    shown.update(parties_of(found.payments))
    if len(found.accounts) + len(found.payments) == 1 and not (after or ctx.text("names")):
        if found.accounts:
            return ctx.done(f"/accounts/{found.accounts[0]['number']}")
        return ctx.done(f"/stories/{found.payments[0]['id'].hex()}")
    return ctx.page(
        "care/search.html", query=query, found=found, lately=[], currency=currency.letters,
        accounts=paging.by_key(found.accounts, lambda row: row["number"], "names", ROWS_SHOWN_MAX),
        payments=paging.by_key(found.payments, queries.position_of, "after", ROWS_SHOWN_MAX),
    )  # fmt: skip


def _holders_of_id(ctx: RequestContext, text: str) -> list[dict[str, Any]]:
    """Return the accounts that have this ID number. Only customer care may see ID documents."""
    if ctx.role != CARE or not _ID_NUMBER.fullmatch(text):
        return []
    try:
        numbers = ctx.ask(customers_pb2.LookupIdNumberRequest(id_number=text)).account_numbers
    except InvalidRequestError:
        return []  # the leader runs an older release
    found = ctx.ask(ledger_pb2.LookupAccountsRequest(account_numbers=numbers)).accounts if numbers else ()
    return [*map(_row_of, found)]


def _row_of(account: ledger_pb2.Account) -> dict[str, Any]:
    return {
        "number": account.account_number, "ledger": account.ledger, "kind": account.kind, "name": account.name,
        "handle": handle_of(account),
    }  # fmt: skip


def _payment_named(ctx: RequestContext, query: Query) -> bytes:
    requests = [payments_pb2.LookupPaymentRequest(receipt=receipt) for receipt in query.receipts]
    for request in [payments_pb2.LookupPaymentRequest(payment_id=query.payment_id)] if query.payment_id else requests:
        try:
            answer = ctx.ask(request)
        except InvalidRequestError:
            continue  # it looks like a receipt, but encodes no valid date
        if answer.found:
            return bytes(answer.payment.payment_id)
    return b""


def _accounts_by_number(ctx: RequestContext, query: Query) -> list[dict[str, Any]]:
    """Return the accounts that the query's numbers identify.

    A short number that finds an account no longer counts as an amount, unless it is the only number.
    """
    handles = [
        ledger_pb2.Handle(key="msisdn", value=phone, ledger=currency_of(letters).number)
        for letters, phone in query.phones.items()
    ]
    if not (query.phones or query.words or query.account_number or (query.currency and len(query.numbers) == 1)):
        ledgers = [currency_of(letters).number for letters in ctx.currencies]
        handles += [
            ledger_pb2.Handle(key=key, value=code, ledger=ledger)
            for code in query.short_codes[:2] for key in ("till", "paybill", "agent") for ledger in ledgers
        ]  # fmt: skip
    if not handles and not query.account_number:
        return []
    request = ledger_pb2.LookupAccountsRequest(account_numbers=filter(None, [query.account_number]), handles=handles)
    accounts = [one for one in ctx.ask(request).accounts if one.account_number]
    if len(query.numbers) > 1 and accounts and not query.phones:
        accounts = [one for one in accounts if handle_of(one) == handle_of(accounts[0])]
        query.numbers = [one for one in query.numbers if one != handle_of(accounts[0])] or query.numbers[:1]
    return [*{one.account_number: _row_of(one) for one in accounts}.values()]


def _found(
    db: Connection, query: Query, accounts: list[Any], currency: Currency, after: str, before_account: int
) -> SearchResults:
    """Search the index. `after` and `before_account` are the positions in the lists of payments and of accounts."""

    def payments(own: Currency, amount_minor: int, numbers: list[int]) -> Rows:
        span = Span(own.clock.start_ns(query.day), own.clock.end_ns(query.day)) if query.day else Span()
        wanted = PaymentFilter(
            span, 0 if numbers else own.number, accounts=numbers, amount_min_minor=amount_minor,
            amount_max_minor=amount_minor,
        )  # fmt: skip
        return queries.payments(db, wanted, after=after, count=_FETCHED)

    is_only_a_code = len(query.numbers) == 1 and any(one["handle"] == query.numbers[0] for one in accounts)
    names_somebody = bool(query.phones or query.account_number or query.words or accounts)
    if query.words and not (query.phones or query.account_number):
        count = _NAMESAKES_MAX + 1 if query.numbers or query.day else _FETCHED
        accounts = queries.accounts_named(db, query.words, count, before=before_account)
    if not query.day and (is_only_a_code or not query.numbers):
        return SearchResults(accounts=accounts)
    found = SearchResults(has_too_many_namesakes=len(accounts) > _NAMESAKES_MAX)
    if not names_somebody or is_only_a_code:
        found.amount_minor = _amount_minor(query, currency)
        if found.amount_minor:
            found.payments = payments(currency, found.amount_minor, [])
    for ledger in {one["ledger"] for one in accounts if one["ledger"] in BY_NUMBER}:
        own, numbers = BY_NUMBER[ledger], [one["number"] for one in accounts if one["ledger"] == ledger]
        amount_minor = 0 if is_only_a_code else _amount_minor(query, own)
        if amount_minor or is_only_a_code or not query.numbers:
            found.payments += payments(own, amount_minor, numbers)
            found.amount_minor = amount_minor
    found.payments = newest_first(found.payments)
    return found


def parties_of(payments: Iterable[queries.Row]) -> set[int]:
    return {row[side] for row in payments for side in ("payer", "payee") if row[side]}


def newest_first(payments: Rows) -> Rows:
    different = {row["place"]: row for row in payments}.values()
    return sorted(different, key=lambda row: (row["time_ns"], row["place"]), reverse=True)


def _amount_minor(query: Query, currency: Currency) -> int:
    """Return the query's amount, or 0 if it has none."""
    with suppress(ValueError, IndexError):
        return values.amount_minor(query.numbers[-1], currency.letters, ".")
    return 0
