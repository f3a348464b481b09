"""This module declares the tables of compliance cases, transaction monitoring, sanctions screening and incidents.

Only the compliance role's pages read the tables of cases and their reports. The tables of sanctions screening hold no
customer's name, ID number or date of birth.
"""

import sqlalchemy as sa

from console.database.columns import Int64, blobs, booleans, integers, texts
from console.database.tables.base import table

cases = table(
    "cases",
    *integers("number", primary_key=True),
    *texts("kind"),
    *integers("account"),
    *texts("status"),
    *integers("opened_ns"),
    *texts("officer", server_default=""),
    *integers("closed_ns", server_default="0"),
    sa.Column("due_ns", Int64),  # the deadline, once the case is closed
    sa.Index("cases_by_account", "account", "number"),
    sa.Index("cases_by_status", "status", "kind", "opened_ns"),
)
case_alerts = table(
    "case_alerts",
    *integers("number", primary_key=True),
    *texts("key", unique=True),
    *integers("case_number", "time_ns"),
    sa.Column("evidence", sa.JSON, nullable=False),  # an Alert
    *texts("decision", server_default=""),
    sa.Index("case_alerts_by_case", "case_number", "number"),
)
# Every account that a case is about, and every other party in its report, so that an erasure finds the case.
case_accounts = table(
    "case_accounts", *integers("account", "case_number", primary_key=True, autoincrement=False), *booleans("is_subject")
)
# A case's history: notes, and decisions with their reasons.
case_events = table(
    "case_events",
    *integers("number", primary_key=True),
    *blobs("request_id", unique=True),
    *integers("case_number", "time_ns"),
    *texts("officer", "action"),
    *integers("alert"),  # 0 if the event is about the whole case
    *texts("text"),
    sa.Index("case_events_by_case", "case_number", "number"),
)
goaml_reports = table(
    "goaml_reports",
    *integers("case_number", primary_key=True, autoincrement=False),
    sa.Column("entered", sa.JSON, nullable=False),  # what the officer has typed, by field
    sa.Column("content", sa.LargeBinary),  # the validated XML; a change of the draft removes it
    *booleans("is_downloaded"),
    *texts("reference", server_default=""),  # the regulator's
)
# Every version of the deadlines, the goAML schema and the goAML profile. The newest of each name applies.
compliance_settings = table(
    "compliance_settings",
    *integers("number", primary_key=True),
    *texts("name"),
    *blobs("content"),
    *texts("officer"),
    *integers("time_ns"),
)
# The compliance log, which has the form of the audit log. Triggers refuse every change but an insert.
compliance_trail = table(
    "compliance_trail",
    *integers("number", primary_key=True),
    *integers("time_ns"),
    *texts("person", "role", "action", "subject", "detail", "outcome"),
    *blobs("hash"),
    sa.Index("compliance_trail_by_time", "time_ns"),
)


# One row, which the first worker inserts.
compliance_cursor = table(
    "compliance_cursor",
    *integers("number", primary_key=True, autoincrement=False),
    *integers("position"),  # where the change feed continues
    *integers("offset"),
    *integers("as_of_ns"),  # every earlier event has been processed
    *integers("began_ns"),  # when a worker first ran on this database
    *texts("follower"),  # the lease
    *integers("renewed_ms"),
)
monitoring_state = table(
    "monitoring_state",
    *integers("number", primary_key=True, autoincrement=False),
    *blobs("content"),  # see console/compliance/monitoring/check.py
)
monitoring_thresholds = table(
    "monitoring_thresholds",
    *integers("number", primary_key=True),
    *texts("currency"),
    *texts("effective"),  # YYYY-MM-DD
    sa.Column("thresholds", sa.JSON, nullable=False),
    *texts("author", "reason"),
    *integers("time_ns"),
)


# Every import that was made. The newest one of each list describes that list.
sanctions_imports = table(
    "sanctions_imports",
    *integers("number", primary_key=True),
    *texts("list_name"),
    *integers("time_ns"),
    *texts("person", "published"),
    *integers("entries", "names", "added", "changed", "removed"),
)
# Earlier versions of an entry stay, because they are the evidence of cases.
sanctions_entries = table(
    "sanctions_entries",
    *texts("list_name", "digest", primary_key=True),
    *texts("reference"),
    *booleans("is_current"),
    *texts("entry"),  # an Entry, as JSON
    sa.Index("sanctions_entries_by_reference", "list_name", "reference"),
)
# One row: how far the worker has got.
sanctions_progress = table(
    "sanctions_progress",
    *integers("number", primary_key=True, autoincrement=False),
    *integers("position"),  # where the change feed continues
    *integers("import_number"),  # the import for which all accounts are being screened
    *integers("after_account", "accounts_total"),
    *integers("finished_ns"),  # 0 until all accounts have been screened
)
# The accounts that must be frozen. All accounts of one confirmed match have the same `alert`. The account 0 stands
# for the alert's outside party, which must be blocked.
sanctions_freezes = table(
    "sanctions_freezes",
    *integers("alert", "account", primary_key=True, autoincrement=False),
    *integers("opened_ns"),  # of the account, whose number a restore may give to somebody else
    *integers("case_number"),
    *texts("list_name", "reference"),
    *integers("frozen_ns"),
    *texts("lift_asked_by", "lift_reason", server_default=""),
    *integers("lifted_ns", server_default="0"),
    # Hashes of the outside party's number and name, separated by spaces. A restore of the ledger may lose its payment.
    *texts("party_marks", server_default=""),
)


incidents = table(
    "incidents",
    *integers("number", primary_key=True),
    *blobs("request_id", unique=True),
    *texts("kind"),  # "outage", "maintenance" or "security"
    *texts("service"),
    *integers("start_ns", "end_ns"),
    *texts("description", "author"),
    *integers("time_ns"),
    *texts("withdrawn_by", server_default=""),
)
