"""This module stores what compliance officers configure, and computes the deadlines of cases.

The settings are kept in the database, so that all consoles share them and a backup includes them.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa

from console.compliance.cases.alerts import MONITORING, SANCTIONS, THRESHOLD
from console.database.tables.cases import cases, compliance_settings
from console.index.tables import HOUR_NS
from console.web.context import RequestContext

DEADLINES, SCHEMA, PROFILE = "deadlines", "schema", "profile"
SAMPLE_DEADLINE_HOURS = {SANCTIONS: 24, MONITORING: 48, THRESHOLD: 120}  # samples, not legal advice
DEADLINE_HOURS_MAX = 366 * 24


def newest(db: sa.Connection, name: str) -> sa.Row[Any] | None:
    own = compliance_settings.select().where(compliance_settings.c.name == name)
    return db.execute(own.order_by(compliance_settings.c.number.desc()).limit(1)).first()


def store(ctx: RequestContext, name: str, content: bytes, detail: str) -> None:
    row = {"name": name, "content": content, "officer": ctx.login.name, "time_ns": ctx.parts.time_ns()}
    with ctx.parts.records.transaction() as db:
        db.execute(compliance_settings.insert(), row)
        ctx.record("changed", f"/compliance/settings/{name}", detail)


def deadline_hours(db: sa.Connection) -> Mapping[str, int]:
    """Return how long after its first alert a case of each kind must be closed or its report filed."""
    stored = newest(db, DEADLINES)
    return SAMPLE_DEADLINE_HOURS | (json.loads(stored.content) if stored is not None else {})


def deadline_ns(db: sa.Connection) -> sa.ColumnElement[int]:
    """Return the expression for a case's deadline. A closed case keeps the deadline that it had when it was closed."""
    hours = sa.case(dict(deadline_hours(db)), value=cases.c.kind)
    current = cases.c.opened_ns + sa.cast(hours, sa.BigInteger) * HOUR_NS
    return sa.func.coalesce(cases.c.due_ns, current).label("deadline_ns")
