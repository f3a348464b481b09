"""This module declares the tables of account notes, fraud cases and the management of users."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

account_notes = sa.Table(
    "account_notes",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
    sa.Column("account", Int64, nullable=False),
    sa.Column("account_name", Text, nullable=False),
    sa.Column("status", Text, nullable=False),  # "note", or for a complaint "open" or "resolved"
    sa.Column("text", Text, nullable=False),
    sa.Column("author", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("resolution", Text, nullable=False, server_default=""),
    sa.Column("resolver", Text, nullable=False, server_default=""),
    sa.Column("resolved_ns", Int64, nullable=False, server_default="0"),
    sa.Index("account_notes_by_account", "account", "number"),
    sa.Index("account_notes_by_status", "status", "number"),
)
# The erasures that have been applied to the records. `place` is that of the change feed's event.
erased_accounts = sa.Table(
    "erased_accounts",
    metadata,
    sa.Column("account", Int64, primary_key=True, autoincrement=False),
    sa.Column("place", Int64, primary_key=True, autoincrement=False),
)
fraud_cases = sa.Table(
    "fraud_cases",
    metadata,
    sa.Column("payment_id", sa.LargeBinary, primary_key=True),
    sa.Column("analyst", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
)
user_requests = sa.Table(
    "user_requests",
    metadata,
    sa.Column("request_id", sa.LargeBinary, primary_key=True),
    sa.Column("name", Text, nullable=False),
    sa.Column("role", Text, nullable=False),
    sa.Column("business", Text, nullable=False),
    sa.Column("api_key", sa.LargeBinary, nullable=False),  # a business user's accounts and rights, as a Key message
    sa.Column("code_start", Text, nullable=False),  # the maker's half of the invitation, until the decision
    sa.Column("status", Text, nullable=False),  # "pending", "approved" or "rejected"
    sa.Column("maker", Text, nullable=False),
    sa.Column("reason", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("checker", Text, nullable=False, server_default=""),
    sa.Index("user_requests_by_status", "status", "time_ns"),
)
ALL_USERS = "*"  # the name of the row that disables everybody after a restore
disabled_users = sa.Table(
    "disabled_users",
    metadata,
    sa.Column("name", Text, primary_key=True),
    sa.Column("invitation_hash", Text, nullable=False),
)
