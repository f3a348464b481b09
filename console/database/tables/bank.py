"""This module declares the tables of bank statements, the layouts of their files, and their reconciliation."""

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
    sa.Column("closed_day", sa.Date),
    sa.Column("is_removed", sa.Boolean, nullable=False, server_default=sa.false()),  # its name then has a suffix
)
bank_statements = sa.Table(
    "bank_statements",
    metadata,
    sa.Column("digest", sa.LargeBinary, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("bank_account", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    # The days that had ended when the statement was imported. Release 0.2.0 did not store them.
    sa.Column("first_day", sa.Date),
    sa.Column("last_complete_day", sa.Date),
)
bank_files = sa.Table(
    "bank_files",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("currency", Text, nullable=False),
    sa.Column("sha256", Text, nullable=False),
    sa.Column("name", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("content", sa.LargeBinary, nullable=False),
    sa.Index("bank_files_by_hash", "currency", "sha256", unique=True),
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
    sa.Column("file", Int64),
    # The batch entry of which this line is a part, or its own number once it is replaced. Balances omit such lines.
    sa.Column("entry", Int64),
    sa.Column("is_retired", sa.Boolean, nullable=False, server_default=sa.false()),  # split into parts, or removed
    sa.Column("reference_key", Text, nullable=False, server_default=""),  # the normalised reference
    sa.Column("bank_reference", Text, nullable=False, server_default=""),  # as in BankLine
    sa.Column("is_iso", sa.Boolean, nullable=False, server_default=sa.false()),
    sa.Column("kind", Text, nullable=False, server_default=""),
    sa.Column("value_day", sa.Date),
    sa.Column("used_for", Text, nullable=False, server_default=""),  # a float's reference, or an interest period
    sa.Index("bank_lines_by_reference", "currency", "reference_key"),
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
    sa.Column("rule", Text, nullable=False, server_default="manual"),  # a key of matches.RULES
    sa.Column("checker", Text, nullable=False, server_default=""),
    sa.Column("undone_ns", Int64),
    sa.Column("undone_by", Text, nullable=False, server_default=""),
    sqlite_autoincrement=True,
)
settled_lines = sa.Table(  # keeps a match's lines after it is undone
    "settled_lines",
    metadata,
    sa.Column("settlement", Int64, primary_key=True),
    sa.Column("line", Int64, primary_key=True),
)
settled_issues = sa.Table(
    "settled_issues",
    metadata,
    sa.Column("id", Text, primary_key=True),
    sa.Column("settlement", Int64, primary_key=True),
    sa.Column("amount_minor", Int64, nullable=False),
    sa.Column("day", Int64),  # the issue's day in the search index; release 0.2.0 did not store it
    sa.Index("settled_issues_by_settlement", "settlement"),
)
bank_adjustments = sa.Table(  # write-offs, removals and closures, which need a second approver
    "bank_adjustments",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("request_id", sa.LargeBinary, nullable=False),
    sa.Column("currency", Text, nullable=False),
    sa.Column("kind", Text, nullable=False),
    sa.Column("terms", sa.JSON, nullable=False),
    sa.Column("amount_minor", Int64, nullable=False),
    sa.Column("note", Text, nullable=False),
    sa.Column("maker", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("state", Text, nullable=False),
    sa.Column("checker", Text, nullable=False, server_default=""),
    sa.Column("comment", Text, nullable=False, server_default=""),
    sa.Index("bank_adjustments_by_request", "request_id", unique=True),
)
bank_reports = sa.Table(  # signed daily reports, which are never changed
    "bank_reports",
    metadata,
    sa.Column("currency", Text, primary_key=True),
    sa.Column("day", sa.Date, primary_key=True),
    sa.Column("version", Int64, primary_key=True),
    sa.Column("content", Text, nullable=False),
    sa.Column("note", Text, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
)


bank_layouts = sa.Table(
    "bank_layouts",
    metadata,
    sa.Column("currency", Text, primary_key=True),
    sa.Column("bank_account", Text, primary_key=True),
    sa.Column("signature", Text, nullable=False),  # of the header for which the layout was chosen
    sa.Column("layout", sa.JSON, nullable=False),
    sa.Column("encoding", Text, nullable=False),
    sa.Column("sheet", Text, nullable=False),
)

# Tables that were uploaded for a preview. They are here so that any console can serve the next step.
bank_uploads = sa.Table(
    "bank_uploads",
    metadata,
    sa.Column("id", sa.LargeBinary, primary_key=True),
    sa.Column("person", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("currency", Text, nullable=False),
    sa.Column("bank_account", Text, nullable=False),
    sa.Column("file_name", Text, nullable=False),
    sa.Column("content", sa.LargeBinary, nullable=False),
)
