"""This module serves the register of outages and security incidents, which the monthly return lists.

Staff enter incidents by hand, because Kibubu cannot see that a gateway or a mobile network has failed. A wrong entry is
withdrawn, never changed or deleted.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

import sqlalchemy as sa
from starlette.responses import Response

from console.database.columns import insert_new, newest_first
from console.database.tables.compliance import incidents
from console.errors import RefusedError
from console.languages import N_
from console.limits import PAGE_ROWS
from console.records import Records
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from console.web.templates import time_text
from kibubu_shared.admin.access.console_users import AUDITOR, COMPLIANCE, FINANCE, OPERATIONS

pages = Pages()
OUTAGE, MAINTENANCE, SECURITY = "outage", "maintenance", "security"
KINDS = {OUTAGE: N_("Outage"), MAINTENANCE: N_("Planned maintenance"), SECURITY: N_("Security incident")}
SERVICES = {
    "all": N_("All services"), "ussd": N_("USSD"), "api": N_("API"), "sms": N_("SMS"), "partners": N_("Partners"),
    "other": N_("Other"),
}  # fmt: skip
_YEAR_MIN, _NUMBER_MAX = 2000, (1 << 63) - 1
_c = incidents.c


def between(records: Records, from_ns: int, to_ns: int) -> list[sa.RowMapping]:
    """Return the incidents that overlap a period and were not withdrawn, oldest first."""
    wanted = _c.start_ns < to_ns, _c.end_ns > from_ns, _c.withdrawn_by == ""
    with records.reading() as db:
        return list(db.execute(incidents.select().where(*wanted).order_by(_c.start_ns, _c.number)).mappings())


def minutes_within(found: Iterable[sa.RowMapping], from_ns: int, to_ns: int) -> int:
    """Return how many minutes of a period the incidents cover. Time that several of them share counts once."""
    total_ns, counted_to_ns = 0, from_ns
    for start_ns, end_ns in sorted((one["start_ns"], min(one["end_ns"], to_ns)) for one in found):
        total_ns += max(end_ns - max(start_ns, counted_to_ns), 0)
        counted_to_ns = max(counted_to_ns, end_ns)
    return total_ns // (60 * 10**9)


@pages.get("/incidents", (OPERATIONS, FINANCE, COMPLIANCE, AUDITOR))
def _register(ctx: RequestContext) -> Response:
    rows = ctx.parts.records.rows(newest_first(incidents.select(), paging.position(ctx), PAGE_ROWS + 1))
    page = paging.by_key(rows, lambda row: row.number)
    return ctx.page(
        "returns/incidents.html", incidents=page, KINDS=KINDS, SERVICES=SERVICES, may_write=ctx.role == OPERATIONS
    )


@pages.post("/incidents", (OPERATIONS,), back=_register)
def _add(ctx: RequestContext) -> Response:
    kind, service = ctx.choice("kind", KINDS), ctx.choice("service", SERVICES)
    start_ns, end_ns, description = _past_ns(ctx, "start"), _past_ns(ctx, "end"), ctx.needed("description")
    if end_ns <= start_ns:
        raise RefusedError(N_("The end must be after the start."), field="end")
    row = {
        "request_id": ctx.request_id, "kind": kind, "service": service, "start_ns": start_ns, "end_ns": end_ns,
        "description": description, "author": ctx.login.name, "time_ns": ctx.parts.time_ns(),
    }  # fmt: skip
    with ctx.parts.records.transaction() as db:
        if insert_new(db, incidents, row):
            period = " – ".join(time_text(one, ctx.currency.letters) for one in (start_ns, end_ns))
            ctx.record("submitted", "/incidents", f"{kind}, {service}, {period}: {description}")
    return ctx.done("/incidents", N_("The incident was recorded."))


def _past_ns(ctx: RequestContext, name: str) -> int:
    """Return a field's local time. Raises RefusedError."""
    try:
        moment = datetime.strptime(f"{ctx.text(name).replace('T', ' ')}Z", "%Y-%m-%d %H:%M%z")
    except ValueError:
        moment = None
    if moment is None or moment.year < _YEAR_MIN:
        raise RefusedError(N_("Enter a date and a time, such as 2027-01-31 14:05."), field=name)
    time_ns = ctx.currency.clock.timestamp_ns(moment.replace(tzinfo=None))
    if time_ns > ctx.parts.time_ns():
        raise RefusedError(N_("This time must not be in the future."), field=name)
    return time_ns


@pages.post("/incidents/withdraw", (OPERATIONS,), back=_register)
def _withdraw(ctx: RequestContext) -> Response:
    own = _c.number == ctx.number("number", high=_NUMBER_MAX)
    row = ctx.parts.records.required(incidents.select().where(own))
    facts = [(N_("Start"), time_text(row.start_ns, ctx.currency.letters)), (N_("Details"), row.description)]
    ctx.confirm(N_("Withdraw this entry?"), facts, "/incidents", asks_reason=True)
    with ctx.parts.records.transaction() as db:
        withdrawal = incidents.update().where(own, _c.withdrawn_by == "").values(withdrawn_by=ctx.login.name)
        if db.execute(withdrawal).rowcount:
            ctx.record("withdrew", "/incidents", f"{row.kind}, {facts[0][1]}: {ctx.reason}".removesuffix(": "))
    return ctx.done("/incidents", N_("The change has been applied."))
