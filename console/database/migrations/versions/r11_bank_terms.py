"""Keep what makes a bank line provisional, and whether notifications share its reference."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Text

revision = "11"
down_revision = "10"


def upgrade() -> None:
    op.add_column("bank_lines", sa.Column("is_iso", sa.Boolean, nullable=False, server_default=sa.false()))
    op.add_column("bank_lines", sa.Column("kind", Text, nullable=False, server_default=""))
    op.add_column("bank_lines", sa.Column("value_day", sa.Date))
