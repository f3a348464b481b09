"""Keep the time of the last scheduled backup."""

from alembic import op

from console.database.columns import integers

revision = "12"
down_revision = "11"


def upgrade() -> None:
    op.create_table("last_backup", *integers("number", primary_key=True, autoincrement=False), *integers("time_ns"))
