"""Keep statement files and undone matches, and add closed accounts, adjustments and signed reports."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text
from kibubu_client.bank_references import normalise

revision = "3"
down_revision = "2"


def upgrade() -> None:
    _add_columns()
    _add_tables()
    op.execute(
        "INSERT INTO settled_lines SELECT settlement, number FROM bank_lines WHERE settlement IS NOT NULL"
    )  # fmt: skip
    # Release 0.2.0 matched any run of words at any distance in time, so staff should review its automatic matches.
    op.execute("UPDATE settlements SET rule = 'loose' WHERE person = ''")
    op.execute("UPDATE settlements SET rule = 'unapproved' WHERE difference_minor != 0")
    db = op.get_bind()
    lines = db.execute(sa.text("SELECT number, reference FROM bank_lines WHERE reference != ''")).all()
    if lines:
        keys = [{"number": number, "key": normalise(reference)} for number, reference in lines]
        db.execute(sa.text("UPDATE bank_lines SET reference_key = :key WHERE number = :number"), keys)


def _add_columns() -> None:
    for table, column in (
        ("bank_accounts", sa.Column("closed_day", sa.Date)),
        ("bank_accounts", sa.Column("is_removed", sa.Boolean, nullable=False, server_default=sa.false())),
        ("bank_statements", sa.Column("first_day", sa.Date)),
        ("bank_statements", sa.Column("last_complete_day", sa.Date)),
        ("bank_lines", sa.Column("file", Int64)),
        ("bank_lines", sa.Column("entry", Int64)),
        ("bank_lines", sa.Column("is_retired", sa.Boolean, nullable=False, server_default=sa.false())),
        ("bank_lines", sa.Column("reference_key", Text, nullable=False, server_default="")),
        ("bank_lines", sa.Column("bank_reference", Text, nullable=False, server_default="")),
        ("bank_lines", sa.Column("used_for", Text, nullable=False, server_default="")),
        ("settlements", sa.Column("rule", Text, nullable=False, server_default="manual")),
        ("settlements", sa.Column("checker", Text, nullable=False, server_default="")),
        ("settlements", sa.Column("undone_ns", Int64)),
        ("settlements", sa.Column("undone_by", Text, nullable=False, server_default="")),
        ("settled_issues", sa.Column("day", Int64)),
    ):
        op.add_column(table, column)
    op.create_index("bank_lines_by_reference", "bank_lines", ["currency", "reference_key"])
    op.create_index("settled_issues_by_settlement", "settled_issues", ["settlement"])


def _add_tables() -> None:
    op.create_table(
        "bank_files",
        sa.Column("number", Int64, primary_key=True),
        sa.Column("currency", Text, nullable=False),
        sa.Column("sha256", Text, nullable=False),
        sa.Column("name", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("person", Text, nullable=False),
        sa.Column("content", sa.LargeBinary, nullable=False),
    )
    op.create_index("bank_files_by_hash", "bank_files", ["currency", "sha256"], unique=True)
    op.create_table(
        "settled_lines", sa.Column("settlement", Int64, primary_key=True), sa.Column("line", Int64, primary_key=True)
    )
    op.create_table(
        "bank_adjustments",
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
    )
    op.create_index("bank_adjustments_by_request", "bank_adjustments", ["request_id"], unique=True)
    op.create_table(
        "bank_reports",
        sa.Column("currency", Text, primary_key=True),
        sa.Column("day", sa.Date, primary_key=True),
        sa.Column("version", Int64, primary_key=True),
        sa.Column("content", Text, nullable=False),
        sa.Column("note", Text, nullable=False),
        sa.Column("person", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
    )
