"""This module declares the tables of account notes, fraud cases and the management of users."""

import sqlalchemy as sa

from console.database.columns import blobs, integers, texts
from console.database.tables.base import table

account_notes = table(
    "account_notes",
    *integers("number", primary_key=True),
    *blobs("request_id", unique=True),
    *integers("account"),
    *texts("account_name"),
    *texts("status"),  # "note", or for a complaint "open" or "resolved"
    *texts("text", "author"),
    *integers("time_ns"),
    *texts("resolution", "resolver", server_default=""),
    *integers("resolved_ns", server_default="0"),
    sa.Index("account_notes_by_account", "account", "number"),
    sa.Index("account_notes_by_status", "status", "number"),
)
# The erasures that have been applied to the records. `place` is that of the change feed's event.
erased_accounts = table("erased_accounts", *integers("account", "place", primary_key=True, autoincrement=False))
fraud_cases = table("fraud_cases", *blobs("payment_id", primary_key=True), *texts("analyst"), *integers("time_ns"))
user_requests = table(
    "user_requests",
    *blobs("request_id", primary_key=True),
    *texts("name", "role", "business"),
    *blobs("api_key"),  # a business user's accounts and rights, as a Key message
    *texts("code_start"),  # the maker's half of the invitation, until the decision
    *texts("status"),  # "pending", "approved" or "rejected"
    *texts("maker", "reason"),
    *integers("time_ns"),
    *texts("checker", server_default=""),
    sa.Index("user_requests_by_status", "status", "time_ns"),
)
ALL_USERS = "*"  # the name of the row that disables everybody after a restore
disabled_users = table("disabled_users", *texts("name", primary_key=True), *texts("invitation_hash"))
