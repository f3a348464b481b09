"""Add the tables of compliance cases."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "6"
down_revision = "5"


def upgrade() -> None:
    op.create_table(
        "cases",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("kind", Text, nullable=False),
        sa.Column("account", Int64, nullable=False),
        sa.Column("status", Text, nullable=False),
        sa.Column("opened_ns", Int64, nullable=False),
        sa.Column("officer", Text, nullable=False, server_default=""),
        sa.Column("closed_ns", Int64, nullable=False, server_default="0"),
        sa.Index("cases_by_account", "account", "number"),
        sa.Index("cases_by_status", "status", "kind", "opened_ns"),
    )
    op.create_table(
        "case_alerts",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("key", Text, nullable=False, unique=True),
        sa.Column("case_number", Int64, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("evidence", sa.JSON, nullable=False),
        sa.Column("decision", Text, nullable=False, server_default=""),
        sa.Index("case_alerts_by_case", "case_number", "number"),
    )
    op.create_table(
        "case_accounts",
        sa.Column("account", Int64, primary_key=True, autoincrement=False),
        sa.Column("case_number", Int64, primary_key=True, autoincrement=False),
    )
    op.create_table(
        "case_events",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
        sa.Column("case_number", Int64, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("officer", Text, nullable=False),
        sa.Column("action", Text, nullable=False),
        sa.Column("alert", Int64, nullable=False),
        sa.Column("text", Text, nullable=False),
        sa.Index("case_events_by_case", "case_number", "number"),
    )
