"""Serves the partners' balances, and the download of a partner's daily report."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, timedelta

from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.languages import N_
from console.rails.suspense import ALLOCATING
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from kibubu_shared.admin import partner_days

pages = Pages()
_TITLES = (
    N_("Time"), N_("Direction"), N_("Receipt"), N_("Reference"), N_("To"), N_("Status"), N_("Amount"), N_("Discount"),
)  # fmt: skip


@pages.get("/partners", ALLOCATING)
def _balances(ctx: RequestContext) -> Response:
    found = ctx.ask(pb.ListPartnersRequest(currency=ctx.currency.letters))
    yesterday = ctx.today - timedelta(days=1)
    return ctx.page("rails/partners.html", partners=found.partners, currencies=currencies_in_use(ctx), day=yesterday)


@pages.get("/partners/report", ALLOCATING, back=_balances)
def _report(ctx: RequestContext) -> Response:
    partner, day = ctx.needed("partner", 20), ctx.day("day")
    sheet = Sheet(f"{partner}-{day}", f"{partner} {day}", [*map(ctx.say, _TITLES)], _rows(ctx, partner, day))
    response = download(sheet, ctx.text("as"))
    ctx.record("downloaded", "/partners", f"report of {partner} for {day}")
    return response


def _rows(ctx: RequestContext, partner: str, day: date) -> Iterator[list[Cell]]:
    currency = ctx.currency

    def when(time_ns: int) -> str:
        return f"{currency.clock.local(time_ns):%Y-%m-%d %H:%M:%S}"

    if ctx.text("current") != "yes":
        for entry in partner_days.entries_on(ctx.caller, partner, currency.letters, day):
            yield [
                when(entry.time_ns), "in" if entry.is_incoming else "out", entry.receipt,
                entry.reference or entry.payment_id, entry.party, partner_days.entry_kind(entry),
                Amount(entry.amount_minor, currency), Amount(entry.discount_minor, currency),
            ]  # fmt: skip
        return
    for sent in partner_days.outgoing_on(ctx.caller, partner, currency.letters, day):
        yield [
            when(sent.create_time_ns), "out", sent.receipt, sent.provider_reference or sent.payment_id.hex(),
            sent.recipient, partner_days.outgoing_state(sent.state), Amount(sent.amount_minor, currency),
            Amount(sent.discount_minor, currency),
        ]  # fmt: skip
    for one in partner_days.incoming_on(ctx.caller, partner, currency.letters, day):
        direction = "trust" if one.incoming.is_trust_deposit else "in"
        yield [
            when(one.received.receive_time_ns), direction, one.received.receipt,
            one.incoming.reference, one.incoming.payee, partner_days.incoming_state(one),
            Amount(one.incoming.amount_minor, currency), Amount(0, currency),
        ]  # fmt: skip
