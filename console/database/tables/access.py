"""This module declares the tables of users' factors, login sessions and the audit log."""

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
    sa.Index("trail_by_subject", "subject"),
    sa.Index("trail_by_person", "person"),
)
