"""This module declares the tables of compliance cases, transaction monitoring, sanctions screening and incidents.

Only the compliance role's pages read the tables of cases and their reports. The tables of sanctions screening hold no
customer's name, ID number or date of birth.
"""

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


# One row, which the first worker inserts.
compliance_cursor = sa.Table(
    "compliance_cursor",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("position", Int64, nullable=False),  # where the change feed continues
    sa.Column("offset", Int64, nullable=False),
    sa.Column("as_of_ns", Int64, nullable=False),  # every earlier event has been processed
    sa.Column("began_ns", Int64, nullable=False),  # when a worker first ran on this database
    sa.Column("follower", Text, nullable=False),  # the lease
    sa.Column("renewed_ms", Int64, nullable=False),
)
monitoring_state = sa.Table(
    "monitoring_state",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("content", sa.LargeBinary, nullable=False),  # see console/compliance/monitoring/check.py
)
monitoring_thresholds = sa.Table(
    "monitoring_thresholds",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("effective", Text, nullable=False),  # YYYY-MM-DD
    sa.Column("thresholds", sa.JSON, nullable=False),
    sa.Column("author", Text, nullable=False),
    sa.Column("reason", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
)


# Every import that was made. The newest one of each list describes that list.
sanctions_imports = sa.Table(
    "sanctions_imports",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("list_name", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("published", Text, nullable=False),
    sa.Column("entries", Int64, nullable=False),
    sa.Column("names", Int64, nullable=False),
    sa.Column("added", Int64, nullable=False),
    sa.Column("changed", Int64, nullable=False),
    sa.Column("removed", Int64, nullable=False),
)
# Earlier versions of an entry stay, because they are the evidence of cases.
sanctions_entries = sa.Table(
    "sanctions_entries",
    metadata,
    sa.Column("list_name", Text, primary_key=True),
    sa.Column("digest", Text, primary_key=True),
    sa.Column("reference", Text, nullable=False),
    sa.Column("is_current", sa.Boolean, nullable=False),
    sa.Column("entry", Text, nullable=False),  # an Entry, as JSON
    sa.Index("sanctions_entries_by_reference", "list_name", "reference"),
)
# One row: how far the worker has got.
sanctions_progress = sa.Table(
    "sanctions_progress",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("position", Int64, nullable=False),  # where the change feed continues
    sa.Column("import_number", Int64, nullable=False),  # the import for which all accounts are being screened
    sa.Column("after_account", Int64, nullable=False),
    sa.Column("accounts_total", Int64, nullable=False),
    sa.Column("finished_ns", Int64, nullable=False),  # 0 until all accounts have been screened
)
# The accounts that must be frozen. All accounts of one confirmed match have the same `alert`. The account 0 stands
# for the alert's outside party, which must be blocked.
sanctions_freezes = sa.Table(
    "sanctions_freezes",
    metadata,
    sa.Column("alert", Int64, primary_key=True, autoincrement=False),
    sa.Column("account", Int64, primary_key=True, autoincrement=False),
    sa.Column("opened_ns", Int64, nullable=False),  # of the account, whose number a restore may give to somebody else
    sa.Column("case_number", Int64, nullable=False),
    sa.Column("list_name", Text, nullable=False),
    sa.Column("reference", Text, nullable=False),
    sa.Column("frozen_ns", Int64, nullable=False),
    sa.Column("lift_asked_by", Text, nullable=False, server_default=""),
    sa.Column("lift_reason", Text, nullable=False, server_default=""),
    sa.Column("lifted_ns", Int64, nullable=False, server_default="0"),
    # Hashes of the outside party's number and name, separated by spaces. A restore of the ledger may lose its payment.
    sa.Column("party_marks", Text, nullable=False, server_default=""),
)


incidents = sa.Table(
    "incidents",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
    sa.Column("kind", Text, nullable=False),  # "outage", "maintenance" or "security"
    sa.Column("service", Text, nullable=False),
    sa.Column("start_ns", Int64, nullable=False),
    sa.Column("end_ns", Int64, nullable=False),
    sa.Column("description", Text, nullable=False),
    sa.Column("author", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("withdrawn_by", Text, nullable=False, server_default=""),
)
