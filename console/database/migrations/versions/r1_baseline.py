"""Create the tables that release 0.2.0 had in `console.sqlite`."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text, blobs, booleans, dates, integers, texts

revision = "1"
down_revision = None


def upgrade() -> None:
    op.create_table("secret", *blobs("value"))
    op.create_table(
        "factors",
        *texts("name", primary_key=True),
        *texts("invitation_hash"),
        *blobs("salt", "sealed"),
        *integers("code_step", server_default="0"),
        sa.Column("subject", Text, unique=True),
    )
    op.create_table(
        "passkeys",
        *blobs("id", primary_key=True),
        *texts("name"),
        *blobs("public_key"),
        *integers("uses"),
        sa.Index("passkeys_by_name", "name"),
    )
    op.create_table(
        "trail",
        *integers("number", primary_key=True),
        *integers("time_ns"),
        *texts("person", "role", "action", "subject", "detail"),
        sa.Index("trail_by_subject", "subject"),
        sa.Index("trail_by_person", "person"),
    )
    op.create_table(
        "bank_accounts",
        *texts("currency", "name", primary_key=True),
        *dates("first_day", "last_day"),
        *integers("opening_minor", "closing_minor"),
    )
    op.create_table(
        "bank_statements",
        *blobs("digest", primary_key=True),
        *texts("currency", "bank_account"),
        *integers("time_ns"),
        *texts("person"),
    )
    op.create_table(
        "bank_lines",
        *integers("number", primary_key=True),
        *texts("currency", "bank_account"),
        *dates("day"),
        *integers("amount_minor"),
        *texts("reference", "text"),
        sa.Column("settlement", Int64),
        *booleans("was_reopened", server_default=sa.false()),
        sa.Index("bank_lines_open", "currency", "settlement", "day"),
        sa.Index("bank_lines_by_day", "currency", "bank_account", "day", "amount_minor"),
    )
    op.create_table(
        "settlements",
        *integers("number", primary_key=True),
        *texts("currency"),
        *integers("time_ns"),
        *texts("person", "note"),
        *integers("difference_minor"),
        sqlite_autoincrement=True,
    )
    op.create_table(
        "settled_issues",
        *texts("id", primary_key=True),
        *integers("settlement", primary_key=True),
        *integers("amount_minor"),
    )
