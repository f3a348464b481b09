"""This module declares the tables of bank statements and their reconciliation."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

bank_accounts = sa.Table(
    "bank_accounts",
    metadata,
    sa.Column("currency", Text, primary_key=True),
    sa.Column("name", Text, primary_key=True),
    sa.Column("first_day", sa.Date, nullable=False),
    sa.Column("last_day", sa.Date, nullable=False),
    sa.Column("opening_minor", Int64, nullable=False),
    sa.Column("closing_minor", Int64, nullable=False),
)
bank_statements = sa.Table(
    "bank_statements",
    metadata,
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("bank_account", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
)
bank_lines = sa.Table(
    "bank_lines",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("bank_account", Text, nullable=False),
    sa.Column("day", sa.Date, nullable=False),
    sa.Column("amount_minor", Int64, nullable=False),
    sa.Column("reference", Text, nullable=False),
    sa.Column("text", Text, nullable=False),
    sa.Column("settlement", Int64),
    sa.Column("was_reopened", sa.Boolean, nullable=False, server_default=sa.false()),
    sa.Index("bank_lines_open", "currency", "settlement", "day"),
    sa.Index("bank_lines_by_day", "currency", "bank_account", "day", "amount_minor"),
)
settlements = sa.Table(
    "settlements",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("note", Text, nullable=False),
    sa.Column("difference_minor", Int64, nullable=False),
    sqlite_autoincrement=True,
)
settled_issues = sa.Table(
    "settled_issues",
    metadata,
    sa.Column("id", Text, primary_key=True),
    sa.Column("settlement", Int64, primary_key=True),
    sa.Column("amount_minor", Int64, nullable=False),
)
