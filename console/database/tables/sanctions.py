"""This module declares the tables of sanctions screening. They hold no customer's name, ID number or date of birth."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

# Every import that was made. The newest one of each list describes that list.
sanctions_imports = sa.Table(
    "sanctions_imports",
    metadata,
    sa.Column("number", Int64, primary_key=True),
    sa.Column("list_name", Text, nullable=False),
    sa.Column("time_ns", Int64, nullable=False),
    sa.Column("person", Text, nullable=False),
    sa.Column("published", Text, nullable=False),
    sa.Column("entries", Int64, nullable=False),
    sa.Column("names", Int64, nullable=False),
    sa.Column("added", Int64, nullable=False),
    sa.Column("changed", Int64, nullable=False),
    sa.Column("removed", Int64, nullable=False),
)
# Earlier versions of an entry stay, because they are the evidence of cases.
sanctions_entries = sa.Table(
    "sanctions_entries",
    metadata,
    sa.Column("list_name", Text, primary_key=True),
    sa.Column("digest", Text, primary_key=True),
    sa.Column("reference", Text, nullable=False),
    sa.Column("is_current", sa.Boolean, nullable=False),
    sa.Column("entry", Text, nullable=False),  # an Entry, as JSON
    sa.Index("sanctions_entries_by_reference", "list_name", "reference"),
)
# One row: how far the worker has got.
sanctions_progress = sa.Table(
    "sanctions_progress",
    metadata,
    sa.Column("number", Int64, primary_key=True, autoincrement=False),
    sa.Column("position", Int64, nullable=False),  # where the change feed continues
    sa.Column("import_number", Int64, nullable=False),  # the import for which all accounts are being screened
    sa.Column("after_account", Int64, nullable=False),
    sa.Column("accounts_total", Int64, nullable=False),
    sa.Column("finished_ns", Int64, nullable=False),  # 0 until all accounts have been screened
)
# The accounts that must be frozen. All accounts of one confirmed match have the same `alert`. The account 0 stands
# for the alert's outside party, which must be blocked.
sanctions_freezes = sa.Table(
    "sanctions_freezes",
    metadata,
    sa.Column("alert", Int64, primary_key=True, autoincrement=False),
    sa.Column("account", Int64, primary_key=True, autoincrement=False),
    sa.Column("opened_ns", Int64, nullable=False),  # of the account, whose number a restore may give to somebody else
    sa.Column("case_number", Int64, nullable=False),
    sa.Column("list_name", Text, nullable=False),
    sa.Column("reference", Text, nullable=False),
    sa.Column("frozen_ns", Int64, nullable=False),
    sa.Column("lift_asked_by", Text, nullable=False, server_default=""),
    sa.Column("lift_reason", Text, nullable=False, server_default=""),
    sa.Column("lifted_ns", Int64, nullable=False, server_default="0"),
    # Hashes of the outside party's number and name, separated by spaces. A restore of the ledger may lose its payment.
    sa.Column("party_marks", Text, nullable=False, server_default=""),
)
