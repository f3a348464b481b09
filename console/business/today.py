"""A day of a till or paybill: its takings, and its payments as they come."""

from __future__ import annotations

import sqlite3

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.accounts_pb2_grpc import AccountsServiceStub
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_REVERSE, KeyAccount
from starlette.responses import Response

from cluster.money import currency_named
from cluster.setup.people import BUSINESS
from console import words
from console.business.own import accepted, account_in_form, credential_of, own_key, shortened
from console.index import queries
from console.index.writer import PAID, RETURNS
from console.limits import ROWS_SHOWN_MAX, SHEET_ROWS_MAX
from console.web.languages import N_
from console.web.routes import Pages
from console.web.sheets import Amount, Cell, Sheet, download
from console.web.templates import time_text
from console.web.visit import Visit
from node.ledger.statuses import PaymentKind

pages = Pages()
_DOWNLOAD_S_MAX = 20.0
_TITLES = (N_("Time"), N_("Receipt"), N_("Kind"), N_("Name"), N_("Number"), N_("Reference"), N_("State"), N_("Amount"))


class Line:
    """A payment as this account sees it."""

    def __init__(self, row: sqlite3.Row, account: KeyAccount) -> None:
        self.row, is_in = row, row["payee"] == account.account_number
        side = "payer" if is_in else "payee"
        self.name, self.number = row[f"{side}_name"] or "", shortened(row[f"{side}_handle"] or "", account.currency)
        amount_minor = row["payee_minor"] if is_in and row["kind"] == PaymentKind.REMITTANCE else row["amount_minor"]
        self.amount_minor = amount_minor if is_in else -amount_minor
        self.is_refundable = is_in and row["state"] in PAID and row["kind"] not in RETURNS


def balance_of(visit: Visit, account: KeyAccount) -> accounts_pb2.Account:
    party = Party(kind=account.kind, number=account.number)
    request = accounts_pb2.GetAccountRequest(credential=credential_of(visit), account=party, currency=account.currency)
    found: accounts_pb2.Account = accepted(visit.ask(AccountsServiceStub, "GetAccount", request)).account
    return found


@pages.get("/business/today", (BUSINESS,))
def today(visit: Visit) -> Response:
    key = own_key(visit)
    account, ending = account_in_form(visit, key), visit.text("as")
    currency, number = currency_named(account.currency), account.account_number
    clock, now = currency.clock, currency.clock.date_of(visit.parts.time_ns())
    day = visit.day("day", now)
    span, count = queries.Span(clock.start_ns(day), clock.end_ns(day)), SHEET_ROWS_MAX + 1 if ending else ROWS_SHOWN_MAX
    with visit.parts.index.reading(_DOWNLOAD_S_MAX) as db:
        takings = queries.takings(db, number, clock.day_number(span.from_ns))
        rows = queries.payments_of(db, [number], span, count=count, only_with_receipt=True)
    # A payee is shown only what has arrived, as in statements: goods are not to go out for what may be stopped.
    lines = [Line(row, account) for row in rows if row["payer"] == number or row["state"] in PAID]
    if not visit.is_refresh:
        visit.record("downloaded" if ending else "looked", f"/accounts/{number}", str(day))
    if ending:
        return download(_sheet(visit, account, str(day), lines), ending)
    return visit.page(
        "business/today.html", key=key, account=account, found=balance_of(visit, account), day=day, is_today=day == now,
        takings=takings, lines=lines, has_more=len(rows) == count, may_refund=RIGHT_REVERSE in key.rights,
    )  # fmt: skip


def _sheet(visit: Visit, account: KeyAccount, day: str, lines: list[Line]) -> Sheet:
    rows: list[list[Cell]] = [
        [
            time_text(one.row["time_ns"], account.currency), one.row["receipt"], visit.say(words.kind(one.row["kind"])),
            one.name, one.number, one.row["reference"], visit.say(words.STATES[one.row["state"]][0]),
            Amount(one.amount_minor, currency_named(account.currency)),
        ]
        for one in reversed(lines)
    ]  # fmt: skip
    heading = f"{account.kind} {account.number}, {account.currency}, {day}"
    return Sheet(f"{account.kind}-{account.account_number}-{day}", heading, [*map(visit.say, _TITLES)], rows)
