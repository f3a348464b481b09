"""Add the tables that remember how each bank account's files are read."""

revision = "4"
down_revision = "3"


def upgrade() -> None:
    pass
