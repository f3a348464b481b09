"""Add the tables of the compliance worker and of transaction monitoring."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "7"
down_revision = "6"


def upgrade() -> None:
    op.create_table(
        "compliance_cursor",
        sa.Column("number", Int64, primary_key=True, autoincrement=False),
        sa.Column("position", Int64, nullable=False),
        sa.Column("offset", Int64, nullable=False),
        sa.Column("as_of_ns", Int64, nullable=False),
        sa.Column("began_ns", Int64, nullable=False),
        sa.Column("follower", Text, nullable=False),
        sa.Column("renewed_ms", Int64, nullable=False),
    )
    op.create_table(
        "monitoring_state",
        sa.Column("number", Int64, primary_key=True, autoincrement=False),
        sa.Column("content", sa.LargeBinary, nullable=False),
    )
    op.create_table(
        "monitoring_thresholds",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("currency", Text, nullable=False),
        sa.Column("effective", Text, nullable=False),
        sa.Column("thresholds", sa.JSON, nullable=False),
        sa.Column("author", Text, nullable=False),
        sa.Column("reason", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
    )
