"""This module carries out what an officer does to a case, and stores the settings that give cases their deadlines.

An officer takes a case, adds notes and decides. The settings also hold the goAML schema and profile.

A case is open, and then either dismissed, or reporting and later reported. Each change is an event in the case's
history. Only that history holds notes and reasons, because an erasure cannot change the compliance log.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

import sqlalchemy as sa

from console.compliance.cases.alerts import (
    DISMISSED,
    LOCK,
    MONITORING,
    OPEN,
    REPORTED,
    REPORTING,
    SANCTIONS,
    THRESHOLD,
    StoredAlert,
    alerts_of,
)
from console.compliance.cases.evidence import AlertDecision
from console.database.columns import insert_new
from console.database.tables.compliance import case_alerts, case_events, cases, compliance_settings, goaml_reports
from console.errors import RefusedError, not_found
from console.index.tables import HOUR_NS
from console.languages import N_
from console.web.context import RequestContext

# This module stores what compliance officers configure, and computes the deadlines of cases.
#
# The settings are kept in the database, so that all consoles share them and a backup includes them.

DEADLINES, SCHEMA, PROFILE = "deadlines", "schema", "profile"
SAMPLE_DEADLINE_HOURS = {SANCTIONS: 24, MONITORING: 48, THRESHOLD: 120}  # samples, not legal advice
DEADLINE_HOURS_MAX = 366 * 24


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


Case = sa.Row[Any]  # the columns of `cases`, and `deadline_ns`
ACTIVE = (OPEN, REPORTING)
_DECIDED = N_("This has already been decided. Nothing was changed.")


def path_of(number: int) -> str:
    return f"/compliance/cases/{number}"


def with_deadline(db: sa.Connection) -> sa.Select[Any]:
    return sa.select(cases, deadline_ns(db))


def case_in_path(ctx: RequestContext, db: sa.Connection) -> Case:
    text = ctx.in_path("case")
    if not (text.isascii() and text.isdecimal() and len(text) <= 18):
        raise not_found()
    if (case := db.execute(with_deadline(db).where(cases.c.number == int(text))).first()) is None:
        raise not_found()
    return case


def own_case(ctx: RequestContext, db: sa.Connection, statuses: Collection[str]) -> Case:
    """Return the case if it has one of these statuses and no other officer has taken it. Raises RefusedError."""
    case = case_in_path(ctx, db)
    if case.status not in statuses:
        raise RefusedError(_DECIDED)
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


def _update(db: sa.Connection, case: Case, **values: object) -> None:
    db.execute(cases.update().where(cases.c.number == case.number).values(**values))


def take(ctx: RequestContext, seen_officer: str) -> None:
    """Take a case, or take it over from the officer whom the page showed."""
    with ctx.parts.records.transaction(LOCK) as db:
        case = case_in_path(ctx, db)
        if case.officer == ctx.login.name:
            return
        if case.officer != seen_officer or case.status not in ACTIVE:
            own_case(ctx, db, ACTIVE)
        if add_event(ctx, db, case.number, "took"):
            _update(db, case, officer=ctx.login.name)
            ctx.record("took_case", path_of(case.number))


def release(ctx: RequestContext) -> None:
    with ctx.parts.records.transaction(LOCK) as db:
        case = own_case(ctx, db, ACTIVE)
        if case.officer and add_event(ctx, db, case.number, "released"):
            _update(db, case, officer="")
            ctx.record("released_case", path_of(case.number))


def add_note(ctx: RequestContext, text: str) -> None:
    """Add a note. Any officer may do so, also after the case is closed."""
    with ctx.parts.records.transaction(LOCK) as db:
        case = case_in_path(ctx, db)
        if add_event(ctx, db, case.number, "noted", text):
            ctx.record("noted", path_of(case.number))


def undecided_alert(ctx: RequestContext, db: sa.Connection, number: int) -> tuple[Case, StoredAlert]:
    case = own_case(ctx, db, (OPEN,))
    if (stored := next((one for one in alerts_of(db, case.number) if one.number == number), None)) is None:
        raise not_found()
    if stored.decision:
        raise RefusedError(_DECIDED)
    return case, stored


def decide_alert(ctx: RequestContext, stored: StoredAlert, decision: AlertDecision, reason: str) -> None:
    decision.apply(ctx, stored)
    with ctx.parts.records.transaction(LOCK) as db:  # The decision has been applied, so it is recorded in any case.
        case = case_in_path(ctx, db)
        if add_event(ctx, db, case.number, decision.name, reason, stored.number):
            db.execute(case_alerts.update().where(case_alerts.c.number == stored.number).values(decision=decision.name))
            _update(db, case, officer=case.officer or ctx.login.name)
            ctx.record("decided_case", path_of(case.number), f"{decision.name} {stored.number}")


def decide(ctx: RequestContext, status: str, reason: str, alerts_seen: int, kinds_by_alert: Collection[str]) -> None:
    """Dismiss a case, which discards any draft, or begin its report.

    Cases of `kinds_by_alert` first need a decision on each alert.
    """
    with ctx.parts.records.transaction(LOCK) as db:
        if is_resent(ctx, db):
            return
        case = own_case(ctx, db, ACTIVE if status == DISMISSED else (OPEN,))
        alerts = alerts_of(db, case.number)
        if len(alerts) != alerts_seen:
            raise RefusedError(N_("A new alert has been added to this case. Review it, and then decide again."))
        if case.kind in kinds_by_alert and not all(one.decision for one in alerts):
            raise RefusedError(N_("Decide each alert of this case first."))
        db.execute(goaml_reports.delete().where(goaml_reports.c.case_number == case.number))
        if status == REPORTING:
            db.execute(goaml_reports.insert(), {"case_number": case.number, "entered": {}, "is_downloaded": False})
        set_status(ctx, db, case, status, reason)


def set_status(ctx: RequestContext, db: sa.Connection, case: Case, status: str, text: str) -> None:
    closing = {} if status in ACTIVE else {"closed_ns": ctx.parts.time_ns(), "due_ns": case.deadline_ns}
    add_event(ctx, db, case.number, status, text)
    _update(db, case, status=status, officer=ctx.login.name, **closing)
    ctx.record("filed_report" if status == REPORTED else "decided_case", path_of(case.number), status)
