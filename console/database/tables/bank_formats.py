"""This module declares the tables that remember how each bank account's files are read."""

import sqlalchemy as sa

from console.database.columns import Int64, Text
from console.database.tables.base import metadata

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
