"""This module declares the tables of bank statements, the layouts of their files, and their reconciliation."""

import sqlalchemy as sa

from console.database.columns import Int64, blobs, booleans, dates, integers, texts
from console.database.tables.base import table

bank_accounts = table(
    "bank_accounts",
    *texts("currency", "name", primary_key=True),
    *dates("first_day", "last_day"),
    *integers("opening_minor", "closing_minor"),
    sa.Column("closed_day", sa.Date),
    *booleans("is_removed", server_default=sa.false()),  # its name then has a suffix
)
bank_statements = table(
    "bank_statements",
    *blobs("digest", primary_key=True),
    *texts("currency", "bank_account"),
    *integers("time_ns"),
    *texts("person"),
    # The days that had ended when the statement was imported. Release 0.2.0 did not store them.
    sa.Column("first_day", sa.Date),
    sa.Column("last_complete_day", sa.Date),
)
bank_files = table(
    "bank_files",
    *integers("number", primary_key=True),
    *texts("currency", "sha256", "name"),
    *integers("time_ns"),
    *texts("person"),
    *blobs("content"),
    sa.Index("bank_files_by_hash", "currency", "sha256", unique=True),
)
bank_lines = table(
    "bank_lines",
    *integers("number", primary_key=True),
    *texts("currency", "bank_account"),
    *dates("day"),
    *integers("amount_minor"),
    *texts("reference", "text"),
    sa.Column("settlement", Int64),
    *booleans("was_reopened", server_default=sa.false()),
    sa.Column("file", Int64),
    # The batch entry of which this line is a part, or its own number once it is replaced. Balances omit such lines.
    sa.Column("entry", Int64),
    *booleans("is_retired", server_default=sa.false()),  # split into parts, or removed
    *texts("reference_key", server_default=""),  # the normalised reference
    *texts("bank_reference", server_default=""),  # as in BankLine
    *booleans("is_iso", server_default=sa.false()),
    *texts("kind", server_default=""),
    sa.Column("value_day", sa.Date),
    *texts("used_for", server_default=""),  # a float's reference, or an interest period
    sa.Index("bank_lines_by_reference", "currency", "reference_key"),
    sa.Index("bank_lines_open", "currency", "settlement", "day"),
    sa.Index("bank_lines_by_day", "currency", "bank_account", "day", "amount_minor"),
)
settlements = table(
    "settlements",
    *integers("number", primary_key=True),
    *texts("currency"),
    *integers("time_ns"),
    *texts("person", "note"),
    *integers("difference_minor"),
    *texts("rule", server_default="manual"),  # a key of matches.RULES
    *texts("checker", server_default=""),
    sa.Column("undone_ns", Int64),
    *texts("undone_by", server_default=""),
    sqlite_autoincrement=True,
)
settled_lines = table(  # keeps a match's lines after it is undone
    "settled_lines", *integers("settlement", "line", primary_key=True)
)
settled_issues = table(
    "settled_issues",
    *texts("id", primary_key=True),
    *integers("settlement", primary_key=True),
    *integers("amount_minor"),
    sa.Column("day", Int64),  # the issue's day in the search index; release 0.2.0 did not store it
    sa.Index("settled_issues_by_settlement", "settlement"),
)
bank_adjustments = table(  # write-offs, removals and closures, which need a second approver
    "bank_adjustments",
    *integers("number", primary_key=True),
    *blobs("request_id"),
    *texts("currency", "kind"),
    sa.Column("terms", sa.JSON, nullable=False),
    *integers("amount_minor"),
    *texts("note", "maker"),
    *integers("time_ns"),
    *texts("state"),
    *texts("checker", "comment", server_default=""),
    sa.Index("bank_adjustments_by_request", "request_id", unique=True),
)
bank_reports = table(  # signed daily reports, which are never changed
    "bank_reports",
    *texts("currency", primary_key=True),
    *dates("day", primary_key=True),
    *integers("version", primary_key=True),
    *texts("content", "note", "person"),
    *integers("time_ns"),
)


bank_layouts = table(
    "bank_layouts",
    *texts("currency", "bank_account", primary_key=True),
    *texts("signature"),  # of the header for which the layout was chosen
    sa.Column("layout", sa.JSON, nullable=False),
    *texts("encoding", "sheet"),
)

# Tables that were uploaded for a preview. They are here so that any console can serve the next step.
bank_uploads = table(
    "bank_uploads",
    *blobs("id", primary_key=True),
    *texts("person"),
    *integers("time_ns"),
    *texts("currency", "bank_account", "file_name"),
    *blobs("content"),
)
