"""Keep the time of the last scheduled backup."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64

revision = "12"
down_revision = "11"


def upgrade() -> None:
    op.create_table(
        "last_backup",
        sa.Column("number", Int64, primary_key=True, autoincrement=False),
        sa.Column("time_ns", Int64, nullable=False),
    )
