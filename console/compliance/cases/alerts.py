"""This module turns the alerts of sanctions screening and transaction monitoring into cases.

An alert holds account numbers, places of payments and figures. It holds no customer's name, ID number or date of
birth: the pages look those up, so that an erasure does not have to change the evidence.
"""

from __future__ import annotations

from typing import NamedTuple

import msgspec
import sqlalchemy as sa

from console.database.columns import insert_numbered, upsert
from console.database.engine import take_lock
from console.database.tables.compliance import case_accounts, case_alerts, cases

KINDS = SANCTIONS, MONITORING, THRESHOLD = "sanctions", "monitoring", "threshold"
# The statuses of a case. Only an open case accepts further alerts.
OPEN, REPORTING, REPORTED, DISMISSED = "open", "reporting", "reported", "dismissed"
LOCK = "compliance cases"


class Alert(msgspec.Struct, frozen=True, kw_only=True):
    key: str  # identifies the finding, so that raising it again changes nothing
    kind: str  # one of KINDS
    rule: str
    account: int  # the subject; for a person with several accounts, always the same one
    currency: str  # the letters of the subject's currency
    accounts: tuple[int, ...] = ()  # the subject's other accounts, or the other members of a ring
    places: tuple[int, ...] = ()  # of the payments, as in the search index
    from_ns: int = 0  # the period that the rule examined
    to_ns: int = 0
    figures: dict[str, int | float | str] = {}  # names that end in _minor are amounts, and those in _ns are times


class StoredAlert(NamedTuple):
    number: int
    case_number: int
    time_ns: int
    decision: str
    alert: Alert


def open_case(db: sa.Connection, alert: Alert, now_ns: int) -> int:
    """Add an alert to its subject's open case of the same kind, or to a new case, and return the case's number.

    `db` is a write transaction. If an alert with this key exists, nothing changes, even if its case is closed.
    """
    if alert.kind not in KINDS:
        raise ValueError(f"kind: must be one of {', '.join(KINDS)}, is {alert.kind!r}")
    take_lock(db, LOCK)
    if (number := db.scalar(sa.select(case_alerts.c.case_number).where(case_alerts.c.key == alert.key))) is not None:
        return int(number)
    subject = {"account": alert.account, "kind": alert.kind, "status": OPEN}
    if (number := db.scalar(sa.select(cases.c.number).filter_by(**subject).order_by(cases.c.number))) is None:
        number = insert_numbered(db, cases, subject | {"opened_ns": now_ns})
    row = {"key": alert.key, "case_number": number, "time_ns": now_ns, "evidence": msgspec.to_builtins(alert)}
    db.execute(case_alerts.insert(), row)
    subjects = sorted({alert.account, *alert.accounts})
    upsert(db, case_accounts, [{"account": one, "case_number": number, "is_subject": True} for one in subjects])
    return int(number)


def alerts_of(db: sa.Connection, case_number: int) -> list[StoredAlert]:
    """Return a case's alerts, oldest first."""
    own = case_alerts.select().where(case_alerts.c.case_number == case_number).order_by(case_alerts.c.number)
    return [
        StoredAlert(row.number, row.case_number, row.time_ns, row.decision, msgspec.convert(row.evidence, Alert))
        for row in db.execute(own)
    ]
