"""This module holds the steps that all work on a case shares, and the settings that give cases their deadlines.

The settings also hold the goAML schema and profile. They are kept in the database, so that all consoles share them and
a backup includes them.

A case is open, and then either dismissed, or reporting and later reported. Each change is an event in the case's
history. Only that history holds notes and reasons, because an erasure cannot change the compliance log.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

import sqlalchemy as sa

from console.compliance.cases.alerts import MONITORING, OPEN, REPORTED, REPORTING, SANCTIONS, THRESHOLD
from console.database.columns import insert_new
from console.database.tables.compliance import case_events, cases, compliance_settings
from console.errors import RefusedError, not_found
from console.index.tables import HOUR_NS
from console.languages import N_
from console.web.context import RequestContext

DEADLINES, SCHEMA, PROFILE = "deadlines", "schema", "profile"
SAMPLE_DEADLINE_HOURS = {SANCTIONS: 24, MONITORING: 48, THRESHOLD: 120}  # samples, not legal advice
DEADLINE_HOURS_MAX = 366 * 24
Case = sa.Row[Any]  # the columns of `cases`, and `deadline_ns`
ACTIVE = (OPEN, REPORTING)
DECIDED = N_("This has already been decided. Nothing was changed.")


def newest_setting(db: sa.Connection, name: str) -> sa.Row[Any] | None:
    own = compliance_settings.select().where(compliance_settings.c.name == name)
    return db.execute(own.order_by(compliance_settings.c.number.desc()).limit(1)).first()


def store_setting(ctx: RequestContext, name: str, content: bytes, detail: str) -> None:
    row = {"name": name, "content": content, "officer": ctx.login.name, "time_ns": ctx.parts.time_ns()}
    with ctx.parts.records.transaction() as db:
        db.execute(compliance_settings.insert(), row)
        ctx.record("changed", f"/compliance/settings/{name}", detail)


def deadline_hours(db: sa.Connection) -> Mapping[str, int]:
    """Return how long after its first alert a case of each kind must be closed or its report filed."""
    stored = newest_setting(db, DEADLINES)
    return SAMPLE_DEADLINE_HOURS | (json.loads(stored.content) if stored is not None else {})


def deadline_ns(db: sa.Connection) -> sa.ColumnElement[int]:
    """Return the expression for a case's deadline. A closed case keeps the deadline that it had when it was closed."""
    hours = sa.case(dict(deadline_hours(db)), value=cases.c.kind)
    current = cases.c.opened_ns + sa.cast(hours, sa.BigInteger) * HOUR_NS
    return sa.func.coalesce(cases.c.due_ns, current).label("deadline_ns")


def path_of(number: int) -> str:
    return f"/compliance/cases/{number}"


def with_deadline(db: sa.Connection) -> sa.Select[Any]:
    return sa.select(cases, deadline_ns(db))


def case_in_path(ctx: RequestContext, db: sa.Connection) -> Case:
    text = ctx.in_path("case")
    if not (text.isascii() and text.isdecimal() and len(text) <= 18):
        raise not_found()
    return ctx.parts.records.required(with_deadline(db).where(cases.c.number == int(text)))


def own_case(ctx: RequestContext, db: sa.Connection, statuses: Collection[str]) -> Case:
    """Return the case if it has one of these statuses and no other officer has taken it. Raises RefusedError."""
    case = case_in_path(ctx, db)
    if case.status not in statuses:
        raise RefusedError(DECIDED)
    if case.officer not in ("", ctx.login.name):
        raise RefusedError(N_("{officer} has taken this case. Take it over first."), officer=case.officer)
    return case


def is_resent(ctx: RequestContext, db: sa.Connection) -> bool:
    return db.scalar(sa.select(case_events.c.number).where(case_events.c.request_id == ctx.request_id)) is not None


def add_event(ctx: RequestContext, db: sa.Connection, number: int, action: str, text: str = "", alert: int = 0) -> bool:
    """Add an event to the history of case `number`. Return False if this request has already added one."""
    row = {
        "request_id": ctx.request_id, "case_number": number, "time_ns": ctx.parts.time_ns(),
        "officer": ctx.login.name, "action": action, "alert": alert, "text": text,
    }  # fmt: skip
    return insert_new(db, case_events, row)


def update(db: sa.Connection, case: Case, **values: object) -> None:
    db.execute(cases.update().where(cases.c.number == case.number).values(**values))


def set_status(ctx: RequestContext, db: sa.Connection, case: Case, status: str, text: str) -> None:
    closing = {} if status in ACTIVE else {"closed_ns": ctx.parts.time_ns(), "due_ns": case.deadline_ns}
    add_event(ctx, db, case.number, status, text)
    update(db, case, status=status, officer=ctx.login.name, **closing)
    ctx.record("filed_report" if status == REPORTED else "decided_case", path_of(case.number), status)
