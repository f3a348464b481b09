"""Create the tables that release 0.2.0 had in `console.sqlite`."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "1"
down_revision = None


def upgrade() -> None:
    op.create_table(
        "secret",
        sa.Column("value", sa.LargeBinary, nullable=False),
    )
    op.create_table(
        "factors",
        sa.Column("name", Text, primary_key=True),
        sa.Column("invitation_hash", Text, nullable=False),
        sa.Column("salt", sa.LargeBinary, nullable=False),
        sa.Column("sealed", sa.LargeBinary, nullable=False),
        sa.Column("code_step", Int64, nullable=False, server_default="0"),
        sa.Column("subject", Text, unique=True),
    )
    op.create_table(
        "passkeys",
        sa.Column("id", sa.LargeBinary, primary_key=True),
        sa.Column("name", Text, nullable=False),
        sa.Column("public_key", sa.LargeBinary, nullable=False),
        sa.Column("uses", Int64, nullable=False),
        sa.Index("passkeys_by_name", "name"),
    )
    op.create_table(
        "trail",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("person", Text, nullable=False),
        sa.Column("role", Text, nullable=False),
        sa.Column("action", Text, nullable=False),
        sa.Column("subject", Text, nullable=False),
        sa.Column("detail", Text, nullable=False),
        sa.Index("trail_by_subject", "subject"),
        sa.Index("trail_by_person", "person"),
    )
    op.create_table(
        "bank_accounts",
        sa.Column("currency", Text, primary_key=True),
        sa.Column("name", Text, primary_key=True),
        sa.Column("first_day", sa.Date, nullable=False),
        sa.Column("last_day", sa.Date, nullable=False),
        sa.Column("opening_minor", Int64, nullable=False),
        sa.Column("closing_minor", Int64, nullable=False),
    )
    op.create_table(
        "bank_statements",
        sa.Column("digest", sa.LargeBinary, primary_key=True),
        sa.Column("currency", Text, nullable=False),
        sa.Column("bank_account", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("person", Text, nullable=False),
    )
    op.create_table(
        "bank_lines",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("currency", Text, nullable=False),
        sa.Column("bank_account", Text, nullable=False),
        sa.Column("day", sa.Date, nullable=False),
        sa.Column("amount_minor", Int64, nullable=False),
        sa.Column("reference", Text, nullable=False),
        sa.Column("text", Text, nullable=False),
        sa.Column("settlement", Int64),
        sa.Column("was_reopened", sa.Boolean, nullable=False, server_default=sa.false()),
        sa.Index("bank_lines_open", "currency", "settlement", "day"),
        sa.Index("bank_lines_by_day", "currency", "bank_account", "day", "amount_minor"),
    )
    op.create_table(
        "settlements",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("currency", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("person", Text, nullable=False),
        sa.Column("note", Text, nullable=False),
        sa.Column("difference_minor", Int64, nullable=False),
        sqlite_autoincrement=True,
    )
    op.create_table(
        "settled_issues",
        sa.Column("id", Text, primary_key=True),
        sa.Column("settlement", Int64, primary_key=True),
        sa.Column("amount_minor", Int64, nullable=False),
    )
