"""This module declares the tables of users' factors, login sessions, jobs, uploads and the audit log."""

import sqlalchemy as sa

from console.database.columns import Text, blobs, booleans, integers, texts
from console.database.tables.base import table

secret = table("secret", *blobs("value"))
factors = table(
    "factors",
    *texts("name", primary_key=True),
    *texts("invitation_hash"),
    *blobs("salt", "sealed"),
    *integers("code_step", server_default="0"),
    sa.Column("subject", Text, unique=True),
)
passkeys = table(
    "passkeys",
    *blobs("id", primary_key=True),
    *texts("name"),
    *blobs("public_key"),
    *integers("uses"),
    sa.Index("passkeys_by_name", "name"),
)
# The audit log. Triggers refuse every change but an insert.
trail = table(
    "trail",
    *integers("number", primary_key=True),
    *integers("time_ns"),
    *texts("person", "role", "action", "subject", "detail"),
    *texts("outcome", server_default=""),
    sa.Column("hash", sa.LargeBinary),
    sa.Index("trail_by_subject", "subject", "number"),
    sa.Index("trail_by_person", "person", "number"),
    sa.Index("trail_by_action", "action", "number"),
    sa.Index("trail_by_time", "time_ns"),
)
# The details that may name a customer, with a row for each account that they are about. An erasure deletes them.
# `number` is the entry's, and is negative for an entry of the compliance log.
trail_details = table(
    "trail_details",
    *integers("number", "account", primary_key=True, autoincrement=False),
    *blobs("salt"),
    *texts("text"),
    sa.Index("trail_details_by_account", "account"),
)
# `id` is the hash of the session ID, and only the session ID itself decrypts `sealed` and `notice`.
logins = table(
    "logins",
    *blobs("id", primary_key=True),
    *texts("name"),
    *booleans("is_finished"),
    *integers("number", "began_ns", "used_ns"),
    *blobs("sealed"),
    sa.Column("notice", sa.LargeBinary),
    sa.Column("challenge", sa.LargeBinary),
)
login_attempts = table(
    "login_attempts", *texts("name", "what", primary_key=True), sa.Column("times_ns", sa.JSON, nullable=False)
)
jobs = table(
    "jobs",
    *texts("key", primary_key=True),
    *texts("run"),
    *booleans("is_running"),
    *integers("renewed_ms"),
    *blobs("progress"),
)
# One row: when the last scheduled backup that could be read back was taken.
last_backup = table("last_backup", *integers("number", primary_key=True, autoincrement=False), *integers("time_ns"))
pending_uploads = table(
    "pending_uploads",
    *texts("key", primary_key=True),
    *texts("person"),
    *integers("time_ns"),
    *texts("name"),
    sa.Column("form", sa.JSON, nullable=False),
    *blobs("content"),
)
