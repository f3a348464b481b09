"""This module declares the tables of users' factors, login sessions, jobs, uploads and the audit log."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

secret = sa.Table(
    "secret",
    metadata,
    sa.Column("value", sa.LargeBinary, nullable=False),
)
factors = sa.Table(
    "factors",
    metadata,
    sa.Column("name", Text, primary_key=True),
    sa.Column("invitation_hash", Text, nullable=False),
    sa.Column("salt", sa.LargeBinary, nullable=False),
    sa.Column("sealed", sa.LargeBinary, nullable=False),
    sa.Column("code_step", Int64, nullable=False, server_default="0"),
    sa.Column("subject", Text, unique=True),
)
passkeys = sa.Table(
    "passkeys",
    metadata,
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("name", Text, nullable=False),
    sa.Column("public_key", sa.LargeBinary, nullable=False),
    sa.Column("uses", Int64, nullable=False),
    sa.Index("passkeys_by_name", "name"),
)
# The audit log. Triggers refuse every change but an insert.
trail = sa.Table(
    "trail",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("role", Text, nullable=False),
    sa.Column("action", Text, nullable=False),
    sa.Column("subject", Text, nullable=False),
    sa.Column("detail", Text, nullable=False),
    sa.Column("outcome", Text, nullable=False, server_default=""),
    sa.Column("hash", sa.LargeBinary),
    sa.Index("trail_by_subject", "subject", "number"),
    sa.Index("trail_by_person", "person", "number"),
    sa.Index("trail_by_action", "action", "number"),
    sa.Index("trail_by_time", "time_ns"),
)
# The details that may name a customer, with a row for each account that they are about. An erasure deletes them.
# `number` is the entry's, and is negative for an entry of the compliance log.
trail_details = sa.Table(
    "trail_details",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("account", Int64, primary_key=True, autoincrement=False),
    sa.Column("salt", sa.LargeBinary, nullable=False),
    sa.Column("text", Text, nullable=False),
    sa.Index("trail_details_by_account", "account"),
)
# `id` is the hash of the session ID, and only the session ID itself decrypts `sealed` and `notice`.
logins = sa.Table(
    "logins",
    metadata,
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("name", Text, nullable=False),
    sa.Column("is_finished", sa.Boolean, nullable=False),
    sa.Column("number", Int64, nullable=False),
    sa.Column("began_ns", Int64, nullable=False),
    sa.Column("used_ns", Int64, nullable=False),
    sa.Column("sealed", sa.LargeBinary, nullable=False),
    sa.Column("notice", sa.LargeBinary),
    sa.Column("challenge", sa.LargeBinary),
)
login_attempts = sa.Table(
    "login_attempts",
    metadata,
    sa.Column("name", Text, primary_key=True),
    sa.Column("what", Text, primary_key=True),
    sa.Column("times_ns", sa.JSON, nullable=False),
)
jobs = sa.Table(
    "jobs",
    metadata,
    sa.Column("key", Text, primary_key=True),
    sa.Column("run", Text, nullable=False),
    sa.Column("is_running", sa.Boolean, nullable=False),
    sa.Column("renewed_ms", Int64, nullable=False),
    sa.Column("progress", sa.LargeBinary, nullable=False),
)
# One row: when the last scheduled backup that could be read back was taken.
last_backup = sa.Table(
    "last_backup",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("time_ns", Int64, nullable=False),
)
pending_uploads = sa.Table(
    "pending_uploads",
    metadata,
    sa.Column("key", Text, primary_key=True),
    sa.Column("person", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("name", Text, nullable=False),
    sa.Column("form", sa.JSON, nullable=False),
    sa.Column("content", sa.LargeBinary, nullable=False),
)
