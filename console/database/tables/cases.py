"""This module declares the tables of compliance cases and their reports. Only the compliance role's pages read them."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

cases = sa.Table(
    "cases",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("kind", Text, nullable=False),
    sa.Column("account", Int64, nullable=False),
    sa.Column("status", Text, nullable=False),
    sa.Column("opened_ns", Int64, nullable=False),
    sa.Column("officer", Text, nullable=False, server_default=""),
    sa.Column("closed_ns", Int64, nullable=False, server_default="0"),
    sa.Column("due_ns", Int64),  # the deadline, once the case is closed
    sa.Index("cases_by_account", "account", "number"),
    sa.Index("cases_by_status", "status", "kind", "opened_ns"),
)
case_alerts = sa.Table(
    "case_alerts",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("key", Text, nullable=False, unique=True),
    sa.Column("case_number", Int64, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("evidence", sa.JSON, nullable=False),  # an Alert
    sa.Column("decision", Text, nullable=False, server_default=""),
    sa.Index("case_alerts_by_case", "case_number", "number"),
)
# Every account that a case is about, and every other party in its report, so that an erasure finds the case.
case_accounts = sa.Table(
    "case_accounts",
    metadata,
    sa.Column("account", Int64, primary_key=True, autoincrement=False),
    sa.Column("case_number", Int64, primary_key=True, autoincrement=False),
    sa.Column("is_subject", sa.Boolean, nullable=False),
)
# A case's history: notes, and decisions with their reasons.
case_events = sa.Table(
    "case_events",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
    sa.Column("case_number", Int64, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("officer", Text, nullable=False),
    sa.Column("action", Text, nullable=False),
    sa.Column("alert", Int64, nullable=False),  # 0 if the event is about the whole case
    sa.Column("text", Text, nullable=False),
    sa.Index("case_events_by_case", "case_number", "number"),
)
goaml_reports = sa.Table(
    "goaml_reports",
    metadata,
    sa.Column("case_number", Int64, primary_key=True, autoincrement=False),
    sa.Column("entered", sa.JSON, nullable=False),  # what the officer has typed, by field
    sa.Column("content", sa.LargeBinary),  # the validated XML; a change of the draft removes it
    sa.Column("is_downloaded", sa.Boolean, nullable=False),
    sa.Column("reference", Text, nullable=False, server_default=""),  # the regulator's
)
# Every version of the deadlines, the goAML schema and the goAML profile. The newest of each name applies.
compliance_settings = sa.Table(
    "compliance_settings",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("name", Text, nullable=False),
    sa.Column("content", sa.LargeBinary, nullable=False),
    sa.Column("officer", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
)
# The compliance log, which has the form of the audit log. Triggers refuse every change but an insert.
compliance_trail = sa.Table(
    "compliance_trail",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("role", Text, nullable=False),
    sa.Column("action", Text, nullable=False),
    sa.Column("subject", Text, nullable=False),
    sa.Column("detail", Text, nullable=False),
    sa.Column("outcome", Text, nullable=False),
    sa.Column("hash", sa.LargeBinary, nullable=False),
    sa.Index("compliance_trail_by_time", "time_ns"),
)
