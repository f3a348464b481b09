"""This module serves the search page.

Receipts and numbers are looked up in the ledger, so they are always current. Names, amounts and dates are looked up in
the search index. A single result redirects to its page.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from sqlalchemy import Connection
from starlette.responses import Response

from console.care.query import Query, read_query
from console.index import queries
from console.index.queries import Rows, Span
from console.index.writer import handle_of
from console.limits import QUERY_CHARACTERS_MAX
from console.navigation import READERS
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import BY_NUMBER, Currency, currency_of
from kibubu_client.errors import InvalidRequestError
from kibubu_tables import values

pages = Pages()
_NAMESAKES_MAX = 200  # how many matching accounts are searched for an amount or a date


@dataclass(slots=True)
class SearchResults:
    accounts: list[Any] = field(default_factory=list)  # in the form of index rows
    payments: Rows = field(default_factory=list)
    amount_minor: int = 0
    has_too_many_namesakes: bool = False


def _empty(ctx: RequestContext) -> Response:
    lately = ctx.parts.audit_log.newest(person=ctx.login.name, count=50)
    seen = {row["subject"]: row for row in reversed(lately) if row["action"] == "looked" and row["detail"]}
    newest = sorted(seen.values(), key=lambda row: -row["number"])[:8]
    return ctx.page("care/search.html", query=None, found=SearchResults(), lately=newest, currency=ctx.currency.letters)


@pages.get("/search", READERS, back=_empty)
def _search(ctx: RequestContext) -> Response:
    text = ctx.text("q")[:QUERY_CHARACTERS_MAX]
    if not text:
        return _empty(ctx)
    ctx.record("searched", "/search", text)
    query = read_query(text, currencies_in_use(ctx), ctx.today)
    if payment_id := _payment_named(ctx, query):
        return ctx.done(f"/stories/{payment_id.hex()}")
    currency = currency_of(query.currency or ctx.currency.letters)
    accounts = _accounts_by_number(ctx, query)
    with ctx.parts.index.reading() as db:
        found = _found(db, query, accounts, currency)
    if len(found.accounts) + len(found.payments) == 1:
        is_account = bool(found.accounts)
        return ctx.done(
            f"/accounts/{found.accounts[0]['number']}" if is_account else f"/stories/{found.payments[0]['id'].hex()}"
        )
    return ctx.page("care/search.html", query=query, found=found, lately=[], currency=currency.letters)


def currencies_in_use(ctx: RequestContext) -> list[str]:
    """Return the currencies that have accounts, the default first."""
    with ctx.parts.index.reading() as db:
        others = [BY_NUMBER[ledger].letters for ledger in queries.ledgers(db) if ledger in BY_NUMBER]
    return list(dict.fromkeys((ctx.parts.config.file.currency, *others)))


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
        ledgers = [currency_of(letters).number for letters in currencies_in_use(ctx)]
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
    rows = {
        one.account_number: {
            "number": one.account_number, "ledger": one.ledger, "kind": one.kind, "name": one.name,
            "handle": handle_of(one),
        }
        for one in accounts
    }  # fmt: skip
    return list(rows.values())


def _found(db: Connection, query: Query, accounts: list[Any], currency: Currency) -> SearchResults:
    is_only_a_code = len(query.numbers) == 1 and any(one["handle"] == query.numbers[0] for one in accounts)
    names_somebody = bool(query.phones or query.account_number or query.words or accounts)
    if query.words and not (query.phones or query.account_number):
        wants_payments = bool(query.numbers or query.day)
        accounts = queries.accounts_named(db, query.words, *([_NAMESAKES_MAX + 1] if wants_payments else []))
    if not query.day and (is_only_a_code or not query.numbers):
        return SearchResults(accounts=accounts)
    found = SearchResults(has_too_many_namesakes=len(accounts) > _NAMESAKES_MAX)
    if not names_somebody or is_only_a_code:
        found.amount_minor = _amount_minor(query, currency)
        if found.amount_minor:
            found.payments = queries.payments_with(db, currency.number, found.amount_minor, _span(query, currency))
    for ledger in {one["ledger"] for one in accounts if one["ledger"] in BY_NUMBER}:
        own, numbers = BY_NUMBER[ledger], [one["number"] for one in accounts if one["ledger"] == ledger]
        amount_minor = 0 if is_only_a_code else _amount_minor(query, own)
        if amount_minor or is_only_a_code or not query.numbers:
            found.payments += queries.payments_of(db, numbers, _span(query, own), amount_minor=amount_minor)
            found.amount_minor = amount_minor
    found.payments = sorted({row["place"]: row for row in found.payments}.values(), key=lambda row: -row["place"])
    return found


def _amount_minor(query: Query, currency: Currency) -> int:
    """Return the query's amount, or 0 if it has none."""
    with suppress(ValueError, IndexError):
        return values.amount_minor(query.numbers[-1], currency.letters, ".")
    return 0


def _span(query: Query, currency: Currency) -> Span:
    return Span(currency.clock.start_ns(query.day), currency.clock.end_ns(query.day)) if query.day else Span()
