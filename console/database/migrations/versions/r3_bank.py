"""Keep statement files and undone matches, and add closed accounts, adjustments and signed reports."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Int64, Text, blobs, dates, integers, texts
from kibubu_client.bank_references import normalise

revision = "3"
down_revision = "2"


def upgrade() -> None:
    op.add_column("bank_accounts", sa.Column("closed_day", sa.Date))
    op.add_column("bank_accounts", sa.Column("is_removed", sa.Boolean, nullable=False, server_default=sa.false()))
    op.add_column("bank_statements", sa.Column("first_day", sa.Date))
    op.add_column("bank_statements", sa.Column("last_complete_day", sa.Date))
    op.add_column("bank_lines", sa.Column("file", Int64))
    op.add_column("bank_lines", sa.Column("entry", Int64))
    op.add_column("bank_lines", sa.Column("is_retired", sa.Boolean, nullable=False, server_default=sa.false()))
    op.add_column("bank_lines", sa.Column("reference_key", Text, nullable=False, server_default=""))
    op.add_column("bank_lines", sa.Column("bank_reference", Text, nullable=False, server_default=""))
    op.add_column("bank_lines", sa.Column("used_for", Text, nullable=False, server_default=""))
    op.add_column("settlements", sa.Column("rule", Text, nullable=False, server_default="manual"))
    op.add_column("settlements", sa.Column("checker", Text, nullable=False, server_default=""))
    op.add_column("settlements", sa.Column("undone_ns", Int64))
    op.add_column("settlements", sa.Column("undone_by", Text, nullable=False, server_default=""))
    op.add_column("settled_issues", sa.Column("day", Int64))
    op.create_index("bank_lines_by_reference", "bank_lines", ["currency", "reference_key"])
    op.create_index("settled_issues_by_settlement", "settled_issues", ["settlement"])
    op.create_table(
        "bank_files",
        *integers("number", primary_key=True),
        *texts("currency", "sha256", "name"),
        *integers("time_ns"),
        *texts("person"),
        *blobs("content"),
    )
    op.create_index("bank_files_by_hash", "bank_files", ["currency", "sha256"], unique=True)
    op.create_table("settled_lines", *integers("settlement", "line", primary_key=True))
    op.create_table(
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
    )
    op.create_index("bank_adjustments_by_request", "bank_adjustments", ["request_id"], unique=True)
    op.create_table(
        "bank_reports",
        *texts("currency", primary_key=True),
        *dates("day", primary_key=True),
        *integers("version", primary_key=True),
        *texts("content", "note", "person"),
        *integers("time_ns"),
    )
    op.execute("INSERT INTO settled_lines SELECT settlement, number FROM bank_lines WHERE settlement IS NOT NULL")
    # Release 0.2.0 matched any run of words at any distance in time, so staff should review its automatic matches.
    op.execute("UPDATE settlements SET rule = 'loose' WHERE person = ''")
    op.execute("UPDATE settlements SET rule = 'unapproved' WHERE difference_minor != 0")
    db = op.get_bind()
    lines = db.execute(sa.text("SELECT number, reference FROM bank_lines WHERE reference != ''")).all()
    if lines:
        keys = [{"number": number, "key": normalise(reference)} for number, reference in lines]
        db.execute(sa.text("UPDATE bank_lines SET reference_key = :key WHERE number = :number"), keys)
