"""Add the tables that remember how each bank account's files are read."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import blobs, integers, texts

revision = "4"
down_revision = "3"


def upgrade() -> None:
    op.create_table(
        "bank_layouts",
        *texts("currency", "bank_account", primary_key=True),
        *texts("signature"),
        sa.Column("layout", sa.JSON, nullable=False),
        *texts("encoding", "sheet"),
    )
    op.create_table(
        "bank_uploads",
        *blobs("id", primary_key=True),
        *texts("person"),
        *integers("time_ns"),
        *texts("currency", "bank_account", "file_name"),
        *blobs("content"),
    )
