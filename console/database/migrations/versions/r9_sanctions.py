"""Add the tables of sanctions screening."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "9"
down_revision = "8"


def upgrade() -> None:
    op.create_table(
        "sanctions_imports",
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
    op.create_table(
        "sanctions_entries",
        sa.Column("list_name", Text, primary_key=True),
        sa.Column("digest", Text, primary_key=True),
        sa.Column("reference", Text, nullable=False),
        sa.Column("is_current", sa.Boolean, nullable=False),
        sa.Column("entry", Text, nullable=False),
    )
    op.create_index("sanctions_entries_by_reference", "sanctions_entries", ["list_name", "reference"])
    op.create_table(
        "sanctions_progress",
        sa.Column("number", Int64, primary_key=True, autoincrement=False),
        sa.Column("position", Int64, nullable=False),
        sa.Column("import_number", Int64, nullable=False),
        sa.Column("after_account", Int64, nullable=False),
        sa.Column("accounts_total", Int64, nullable=False),
        sa.Column("finished_ns", Int64, nullable=False),
    )
    op.create_table(
        "sanctions_freezes",
        sa.Column("alert", Int64, primary_key=True, autoincrement=False),
        sa.Column("account", Int64, primary_key=True, autoincrement=False),
        sa.Column("opened_ns", Int64, nullable=False),
        sa.Column("case_number", Int64, nullable=False),
        sa.Column("list_name", Text, nullable=False),
        sa.Column("reference", Text, nullable=False),
        sa.Column("frozen_ns", Int64, nullable=False),
        sa.Column("lift_asked_by", Text, nullable=False, server_default=""),
        sa.Column("lift_reason", Text, nullable=False, server_default=""),
        sa.Column("lifted_ns", Int64, nullable=False, server_default="0"),
    )
