"""This module declares the tables of the compliance worker and of transaction monitoring."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

# One row, which the first worker inserts.
compliance_cursor = sa.Table(
    "compliance_cursor",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("position", Int64, nullable=False),  # where the change feed continues
    sa.Column("offset", Int64, nullable=False),
    sa.Column("as_of_ns", Int64, nullable=False),  # every earlier event has been processed
    sa.Column("began_ns", Int64, nullable=False),  # when a worker first ran on this database
    sa.Column("follower", Text, nullable=False),  # the lease
    sa.Column("renewed_ms", Int64, nullable=False),
)
monitoring_state = sa.Table(
    "monitoring_state",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("content", sa.LargeBinary, nullable=False),  # see console/compliance/monitoring/state_log.py
)
monitoring_thresholds = sa.Table(
    "monitoring_thresholds",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("effective", Text, nullable=False),  # YYYY-MM-DD
    sa.Column("thresholds", sa.JSON, nullable=False),
    sa.Column("author", Text, nullable=False),
    sa.Column("reason", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
)
