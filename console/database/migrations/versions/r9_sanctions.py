"""Add the tables of sanctions screening."""

from alembic import op

from console.database.columns import booleans, integers, texts

revision = "9"
down_revision = "8"


def upgrade() -> None:
    op.create_table(
        "sanctions_imports",
        *integers("number", primary_key=True),
        *texts("list_name"),
        *integers("time_ns"),
        *texts("person", "published"),
        *integers("entries", "names", "added", "changed", "removed"),
    )
    op.create_table(
        "sanctions_entries",
        *texts("list_name", "digest", primary_key=True),
        *texts("reference"),
        *booleans("is_current"),
        *texts("entry"),
    )
    op.create_index("sanctions_entries_by_reference", "sanctions_entries", ["list_name", "reference"])
    op.create_table(
        "sanctions_progress",
        *integers("number", primary_key=True, autoincrement=False),
        *integers("position", "import_number", "after_account", "accounts_total", "finished_ns"),
    )
    op.create_table(
        "sanctions_freezes",
        *integers("alert", "account", primary_key=True, autoincrement=False),
        *integers("opened_ns", "case_number"),
        *texts("list_name", "reference"),
        *integers("frozen_ns"),
        *texts("lift_asked_by", "lift_reason", server_default=""),
        *integers("lifted_ns", server_default="0"),
    )
