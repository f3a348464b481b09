"""This module declares the register of outages and security incidents."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

incidents = sa.Table(
    "incidents",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("request_id", sa.LargeBinary, nullable=False, unique=True),
    sa.Column("kind", Text, nullable=False),  # "outage", "maintenance" or "security"
    sa.Column("service", Text, nullable=False),
    sa.Column("start_ns", Int64, nullable=False),
    sa.Column("end_ns", Int64, nullable=False),
    sa.Column("description", Text, nullable=False),
    sa.Column("author", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("withdrawn_by", Text, nullable=False, server_default=""),
)
