"""Add the tables of the compliance worker and of transaction monitoring."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import blobs, integers, texts

revision = "7"
down_revision = "6"


def upgrade() -> None:
    op.create_table(
        "compliance_cursor",
        *integers("number", primary_key=True, autoincrement=False),
        *integers("position", "offset", "as_of_ns", "began_ns"),
        *texts("follower"),
        *integers("renewed_ms"),
    )
    op.create_table("monitoring_state", *integers("number", primary_key=True, autoincrement=False), *blobs("content"))
    op.create_table(
        "monitoring_thresholds",
        *integers("number", primary_key=True),
        *texts("currency", "effective"),
        sa.Column("thresholds", sa.JSON, nullable=False),
        *texts("author", "reason"),
        *integers("time_ns"),
    )
