"""This module serves the home page of operations staff: volume, value, success rate and failures over time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import Any

from kibubu.feed.v1 import feed_pb2
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.index import queries
from console.index.writer import PAID
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import OPERATIONS

pages = Pages()
_SPANS = {"1": N_("24 hours"), "7": N_("7 days"), "30": N_("30 days"), "90": N_("90 days")}
_HOUR_NS, _EPOCH, _REASONS_DRAWN = 3_600 * 10**9, date(1970, 1, 1), 4
_RETURNED = (feed_pb2.PAYMENT_STATE_CANCELLED, feed_pb2.PAYMENT_STATE_EXPIRED)


@dataclass(slots=True)
class OverviewActivity:
    """The payments that began in one period and have ended. Those on hold count once they end."""

    label: str = ""
    paid: int = 0
    paid_minor: int = 0
    returned: int = 0
    failures: Counter[int] = field(default_factory=Counter)  # by status

    @property
    def failed(self) -> int:
        return self.failures.total()

    @property
    def success_percent(self) -> float | None:
        ended = self.paid + self.returned + self.failed
        return 100 * self.paid / ended if ended else None

    def add(self, row: Mapping[Any, Any]) -> None:
        if row["state"] in PAID:
            self.paid += row["payments"]
            self.paid_minor += row["amount_minor"]
        elif row["state"] in _RETURNED:
            self.returned += row["payments"]
        elif row["state"] == feed_pb2.PAYMENT_STATE_REFUSED:
            self.failures[row["status"]] += row["payments"]


def summed(
    labels: Mapping[int, str], rows: Iterable[Mapping[Any, Any]]
) -> tuple[list[OverviewActivity], OverviewActivity]:
    """Return the activity of each labelled period, including the empty ones, and the total."""
    periods, total = {period: OverviewActivity(label) for period, label in labels.items()}, OverviewActivity()
    for row in rows:
        periods[row["period"]].add(row)
        total.add(row)
    return [*periods.values()], total


@pages.get("/overview", (OPERATIONS,))
def _overview(ctx: RequestContext) -> Response:
    span, currency, today = ctx.text("days") if ctx.text("days") in _SPANS else "1", ctx.currency, ctx.today
    if span == "1":
        now = ctx.parts.time_ns() // _HOUR_NS
        labels = {hour: f"{currency.clock.local(hour * _HOUR_NS):%H:%M}" for hour in range(now - 23, now + 1)}
        first = currency.clock.date_of(min(labels) * _HOUR_NS)
    else:
        first = today - timedelta(days=int(span) - 1)
        labels = {(first - _EPOCH).days + n: str(first + timedelta(days=n)) for n in range(int(span))}
    with ctx.parts.index.reading() as db:
        by = ("period", "state", "status")
        rows = queries.activity(db, currency.number, min(labels), max(labels), by=by, daily=span != "1")
    periods, total = summed(labels, rows)
    return ctx.page(
        "operations/overview.html", periods=periods, total=total, span=span, SPANS=_SPANS, first=first,
        drawn=[status for status, _ in total.failures.most_common(_REASONS_DRAWN)], currencies=currencies_in_use(ctx),
    )  # fmt: skip
