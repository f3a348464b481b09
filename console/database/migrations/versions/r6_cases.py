"""Add the tables of compliance cases, their reports and the compliance log."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, blobs, booleans, integers, texts
from console.database.migrations.versions.r2_access import forbid_changes

revision = "6"
down_revision = "5"


def upgrade() -> None:
    op.create_table(
        "cases",
        *integers("number", primary_key=True),
        *texts("kind"),
        *integers("account"),
        *texts("status"),
        *integers("opened_ns"),
        *texts("officer", server_default=""),
        *integers("closed_ns", server_default="0"),
        sa.Column("due_ns", Int64),
        sa.Index("cases_by_account", "account", "number"),
        sa.Index("cases_by_status", "status", "kind", "opened_ns"),
    )
    op.create_table(
        "case_alerts",
        *integers("number", primary_key=True),
        *texts("key", unique=True),
        *integers("case_number", "time_ns"),
        sa.Column("evidence", sa.JSON, nullable=False),
        *texts("decision", server_default=""),
        sa.Index("case_alerts_by_case", "case_number", "number"),
    )
    op.create_table(
        "case_accounts",
        *integers("account", "case_number", primary_key=True, autoincrement=False),
        *booleans("is_subject"),
    )
    op.create_table(
        "case_events",
        *integers("number", primary_key=True),
        *blobs("request_id", unique=True),
        *integers("case_number", "time_ns"),
        *texts("officer", "action"),
        *integers("alert"),
        *texts("text"),
        sa.Index("case_events_by_case", "case_number", "number"),
    )
    op.create_table(
        "goaml_reports",
        *integers("case_number", primary_key=True, autoincrement=False),
        sa.Column("entered", sa.JSON, nullable=False),
        sa.Column("content", sa.LargeBinary),
        *booleans("is_downloaded"),
        *texts("reference", server_default=""),
    )
    op.create_table(
        "compliance_settings",
        *integers("number", primary_key=True),
        *texts("name"),
        *blobs("content"),
        *texts("officer"),
        *integers("time_ns"),
    )
    op.create_table(
        "compliance_trail",
        *integers("number", primary_key=True),
        *integers("time_ns"),
        *texts("person", "role", "action", "subject", "detail", "outcome"),
        *blobs("hash"),
        sa.Index("compliance_trail_by_time", "time_ns"),
    )
    forbid_changes("compliance_trail")
