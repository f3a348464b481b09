"""Add the register of outages and security incidents."""

from alembic import op

from console.database.columns import blobs, integers, texts

revision = "8"
down_revision = "7"


def upgrade() -> None:
    op.create_table(
        "incidents",
        *integers("number", primary_key=True),
        *blobs("request_id", unique=True),
        *texts("kind", "service"),
        *integers("start_ns", "end_ns"),
        *texts("description", "author"),
        *integers("time_ns"),
        *texts("withdrawn_by", server_default=""),
    )
