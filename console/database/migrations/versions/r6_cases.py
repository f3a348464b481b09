"""Add the tables of compliance cases, their reports and the compliance log."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text
from console.database.engine import is_postgres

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
        sa.Column("due_ns", Int64),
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
        sa.Column("is_subject", sa.Boolean, nullable=False),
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
    op.create_table(
        "goaml_reports",
        sa.Column("case_number", Int64, primary_key=True, autoincrement=False),
        sa.Column("entered", sa.JSON, nullable=False),
        sa.Column("content", sa.LargeBinary),
        sa.Column("is_downloaded", sa.Boolean, nullable=False),
        sa.Column("reference", Text, nullable=False, server_default=""),
    )
    op.create_table(
        "compliance_settings",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("name", Text, nullable=False),
        sa.Column("content", sa.LargeBinary, nullable=False),
        sa.Column("officer", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
    )
    op.create_table(
        "compliance_trail",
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
    _forbid_changes()


def _forbid_changes() -> None:
    if is_postgres(op.get_bind()):
        op.execute("""CREATE TRIGGER compliance_trail_is_append_only BEFORE UPDATE OR DELETE OR TRUNCATE
            ON compliance_trail EXECUTE FUNCTION refuse_audit_log_change()""")
        return
    refusal = "BEGIN SELECT RAISE(ABORT, 'the audit log is append-only'); END"
    op.execute(f"CREATE TRIGGER compliance_trail_has_no_update BEFORE UPDATE ON compliance_trail {refusal}")
    op.execute(f"CREATE TRIGGER compliance_trail_has_no_delete BEFORE DELETE ON compliance_trail {refusal}")
    op.execute(f"""CREATE TRIGGER compliance_trail_has_no_replace BEFORE INSERT ON compliance_trail
        WHEN NEW.number <= (SELECT max(number) FROM compliance_trail) {refusal}""")
