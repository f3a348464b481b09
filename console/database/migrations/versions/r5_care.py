"""Add the tables of account notes, fraud cases and the management of users."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text

revision = "5"
down_revision = "4"


def upgrade() -> None:
    op.create_table(
        "account_notes",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
        sa.Column("account", Int64, nullable=False),
        sa.Column("account_name", Text, nullable=False),
        sa.Column("status", Text, nullable=False),
        sa.Column("text", Text, nullable=False),
        sa.Column("author", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("resolution", Text, nullable=False, server_default=""),
        sa.Column("resolver", Text, nullable=False, server_default=""),
        sa.Column("resolved_ns", Int64, nullable=False, server_default="0"),
        sa.Index("account_notes_by_account", "account", "number"),
        sa.Index("account_notes_by_status", "status", "number"),
    )
    op.create_table(
        "erased_accounts",
        sa.Column("account", Int64, primary_key=True, autoincrement=False),
        sa.Column("place", Int64, primary_key=True, autoincrement=False),
    )
    op.create_table(
        "fraud_cases",
        sa.Column("payment_id", sa.LargeBinary, primary_key=True),
        sa.Column("analyst", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
    )
    op.create_table(
        "user_requests",
        sa.Column("request_id", sa.LargeBinary, primary_key=True),
        sa.Column("name", Text, nullable=False),
        sa.Column("role", Text, nullable=False),
        sa.Column("business", Text, nullable=False),
        sa.Column("api_key", sa.LargeBinary, nullable=False),
        sa.Column("code_start", Text, nullable=False),
        sa.Column("status", Text, nullable=False),
        sa.Column("maker", Text, nullable=False),
        sa.Column("reason", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("checker", Text, nullable=False, server_default=""),
        sa.Index("user_requests_by_status", "status", "time_ns"),
    )
    op.create_table(
        "disabled_users",
        sa.Column("name", Text, primary_key=True),
        sa.Column("invitation_hash", Text, nullable=False),
    )
