"""This module serves one day of a till or paybill: its takings and its payments."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_REVERSE, KeyAccount
from kibubu.feed.v1 import feed_pb2
from starlette.responses import Response

from console import labels
from console.business.accounts import accepted, account_in_form, credential_of, own_key, shortened
from console.index import queries
from console.index.writer import PAID, RETURNS
from console.languages import N_
from console.limits import ROWS_SHOWN_MAX, SHEET_ROWS_MAX
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_admin.access.console_users import BUSINESS
from kibubu_client.currencies import currency_of
from node.ledger.statuses import PaymentKind

pages = Pages()
_DOWNLOAD_S_MAX = 20.0
_TITLES = (N_("Time"), N_("Receipt"), N_("Kind"), N_("Name"), N_("Number"), N_("Reference"), N_("State"), N_("Amount"))
_CSV_STATES: dict[int, str] = {  # Programs read these values, so they do not follow the labels on the pages.
    feed_pb2.PAYMENT_STATE_REFUSED: N_("Refused"),
    feed_pb2.PAYMENT_STATE_HELD: N_("Reserved"),
}


class Line:
    """A payment from this account's side."""

    def __init__(self, row: queries.Row, account: KeyAccount) -> None:
        self.row, is_in = row, row["payee"] == account.account_number
        side = "payer" if is_in else "payee"
        self.name, self.number = row[f"{side}_name"] or "", shortened(row[f"{side}_handle"] or "", account.currency)
        amount_minor = row["payee_minor"] if is_in and row["kind"] == PaymentKind.REMITTANCE else row["amount_minor"]
        self.amount_minor = amount_minor if is_in else -amount_minor
        self.is_refundable = is_in and row["state"] in PAID and row["kind"] not in RETURNS


def balance_of(ctx: RequestContext, account: KeyAccount) -> accounts_pb2.Account:
    party = Party(kind=account.kind, number=account.number)
    request = accounts_pb2.GetAccountRequest(credential=credential_of(ctx), account=party, currency=account.currency)
    found: accounts_pb2.Account = accepted(ctx.ask(request)).account
    return found


@pages.get("/business/today", (BUSINESS,))
def today(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account, ending = account_in_form(ctx, key), ctx.text("as")
    currency, number = currency_of(account.currency), account.account_number
    clock, now = currency.clock, currency.clock.date_of(ctx.parts.time_ns())
    day = ctx.day("day", now)
    span, count = queries.Span(clock.start_ns(day), clock.end_ns(day)), SHEET_ROWS_MAX + 1 if ending else ROWS_SHOWN_MAX
    with ctx.parts.index.reading(_DOWNLOAD_S_MAX) as db:
        takings = queries.takings(db, number, clock.day_number(span.from_ns))
        rows = queries.payments_of(db, [number], span, count=count, only_with_receipt=True)
    # As in statements, a payee sees only completed payments, so that no goods are handed over for one that may be
    # stopped.
    lines = [Line(row, account) for row in rows if row["payer"] == number or row["state"] in PAID]
    if not ctx.is_refresh:
        ctx.record("downloaded" if ending else "looked", f"/accounts/{number}", str(day))
    if ending:
        return download(_sheet(ctx, account, str(day), lines, ending), ending)
    return ctx.page(
        "business/today.html", key=key, account=account, found=balance_of(ctx, account), day=day, is_today=day == now,
        takings=takings, lines=lines, has_more=len(rows) == count, may_refund=RIGHT_REVERSE in key.rights,
    )  # fmt: skip


def _sheet(ctx: RequestContext, account: KeyAccount, day: str, lines: list[Line], ending: str) -> Sheet:
    states = {state: label for state, (label, _) in labels.STATES.items()} | ({} if ending == "pdf" else _CSV_STATES)
    rows: list[list[Cell]] = [
        [
            time_text(one.row["time_ns"], account.currency), one.row["receipt"], ctx.say(labels.kind(one.row["kind"])),
            one.name, one.number, one.row["reference"], ctx.say(states[one.row["state"]]),
            Amount(one.amount_minor, currency_of(account.currency)),
        ]
        for one in reversed(lines)
    ]  # fmt: skip
    heading = f"{account.kind} {account.number}, {account.currency}, {day}"
    return Sheet(f"{account.kind}-{account.account_number}-{day}", heading, [*map(ctx.say, _TITLES)], rows)
