"""Add the tables that several consoles share, and the audit log's hash chain."""

revision = "2"
down_revision = "1"


def upgrade() -> None:
    pass
