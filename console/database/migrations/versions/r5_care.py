"""Add the tables of account notes, fraud cases and the management of users."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import blobs, integers, texts

revision = "5"
down_revision = "4"


def upgrade() -> None:
    op.create_table(
        "account_notes",
        *integers("number", primary_key=True),
        *blobs("request_id", unique=True),
        *integers("account"),
        *texts("account_name", "status", "text", "author"),
        *integers("time_ns"),
        *texts("resolution", "resolver", server_default=""),
        *integers("resolved_ns", server_default="0"),
        sa.Index("account_notes_by_account", "account", "number"),
        sa.Index("account_notes_by_status", "status", "number"),
    )
    op.create_table("erased_accounts", *integers("account", "place", primary_key=True, autoincrement=False))
    op.create_table("fraud_cases", *blobs("payment_id", primary_key=True), *texts("analyst"), *integers("time_ns"))
    op.create_table(
        "user_requests",
        *blobs("request_id", primary_key=True),
        *texts("name", "role", "business"),
        *blobs("api_key"),
        *texts("code_start", "status", "maker", "reason"),
        *integers("time_ns"),
        *texts("checker", server_default=""),
        sa.Index("user_requests_by_status", "status", "time_ns"),
    )
    op.create_table("disabled_users", *texts("name", primary_key=True), *texts("invitation_hash"))
