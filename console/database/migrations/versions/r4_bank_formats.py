"""Add the tables that remember how each bank account's files are read."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "4"
down_revision = "3"


def upgrade() -> None:
    op.create_table(
        "bank_layouts",
        sa.Column("currency", Text, primary_key=True),
        sa.Column("bank_account", Text, primary_key=True),
        sa.Column("signature", Text, nullable=False),
        sa.Column("layout", sa.JSON, nullable=False),
        sa.Column("encoding", Text, nullable=False),
        sa.Column("sheet", Text, nullable=False),
    )
    op.create_table(
        "bank_uploads",
        sa.Column("id", sa.LargeBinary, primary_key=True),
        sa.Column("person", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("currency", Text, nullable=False),
        sa.Column("bank_account", Text, nullable=False),
        sa.Column("file_name", Text, nullable=False),
        sa.Column("content", sa.LargeBinary, nullable=False),
    )
