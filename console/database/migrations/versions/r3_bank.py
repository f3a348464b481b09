"""Extend the tables of bank statements and their reconciliation."""

revision = "3"
down_revision = "2"


def upgrade() -> None:
    pass
